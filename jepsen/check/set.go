package check

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// Sets judges sets that only grow: once a value is known to be there, because its ADD was answered
// or somebody has read it, every later read must have it. Where that holds, the reads of a key are
// put into the order of what they saw, and retraced in time.
func Sets(ops []Op) []Finding {
	keys, of := byKey(ops, Add, Members)
	var found []Finding
	for _, key := range keys {
		f := growing(key, of[key], Add)
		if f == nil {
			f = growth(key, of[key])
		}
		found = append(found, f...)
	}
	return found
}

// growth finds out whether a set can have grown through all states that were read. Every ADD and
// every read is done as early as possible: after it began, and after the read of the smaller set
// before. If one then comes after its end, there is no order.
func growth(key string, all []access) []Finding {
	var reads []access
	adds := make(map[int]*Op)
	for _, a := range all {
		if a.Do == Add {
			adds[a.Value] = a.op
		} else if a.op.Outcome == client.Done {
			reads = append(reads, a)
		}
	}
	slices.SortStableFunc(reads, func(a, b access) int { return len(a.Values) - len(b.Values) })
	wrong := func(o *Op, why string) []Finding {
		return []Finding{finding(Impossible, "set out of order", o.Began,
			"%s cannot have grown as it was read: %s: %v", key, why, o)}
	}
	var now, next time.Duration // when the set became what it is; when all reads of that are done
	has := make(map[int]bool)
	for _, r := range reads {
		if len(r.Values) > len(has) {
			now = next
		}
		for _, v := range r.Values {
			if has[v] {
				continue
			}
			if has[v] = true; adds[v].Outcome == client.Done && next > adds[v].Ended {
				return wrong(adds[v], "this was answered before a read that lacks it")
			}
			now = max(now, adds[v].Began)
		}
		if len(has) > len(r.Values) {
			return wrong(r.op, "this lacks what a read of fewer values has")
		}
		if now > r.op.Ended {
			return wrong(r.op, "this ended before what it read")
		}
		next = max(next, now, r.op.Began)
	}
	for v, o := range adds {
		if !has[v] && o.Outcome == client.Done && next > o.Ended {
			return wrong(o, "this was answered before a read that lacks it")
		}
	}
	return nil
}

// member is what is known of one value of a set or list.
type member struct {
	added    *access       // nil: nobody did
	since    time.Duration // from here on it is known to be there
	lacking  int           // reads that should have it and have not
	lackedBy *Op           // the last of them
	doubled  bool
}

// growing judges one key whose values are added with the given verb and never removed.
func growing(key string, all []access, add Verb) (found []Finding) {
	members := make(map[int]*member)
	var reads []access
	for i, a := range all {
		if a.Do == add {
			m := &member{added: &all[i], since: math.MaxInt64}
			if a.op.Outcome == client.Done {
				m.since = a.op.Ended
			}
			members[a.Value] = m
		} else if a.op.Outcome == client.Done {
			reads = append(reads, a)
		}
	}
	slices.SortStableFunc(reads, func(a, b access) int { return int(a.op.Began - b.op.Began) })
	for _, r := range reads {
		found = append(found, noteRead(key, r, members)...)
	}
	values := slices.Sorted(maps.Keys(members))
	for i, r := range reads {
		has := make(map[int]bool, len(r.Values))
		for _, v := range r.Values {
			has[v] = true
		}
		for _, v := range values {
			if m := members[v]; m.since < r.op.Began && !has[v] {
				m.lacking, m.lackedBy = m.lacking+1, reads[i].op
			}
		}
	}
	if len(reads) == 0 {
		return found
	}
	last := reads[len(reads)-1]
	for _, v := range values {
		if m := members[v]; m.lacking > 0 {
			found = append(found, lacked(key, v, m, slices.Contains(last.Values, v)))
		}
	}
	return found
}

// noteRead notes which values a read has, and finds those that it cannot have.
func noteRead(key string, r access, members map[int]*member) (found []Finding) {
	has := make(map[int]bool, len(r.Values))
	for _, v := range r.Values {
		m := members[v]
		if m == nil {
			m = &member{since: math.MaxInt64}
			members[v] = m
		}
		fresh := m.since == math.MaxInt64 // so each wrong value is told once
		m.since = min(m.since, r.op.Ended)
		switch {
		case has[v] && !m.doubled:
			m.doubled = true
			found = append(found, finding(Doubled, "duplicate", r.op.Ended,
				"%s has %d twice: read by %v", key, v, r.op))
		case m.added == nil && fresh:
			found = append(found, finding(Impossible, "unwritten", r.op.Ended,
				"%s has %d, which nobody wrote: read by %v", key, v, r.op))
		case m.added != nil && m.added.op.Outcome == client.Failed && fresh:
			found = append(found, finding(Impossible, "G1a (aborted read)", r.op.Ended,
				"%s has %d, though its write was answered %q: read by %v",
				key, v, m.added.op.Err, r.op))
		}
		has[v] = true
	}
	return found
}

// lacked tells of a value that reads should have had and had not.
func lacked(key string, v int, m *member, back bool) Finding {
	f := Finding{Kind: Stale, Name: "stale read", At: m.lackedBy.Began, Count: m.lacking}
	what := "which had been read before"
	if m.added != nil && m.added.op.Outcome == client.Done {
		what = fmt.Sprintf("acknowledged at %s", seconds(m.added.op.Ended))
	}
	if back {
		f.Text = fmt.Sprintf("%d of %s, %s, was missing for a while: not read by %v",
			v, key, what, m.lackedBy)
		return f
	}
	f.Kind, f.Name, f.Count = Impossible, "vanished", 1
	if m.added != nil {
		f.At = m.added.op.Ended
		if m.added.op.Outcome == client.Done {
			f.Kind, f.Name = Lost, "lost write"
		}
	}
	f.Text = fmt.Sprintf("%d of %s, %s, is gone: not read by %v", v, key, what, m.lackedBy)
	return f
}
