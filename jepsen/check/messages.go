package check

import (
	"cmp"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// silence is for how long nobody may hear anything while messages are sent.
const silence = 10 * time.Second

// Messages judges channels. Nobody gets a message twice, and those that a client has given to the
// same node come in their order. While a subscription lasts it gets all that its own node takes.
// Messages may be lost on the way to a node that cannot be reached: see Gaps.
func Messages(ops []Op) (found []Finding) {
	keys, of := byKey(ops, Publish, Hear)
	heard, sent, last := 0, 0, time.Duration(0)
	for _, key := range keys {
		senders := make(map[int]*Op)
		for _, a := range of[key] {
			if a.Do == Publish {
				senders[a.Value] = a.op
				sent, last = sent+1, max(last, a.op.Ended)
			}
		}
		for _, a := range of[key] {
			if a.Do == Hear {
				heard += len(a.Values)
				found = append(found, judgeConnection(key, a, senders)...)
			}
		}
	}
	eachSubscription(ops, func(s subscription) { found = append(found, s.lostOnItsNode()...) })
	if heard == 0 && last > silence {
		found = append(found, finding(Lost, "nobody heard anything", 0,
			"%d messages were sent, and nobody got any", sent))
	}
	return found
}

// judgeConnection judges what came over one connection.
func judgeConnection(key string, a access, senders map[int]*Op) (found []Finding) {
	type way struct {
		client int
		node   string
	}
	latest, had := make(map[way]int), make(map[int]bool)
	for _, v := range a.Values {
		o := senders[v]
		if o == nil {
			found = append(found, finding(Impossible, "unwritten", a.op.Began,
				"somebody heard %d from %s, which nobody has sent", v, key))
			continue
		}
		from, done := way{o.Client, o.Node}, o.Outcome == client.Done // else the node is not known
		switch {
		case o.Outcome == client.Failed:
			found = append(found, finding(Impossible, "G1a (aborted read)", a.op.Began,
				"client %d heard %d from %s, though it was answered %q: %v",
				a.op.Client, v, key, o.Err, o))
		case had[v]:
			found = append(found, finding(Doubled, "heard twice", a.op.Began,
				"client %d heard %d from %s twice: %v", a.op.Client, v, key, o))
		case done && v < latest[from]:
			found = append(found, finding(Impossible, "out of order", a.op.Began,
				"client %d heard %d from %s after %d, which was sent later: %v; %v",
				a.op.Client, v, key, latest[from], o, senders[latest[from]]))
		}
		if had[v] = true; done {
			latest[from] = max(latest[from], v)
		}
	}
	return found
}

// Gaps finds messages that were lost between two nodes, though nothing was wrong with them. A
// history does not tell that: calm reports whether there was no fault from one moment to another.
func Gaps(ops []Op, calm func(from, to time.Duration) bool) (found []Finding) {
	eachSubscription(ops, func(s subscription) {
		if calm(s.op.Began, s.op.Ended) {
			found = append(found, s.lostOnTheWay()...)
		}
	})
	return found
}

// subscription is what one connection has heard of a channel, and the acknowledged messages of its
// kind that were sent meanwhile, in the order of their beginning.
type subscription struct {
	access
	heard, missed []access
}

// eachSubscription calls judge with each subscription of a history.
func eachSubscription(ops []Op, judge func(subscription)) {
	keys, of := byKey(ops, Publish, Hear)
	for _, key := range keys {
		all := of[key]
		slices.SortStableFunc(all, func(a, b access) int {
			return cmp.Compare(a.op.Began, b.op.Began)
		})
		for i, a := range all {
			if a.Do == Hear {
				judge(newSubscription(a, all[i+1:]))
			}
		}
	}
}

func newSubscription(hear access, later []access) subscription {
	s, had := subscription{access: hear}, make(map[int]bool)
	for _, v := range hear.Values {
		had[v] = true
	}
	for _, a := range later {
		switch {
		case a.op.Began > s.op.Ended:
			return s
		case a.Do != Publish || a.op.Outcome != client.Done || a.Sharded != s.Sharded:
		case a.op.Began == s.op.Began: // in virtual time either may have been the first
		case had[a.Value]:
			s.heard = append(s.heard, a)
		default:
			s.missed = append(s.missed, a)
		}
	}
	return s
}

// lostOnItsNode finds the messages that the subscriber's node had taken before it said that it had
// sent all, or before another one was published that came.
func (s subscription) lostOnItsNode() (found []Finding) {
	until := s.op.Began + time.Duration(s.Millis)*time.Millisecond
	if n := len(s.heard); n > 0 {
		until = max(until, s.heard[n-1].op.Began)
	}
	for _, m := range s.missed {
		if m.op.Node == s.op.Node && m.op.Ended < until {
			found = append(found, s.lost(m, "that same node"))
		}
	}
	return found
}

// lostOnTheWay finds the messages that another node took between two which came from it.
func (s subscription) lostOnTheWay() (found []Finding) {
	for _, m := range s.missed {
		earlier := func(a access) bool { return a.op.Node == m.op.Node && before(*a.op, *m.op) }
		later := func(a access) bool { return a.op.Node == m.op.Node && before(*m.op, *a.op) }
		if m.op.Node != s.op.Node && slices.ContainsFunc(s.heard, earlier) &&
			slices.ContainsFunc(s.heard, later) {
			found = append(found, s.lost(m, m.op.Node+", which reached that node before and after"))
		}
	}
	return found
}

func (s subscription) lost(m access, takenBy string) Finding {
	return finding(Lost, "lost message", s.op.Ended,
		"%d of %s did not come to a subscriber of %s, though it was taken by %s: %v; but %v",
		m.Value, s.Key, s.op.Node, takenBy, m.op, s.op)
}

// Talks judges connections: each command has one answer, in order. That is so whatever becomes of
// the operation, as far as there were answers.
func Talks(ops []Op) (found []Finding) {
	for i := range ops {
		for _, s := range ops[i].Steps {
			if s.Do != Talk {
				continue
			}
			for n, mark := range s.Values {
				if mark != n+1 {
					found = append(found, finding(Impossible, "answers out of place", ops[i].Ended,
						"somebody got the answers to other commands: mark %d was %d: %v",
						n+1, mark, ops[i]))
					break
				}
			}
		}
	}
	return found
}
