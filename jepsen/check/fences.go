package check

import "github.com/redoubtdb/redoubt/resp/client"

// Fences judges fencing tokens. A lock may end while its holder still works, so each holder gets a
// token, which is higher than all before. The register that the lock guards keeps the highest token
// that has written to it, and refuses lower ones. None of this depends on a clock.
func Fences(ops []Op) (found []Finding) {
	keys, of := byKey(ops, Lock, Fence)
	for _, key := range keys {
		for _, a := range of[key] {
			switch {
			case a.hasToken():
				found = append(found, judgeToken(key, a, of[key])...)
			case a.Do == Fence && a.op.Outcome == client.Done:
				found = append(found, judgeFence(key, a, of[key])...)
			}
		}
	}
	return found
}

// hasToken reports whether the step is known to have got a token.
func (a access) hasToken() bool { return a.granted() && a.Token > 0 }

// judgeToken compares a token with those that were asked for before.
func judgeToken(key string, got access, all []access) []Finding {
	for _, a := range all {
		switch {
		case !a.hasToken() || a.op == got.op || a.op.Began > got.op.Began:
		case a.Token == got.Token:
			return []Finding{finding(Lost, "token given twice", got.op.Ended,
				"two holders of %s have the token %d: %v; and %v", key, a.Token, a.op, got.op)}
		case a.Token > got.Token && before(*a.op, *got.op):
			return []Finding{finding(Lost, "token went back", got.op.Ended,
				"%s gave the token %d after %d: %v; before that %v",
				key, got.Token, a.Token, got.op, a.op)}
		}
	}
	return nil
}

// judgeFence judges what one write has found in the register.
func judgeFence(key string, w access, all []access) []Finding {
	written := w.Got == 0
	for _, a := range all {
		if a.Do != Fence || a.op == w.op || a.op.Outcome == client.Failed {
			continue
		}
		written = written || a.Token == w.Got && !before(*w.op, *a.op)
		switch left := max(a.Got, a.Token); {
		case before(*a.op, *w.op) && left > w.Got:
			return []Finding{finding(Lost, "fenced register went back", w.op.Ended,
				"the register of %s had the token %d after %d: %v; before that %v",
				key, w.Got, left, w.op, a.op)}
		case a.op.Outcome == client.Done && a.op.Began <= w.op.Began && a.Got == w.Got &&
			min(a.Token, w.Token) > w.Got:
			return []Finding{finding(Lost, "lost update", w.op.Ended,
				"two have replaced the token %d in the register of %s: %v; and %v",
				w.Got, key, a.op, w.op)}
		}
	}
	if !written {
		return []Finding{finding(Impossible, "unwritten", w.op.Ended,
			"the register of %s had the token %d, which nobody had written: %v", key, w.Got, w.op)}
	}
	return nil
}
