package check

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// goneLimit is how long after its client has gone a command that waits may still take something.
// The store needs a moment to notice, and to commit the end of the wait.
const goneLimit = 2 * time.Second

// tunnelLimit is how long a master may take to notice that a node which forwards to it has gone. It
// exceeds the node time-outs of all runs.
const tunnelLimit = 4 * time.Second

// Queues judges queues: each value that was put in comes out at most once, in order, and is either
// taken or left in the end.
//
// A pop of unknown outcome may have taken a value that its client never got. So as many values may
// be missing, but only such as can have been first in the queue while it ran, or soon after its
// client had gone.
//
// Of streams the consumers' group keeps who has taken what until they say that they are done with
// it: that list must be right in the end, too. So must the list that pops move values to.
func Queues(ops []Op) (found []Finding) {
	for _, verbs := range [][4]Verb{{Push, Pop, Rest, Moved}, {Enter, Take, Left, Pending}} {
		keys, of := byKey(ops, verbs[:]...)
		for _, key := range keys {
			q := newQueue(key, of[key], verbs)
			found = append(found, q.wrong...)
			found = append(found, q.missing()...)
			found = append(found, q.order()...)
			found = append(found, q.empty()...)
			found = append(found, q.moved()...)
		}
	}
	keys, of := byKey(ops, Take, Finish, Pending)
	for _, key := range keys {
		found = append(found, deliveries(key, of[key])...)
	}
	return found
}

// item is a value of a queue.
type item struct {
	value int
	in    *Op
	out   *Op // who has taken it, or seen it in the end
	left  bool
}

type queue struct {
	key     string
	items   map[int]*item
	sorted  []*item // by the beginning of in
	unknown []*Op   // pops without an answer
	nothing []*Op   // pops that found nothing
	done    []*Op   // all that was acknowledged
	last    *Op     // the last read of what is left
	left    []int   // what that has read
	pending access  // the last read of what was taken and not finished, or of what was moved
	wrong   []Finding
}

func newQueue(key string, all []access, verbs [4]Verb) *queue {
	q := &queue{key: key, items: make(map[int]*item)}
	for _, a := range all {
		if a.Do == verbs[0] {
			i := &item{value: a.Value, in: a.op}
			q.items[a.Value] = i
			q.sorted = append(q.sorted, i)
		}
	}
	slices.SortStableFunc(q.sorted, func(a, b *item) int {
		return cmp.Compare(a.in.Began, b.in.Began)
	})
	for _, a := range all {
		done := a.op.Outcome == client.Done
		if done {
			q.done = append(q.done, a.op)
		}
		switch {
		case a.Do == verbs[1] && a.op.Outcome == client.Unknown:
			q.unknown = append(q.unknown, a.op)
		case a.Do == verbs[1] && done && a.Got == 0:
			q.nothing = append(q.nothing, a.op)
		case a.Do == verbs[1] && done:
			q.take(a.Got, a.op, false)
		case a.Do == verbs[2] && done && (q.last == nil || a.op.Began > q.last.Began):
			q.last, q.left = a.op, a.Values
		case a.Do == verbs[3] && done && (q.pending.op == nil || a.op.Began > q.pending.op.Began):
			q.pending = a
		}
	}
	for _, v := range q.left {
		q.take(v, q.last, true)
	}
	return q
}

// take notes that a value came out of the queue, or is left in it.
func (q *queue) take(value int, by *Op, left bool) {
	i := q.items[value]
	switch {
	case i == nil:
		q.wrong = append(q.wrong, finding(Impossible, "unwritten", by.Ended,
			"%s had %d, which nobody put in: %v", q.key, value, by))
	case i.in.Outcome == client.Failed:
		q.wrong = append(q.wrong, finding(Impossible, "G1a (aborted read)", by.Ended,
			"%s had %d, though its push was answered %q: %v", q.key, value, i.in.Err, by))
	case i.out == nil:
		i.out, i.left = by, left
	case left && i.left:
		q.wrong = append(q.wrong, finding(Doubled, "duplicate", by.Ended,
			"%s has %d twice: read by %v", q.key, value, by))
	case left && before(*i.out, *by):
		q.wrong = append(q.wrong, finding(Resurrected, "taken and there again", by.Ended,
			"%d was taken from %s by %v; and it is there again for %v", value, q.key, i.out, by))
	case !left:
		q.wrong = append(q.wrong, finding(Doubled, "delivered twice", by.Ended,
			"%d was taken from %s twice: by %v; and by %v", value, q.key, i.out, by))
	}
}

