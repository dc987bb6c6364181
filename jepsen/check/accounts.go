package check

import "github.com/redoubtdb/redoubt/resp/client"

// Accounts judges transfers between accounts, whose balances always add up to 0. Each account
// must in the end have what was transferred to it, give or take transfers of unknown outcome.
func Accounts(ops []Op) (found []Finding) {
	keys, of := byKey(ops, Transfer, Exchange, Balances)
	for _, key := range keys {
		var last access
		for _, a := range of[key] {
			if a.Do != Balances || a.op.Outcome != client.Done {
				continue
			}
			sum := 0
			for _, balance := range a.Values {
				sum += balance
			}
			if sum != 0 {
				found = append(found, finding(Impossible, "half a transfer", a.op.Began,
					"the accounts of %s have %d together, and not 0: %v", key, sum, a.op))
			}
			if last.op == nil || a.op.Began > last.op.Began {
				last = a
			}
		}
		if last.op != nil {
			found = append(found, balances(key, of[key], last)...)
		}
	}
	return found
}

// balances compares the last read, if that came after everything, with what was transferred.
func balances(key string, all []access, last access) (found []Finding) {
	least, most := make([]int, len(last.Values)), make([]int, len(last.Values))
	for _, a := range all {
		if a.Do == Balances || a.op.Outcome == client.Failed {
			continue
		}
		if a.op.Outcome == client.Done && !before(*a.op, *last.op) {
			return nil
		}
		for i, n := range []int{-a.Value, a.Value} {
			account := a.Values[i]
			if n < 0 || a.op.Outcome == client.Done {
				least[account] += n
			}
			if n > 0 || a.op.Outcome == client.Done {
				most[account] += n
			}
		}
	}
	for i, is := range last.Values {
		if is < least[i] || is > most[i] {
			found = append(found, finding(Lost, "lost transfer", last.op.Began,
				"account %d of %s has %d, but transfers make it %d to %d: %v",
				i, key, is, least[i], most[i], last.op))
		}
	}
	return found
}
