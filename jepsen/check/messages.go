package check

import (
	"time"

	"github.com/redoubtdb/redoubt/jepsen/client"
)

// silence is for how long nobody may hear anything while messages are sent.
const silence = 10 * time.Second

// Messages judges channels. Messages may be lost on the way to a node that cannot be reached. But
// nobody gets one twice, and those that a client has given to the same node come in their order.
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