// missing finds values that are neither taken nor left, though their push was acknowledged, and
// that no pop of unknown outcome explains. Each of those explains one.
func (q *queue) missing() (found []Finding) {
	if q.last == nil {
		return nil
	}
	pops := make(map[*item][]*Op)
	took := make(map[*Op]*item)
	// explain finds a pop for a value. One that explains another value will do if that finds
	// another pop.
	var explain func(i *item, tried map[*Op]bool) bool
	explain = func(i *item, tried map[*Op]bool) bool {
		for _, pop := range pops[i] {
			if tried[pop] {
				continue
			}
			if tried[pop] = true; took[pop] == nil || explain(took[pop], tried) {
				took[pop] = i
				return true
			}
		}
		return false
	}
	for _, i := range q.sorted {
		if i.out != nil || !before(*i.in, *q.last) {
			continue
		}
		if pops[i] = q.mayHaveTaken(i); !explain(i, make(map[*Op]bool)) {
			found = append(found, finding(Lost, "lost element", i.in.Ended,
				"%d of %s is gone, and nobody has taken it: %v", i.value, q.key, i.in))
		}
	}
	return found
}

// mayHaveTaken returns the pops of unknown outcome that may have taken a missing value. It was gone
// when a later value was taken, or none was found. A stream keeps it as pending from then on, and
// a pop that moves it leaves it in the other list.
func (q *queue) mayHaveTaken(i *item) []*Op {
	from, to := i.in.Began, q.last.Ended
	for _, other := range q.sorted {
		if other.left && before(*other.in, *i.in) {
			return nil // it has never been the first
		}
		if other.out != nil && before(*i.in, *other.in) {
			to = min(to, other.out.Ended)
		}
	}
	for _, pop := range q.nothing {
		if before(*i.in, *pop) {
			to = min(to, pop.Ended)
		}
	}
	kept := slices.Contains(q.pending.Values, i.value)
	notKept := q.pending.op != nil && !kept
	return slices.DeleteFunc(slices.Clone(q.unknown), func(pop *Op) bool {
		keeps := pop.Steps[0].Do == Take || pop.Steps[0].Move
		return q.lastTake(pop) < from || pop.Began > to || kept && !keeps ||
			keeps && notKept && q.lastTake(pop) < q.pending.op.Began
	})
}

// lastTake is the moment until which a pop without an answer may have taken something. Where it was
// the server that has gone, nobody takes anything for its clients any more. Where the client has
// given up, the server may have been paused: it reads the request when it goes on, as Redis does.
// So goneLimit counts from when the queue is known to be served again. A server that has answered
// INDETERMINATE was not paused. EOF and a reset count as the server's end: the simulated network
// breaks connections with another error.
//
// A forwarded pop waits at the master, which lives on when the client's node ends. And others may
// serve the queue while that node is paused.
func (q *queue) lastTake(pop *Op) time.Duration {
	switch gaveUp := strings.Contains(pop.Err, "i/o timeout"); {
	case pop.Standalone && gaveUp:
		return q.last.Ended
	case pop.Standalone:
		return q.servedAfter(pop) + tunnelLimit + goneLimit
	case strings.Contains(pop.Err, "EOF") || strings.Contains(pop.Err, "reset"):
		return pop.Ended
	case gaveUp:
		return q.servedAfter(pop) + goneLimit
	}
	return pop.Ended + goneLimit
}

// servedAfter returns when the queue is first known to be served after the end of a pop.
func (q *queue) servedAfter(pop *Op) time.Duration {
	served := q.last.Ended
	for _, op := range q.done {
		if op.Began > pop.Ended {
			served = min(served, op.Ended)
		}
	}
	return served
}

