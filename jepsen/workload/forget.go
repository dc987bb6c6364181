package workload

import (
	"slices"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/resp/client"
)

// forgetAfter is how many operations are told as they were, before one write is hidden.
const forgetAfter = 20

// forget falsifies what clients are told, as if the store had lost the first write that it has
// acknowledged after a while, or had given a lock to two, or a message twice.
func (h *History) forget(o *check.Op) {
	if o.Outcome != client.Done {
		return
	}
	for i := range o.Steps {
		s := &o.Steps[i]
		if s.Do == check.Lock { // whoever is refused is told that the lock is theirs
			if len(h.ops) >= forgetAfter {
				s.Got, s.Token = 1, min(s.Token, 1) // and no token is higher than the first
			}
			continue
		}
		if h.hidden == nil {
			if len(h.ops) >= forgetAfter && hideable(*s) && !h.taken(*s) {
				hidden := *s
				h.hidden = &hidden
			}
			continue
		}
		if s.Key == h.hidden.Key {
			hide(s, h.hidden)
		}
	}
}

// hideable reports whether a step can be hidden from those that follow.
func hideable(s check.Step) bool {
	switch s.Do {
	case check.Swap, check.Pop, check.Take, check.Finish, check.Fence, check.Unlock, check.Any:
		return false
	case check.Create, check.Delete, check.DeleteTwo, check.Rename, check.Expire, check.Persist:
		return false // they may change nothing
	}
	return s.Writes() && !s.Sharded // mostly nobody listens to a channel of a shard
}

// taken reports whether somebody has taken an element before its own client had heard that it is in
// the list or the stream. It is too late then to lose it.
func (h *History) taken(in check.Step) bool {
	return slices.ContainsFunc(h.ops, func(o check.Op) bool {
		return slices.ContainsFunc(o.Steps, func(s check.Step) bool {
			return (s.Do == check.Pop || s.Do == check.Take) && s.Key == in.Key && s.Got == in.Value
		})
	})
}

// hide changes what a step on the same key was told.
func hide(s, hidden *check.Step) {
	switch hidden.Do {
	case check.Append, check.Add, check.Push, check.Enter:
		s.Values = slices.DeleteFunc(s.Values, func(v int) bool { return v == hidden.Value })
		if s.Got == hidden.Value {
			s.Got = 0
		}
	case check.Write, check.Replace, check.Update: // and all that is written later
		s.Got = min(s.Got, hidden.Value-1)
	case check.WriteTwo: // the same
		if s.Do == check.GetAll {
			for i, v := range s.Values {
				s.Values[i] = min(v, hidden.Value-1)
			}
		}
	case check.Incr:
		s.Got--
	case check.Transfer, check.Exchange:
		if s.Do == check.Balances {
			s.Values[hidden.Values[0]] += hidden.Value
		}
	case check.Keep: // it stays, whatever is written later: that shows under any clock
		s.Got = hidden.Value
	case check.Talk: // one answer is missing
		if s.Value != hidden.Value {
			s.Values = s.Values[min(1, len(s.Values)):]
		}
	case check.Publish:
		if i := slices.Index(s.Values, hidden.Value); i >= 0 {
			s.Values = slices.Insert(s.Values, i, hidden.Value)
		}
	}
}