// order finds a value that was taken, or is left, before one that had certainly been put in
// earlier.
func (q *queue) order() []Finding {
	for n, a := range q.sorted {
		if a.out == nil || a.in.Outcome != client.Done {
			continue
		}
		for _, b := range q.sorted[n+1:] {
			if b.out != nil && !b.left && before(*a.in, *b.in) && before(*b.out, *a.out) {
				return []Finding{finding(Impossible, "out of order", b.out.Ended,
					"%s gave %d before %d, which had been put in earlier: %v; %v; but %v; %v",
					q.key, b.value, a.value, a.in, b.in, b.out, a.out)}
			}
			if a.left && b.left && before(*a.in, *b.in) &&
				slices.Index(q.left, b.value) < slices.Index(q.left, a.value) {
				return []Finding{finding(Impossible, "out of order", b.out.Ended,
					"%s has %d before %d, which had been put in earlier: %v; %v; but %v",
					q.key, b.value, a.value, a.in, b.in, b.out)}
			}
		}
	}
	return nil
}

// empty finds pops that found nothing while something was there all the time.
func (q *queue) empty() (found []Finding) {
	for _, pop := range q.nothing {
		i := slices.IndexFunc(q.sorted, func(i *item) bool {
			return i.out != nil && before(*i.in, *pop) && before(*pop, *i.out)
		})
		if i >= 0 {
			found = append(found, finding(Stale, "nothing found", pop.Began,
				"%s was empty for %v; but %d was in it from %v to %v",
				q.key, pop, q.sorted[i].value, q.sorted[i].in, q.sorted[i].out))
		}
	}
	return found
}

// moved compares the list that pops move values to with what they were told.
func (q *queue) moved() (found []Finding) {
	read := q.pending
	if read.Do != Moved {
		return nil
	}
	times := make(map[int]int)
	for _, v := range read.Values {
		if times[v]++; q.items[v] == nil || q.items[v].in.Outcome == client.Failed {
			found = append(found, finding(Impossible, "unwritten", read.op.Ended,
				"%d was moved from %s, and nobody has put it in: %v", v, q.key, read.op))
		}
	}
	// A pop without an answer may have moved a value after it was read as left.
	between := q.last != nil && !before(*read.op, *q.last) &&
		slices.ContainsFunc(q.unknown, func(pop *Op) bool {
			return pop.Steps[0].Move && q.lastTake(pop) >= q.last.Began
		})
	for _, i := range q.sorted {
		n, moved := times[i.value], i.out != nil && i.out.Steps[0].Move
		switch {
		case n == 0 && moved && before(*i.out, *read.op):
			found = append(found, finding(Lost, "half a move", i.out.Ended,
				"%d has left %s and has not arrived: %v; but %v", i.value, q.key, i.out, read.op))
		case n > 1:
			found = append(found, finding(Doubled, "duplicate", read.op.Ended,
				"%d was moved from %s twice: %v", i.value, q.key, read.op))
		case n == 1 && i.out != nil && !moved && !(i.left && between):
			found = append(found, finding(Doubled, "half a move", read.op.Ended,
				"%d was moved and has not left %s: %v; but %v", i.value, q.key, read.op, i.out))
		}
	}
	return found
}

// deliveries compares what a group of consumers holds as taken and not finished with what it was
// told.
func deliveries(key string, all []access) (found []Finding) {
	var last access
	taken, finished := make(map[int]*Op), make(map[int]*Op)
	for _, a := range all {
		switch {
		case a.Do == Finish && a.op.Outcome != client.Failed:
			if finished[a.Value] = a.op; a.op.Outcome == client.Done && a.Got == 0 {
				found = append(found, finding(Lost, "lost delivery", a.op.Ended,
					"%s did not know that %d had been taken: %v", key, a.Value, a.op))
			}
		case a.op.Outcome != client.Done:
		case a.Do == Take && a.Got != 0:
			taken[a.Got] = a.op
		case a.Do == Pending && (last.op == nil || a.op.Began > last.op.Began):
			last = a
		}
	}
	if last.op == nil {
		return found
	}
	for v, o := range taken {
		f := finished[v]
		switch pending := slices.Contains(last.Values, v); {
		case f == nil && !pending && before(*o, *last.op):
			found = append(found, finding(Lost, "lost delivery", o.Ended,
				"%s does not know any more that %d was taken and not finished: %v", key, v, o))
		case f != nil && pending && before(*f, *last.op):
			found = append(found, finding(Lost, "lost acknowledgement", f.Ended,
				"%s has %d as not finished, in spite of %v", key, v, f))
		}
	}
	return found
}
