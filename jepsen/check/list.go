package check

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// Lists judges transactions over lists that are only appended to, in the manner of Elle (Kingsbury
// and Alvaro, 2020).
//
// A list that was read shows in which order its values were written, so the longest one of a key is
// its version order. From that follows which transaction must have come before which:
//
//	ww  the one appended a value, the other one the next value
//	wr  the other one read the value that the one appended
//	rw  the one did not read yet what the other one appended
//	rt  the one had its answer before the other one began (real time)
//
// Transactions that form a cycle cannot have run one after the other. Which edges it needs says how
// bad that is; the names are Adya's. In histories that end with a read of every key nothing is
// overlooked.
func Lists(ops []Op) []Finding {
	keys, of := byKey(ops, Append, List)
	var found []Finding
	for i := range ops {
		found = append(found, internal(&ops[i])...)
		found = append(found, futureRead(&ops[i], List, Append)...)
	}
	g := newGraph(ops, appending())
	for _, key := range keys {
		found = append(found, growing(key, of[key], Append)...)
		found = append(found, intermediateReads(key, of[key])...)
		found = append(found, lostUpdates(key, of[key])...)
		order, f := versions(key, of[key])
		if found = append(found, f...); f == nil {
			found = append(found, swapped(key, order, of[key])...)
			found = append(found, dirtyUpdates(key, order, of[key])...)
			g.addKey(key, order, of[key])
		}
	}
	g.addTime()
	return append(found, g.anomalies()...)
}

// internal makes sure that a transaction reads what it has read and appended itself.
func internal(o *Op) (found []Finding) {
	if o.Outcome != client.Done {
		return nil
	}
	type view struct {
		values []int
		whole  bool // values is all of the list, not only its end
	}
	views := make(map[string]view)
	for _, s := range o.Steps {
		v := views[s.Key]
		switch s.Do {
		case Append:
			v.values = append(slices.Clone(v.values), s.Value)
		case List:
			start := len(s.Values) - len(v.values)
			if start < 0 || v.whole && start > 0 || !slices.Equal(s.Values[start:], v.values) {
				found = append(found, finding(Impossible, "internal", o.Ended,
					"a transaction does not see %s as itself has left it: %v", s.Key, o))
			}
			v = view{s.Values, true}
		}
		views[s.Key] = v
	}
	return found
}

// futureRead finds a transaction that reads what it writes later itself. The graph has no edges
// within a transaction, so it does not show that.
func futureRead(o *Op, read, write Verb) []Finding {
	for i, r := range o.Steps {
		if r.Do == read && o.Outcome == client.Done &&
			slices.ContainsFunc(o.Steps[i+1:], func(w Step) bool {
				return w.Do == write && w.Key == r.Key &&
					(r.Got == w.Value || slices.Contains(r.Values, w.Value))
			}) {
			return []Finding{finding(Impossible, "future read", o.Ended,
				"a transaction has read from %s what it wrote only later: %v", r.Key, o)}
		}
	}
	return nil
}

// swapped finds appends of one transaction that stand in the list in another order.
func swapped(key string, order []int, all []access) (found []Finding) {
	var last access // the append before
	for _, a := range all {
		if a.Do != Append {
			continue
		}
		if at := slices.Index(order, a.Value); a.op == last.op && at >= 0 &&
			slices.Contains(order[at:], last.Value) {
			found = append(found, finding(Impossible, "internal", a.op.Ended,
				"%s has %d before %d: %v", key, a.Value, last.Value, a.op))
		}
		last = a
	}
	return found
}

// appenders returns who has appended each value, or has tried to.
func appenders(all []access) map[int]*Op {
	writer := make(map[int]*Op)
	for _, a := range all {
		if a.Do == Append {
			writer[a.Value] = a.op
		}
	}
	return writer
}

// intermediateReads finds reads of a list as it was between two appends of another transaction.
func intermediateReads(key string, all []access) (found []Finding) {
	writer, final := appenders(all), make(map[*Op]int)
	for _, a := range all {
		if a.Do == Append {
			final[a.op] = a.Value
		}
	}
	for _, a := range all {
		n := len(a.Values)
		for n > 0 && writer[a.Values[n-1]] == a.op {
			n--
		}
		if a.Do != List || a.op.Outcome != client.Done || n == 0 {
			continue
		}
		if v := a.Values[n-1]; writer[v] != nil && final[writer[v]] != v {
			found = append(found, finding(Impossible, "G1b (intermediate read)", a.op.Ended,
				"%s was read up to %d, though the transaction of that went on to append %d: %v; "+
					"read by %v", key, v, final[writer[v]], writer[v], a.op))
		}
	}
	return found
}

// lostUpdates finds two transactions that read the same list, and then both appended to it.
func lostUpdates(key string, all []access) (found []Finding) {
	first := make(map[string]*Op) // by what it has read
	for i := 1; i < len(all); i++ {
		r, w := all[i-1], all[i]
		if r.Do != List || w.Do != Append || r.op != w.op || r.op.Outcome != client.Done {
			continue
		}
		read := fmt.Sprint(r.Values)
		if o := first[read]; o == nil {
			first[read] = r.op
		} else if o != r.op {
			found = append(found, finding(Impossible, "lost update", r.op.Ended,
				"two transactions read %s as %s and appended to it, so neither saw the other: "+
					"%v; and %v", key, shorten(r.Values), o, r.op))
		}
	}
	return found
}

// dirtyUpdates finds acknowledged appends that stand behind a refused one.
func dirtyUpdates(key string, order []int, all []access) (found []Finding) {
	writer, dirty := appenders(all), 0
	for _, v := range order {
		switch o := writer[v]; {
		case o == nil:
		case o.Outcome == client.Failed:
			dirty = v
		case o.Outcome == client.Done && dirty != 0:
			found = append(found, finding(Impossible, "dirty update", o.Ended,
				"%s has %d behind %d, whose write was answered %q: %v; behind %v",
				key, v, dirty, writer[dirty].Err, o, writer[dirty]))
			dirty = 0
		}
	}
	return found
}

// versions returns the version order of a key, unless the lists that were read contradict each
// other.
func versions(key string, all []access) (order []int, found []Finding) {
	var longest *Op
	for _, a := range all {
		if a.Do == List && a.op.Outcome == client.Done && len(a.Values) > len(order) {
			order, longest = a.Values, a.op
		}
	}
	for _, a := range all {
		if a.Do == List && a.op.Outcome == client.Done &&
			!slices.Equal(a.Values, order[:len(a.Values)]) {
			at := 0
			for a.Values[at] == order[at] {
				at++
			}
			return nil, []Finding{finding(Impossible, "incompatible order", a.op.Ended,
				"%s has had two histories, with %d and with %d at index %d: %v; and %v",
				key, a.Values[at], order[at], at, a.op, longest)}
		}
	}
	sorted := slices.Sorted(slices.Values(order))
	if len(slices.Compact(sorted)) < len(order) {
		return nil, []Finding{} // growing has told it; an order with duplicates is none
	}
	return order, nil
}

// relation is why one transaction comes before another.
type relation uint8

const (
	ww relation = 1 << iota
	wr
	rw
	rt
)

type edge struct {
	to    int
	why   relation
	key   string
	value int // that the later one of two writers, or the only one, appended
}

// graph has the operations as nodes, and behind them moments: the end of each operation. A moment
// comes before the next one, and before the operations that begin after it, so real time takes few
// edges.
type graph struct {
	ops   []Op
	index map[*Op]int
	out   [][]edge
	seen  []bool // operations that have run: acknowledged, or read by others
	words wording
}

// wording tells of edges: %[1]s came before %[2]s, which wrote %[3]d to %[4]s, or read it.
type wording map[relation]string

func appending() wording {
	return wording{
		ww: "%[2]s appended %[3]d to %[4]s, behind what %[1]s had appended",
		wr: "%[2]s read the %[3]d that %[1]s had appended to %[4]s",
		rw: "%[1]s read %[4]s without the %[3]d that %[2]s appended",
		rt: "%[1]s had its answer before %[2]s began",
	}
}

func newGraph(ops []Op, words wording) *graph {
	g := &graph{
		ops: ops, index: make(map[*Op]int), words: words,
		out: make([][]edge, len(ops)), seen: make([]bool, len(ops)),
	}
	read := make(map[string]map[int]bool)
	for i := range ops {
		g.index[&ops[i]] = i
		for _, s := range ops[i].Steps {
			if s.Do != List && s.Do != Get || ops[i].Outcome != client.Done {
				continue
			}
			if read[s.Key] == nil {
				read[s.Key] = make(map[int]bool)
			}
			for _, v := range append(s.Values, s.Got) {
				read[s.Key][v] = true
			}
		}
	}
	for i, o := range ops {
		g.seen[i] = o.Outcome == client.Done || slices.ContainsFunc(o.Steps, func(s Step) bool {
			return (s.Do == Append || s.Do == Write) && read[s.Key][s.Value]
		})
	}
	return g
}

func (g *graph) add(from, to *Op, why relation, key string, value int) {
	if from != nil && to != nil && from != to {
		g.out[g.index[from]] = append(g.out[g.index[from]], edge{g.index[to], why, key, value})
	}
}

// addKey adds what one key says of the order. What was appended for certain, and nobody has read,
// came after all that was read.
func (g *graph) addKey(key string, order []int, all []access) {
	writer := appenders(all)
	var unread []access
	for _, a := range all {
		if a.Do == Append && g.seen[g.index[a.op]] && !slices.Contains(order, a.Value) {
			unread = append(unread, a)
		}
	}
	follow := func(from *Op, why relation, n int) { // by who appended behind the first n values
		if n < len(order) {
			g.add(from, writer[order[n]], why, key, order[n])
			return
		}
		for _, a := range unread {
			g.add(from, a.op, why, key, a.Value)
		}
	}
	for i, v := range order {
		follow(writer[v], ww, i+1)
	}
	for _, a := range all {
		if a.Do != List || a.op.Outcome != client.Done {
			continue
		}
		n := len(a.Values)
		follow(a.op, rw, n)
		for n > 0 && writer[order[n-1]] == a.op {
			n--
		}
		if n > 0 {
			g.add(writer[order[n-1]], a.op, wr, key, order[n-1])
		}
	}
}

// addTime adds the moments.
func (g *graph) addTime() {
	var ends []int
	for i, o := range g.ops {
		if o.Outcome == client.Done {
			ends = append(ends, i)
		}
	}
	slices.SortStableFunc(ends, func(a, b int) int { return int(g.ops[a].Ended - g.ops[b].Ended) })
	first := len(g.ops)
	for n, i := range ends {
		g.out = append(g.out, nil)
		g.out[i] = append(g.out[i], edge{to: first + n, why: rt})
		if n > 0 {
			g.out[first+n-1] = append(g.out[first+n-1], edge{to: first + n, why: rt})
		}
	}
	for i, o := range g.ops {
		n, _ := slices.BinarySearchFunc(ends, o.Began,
			func(e int, began time.Duration) int { return int(g.ops[e].Ended - began) })
		if n > 0 && g.seen[i] {
			g.out[first+n-1] = append(g.out[first+n-1], edge{to: i, why: rt})
		}
	}
}

// rwLimit says which edges rw a cycle may have.
type rwLimit uint8

const (
	anyRW   rwLimit = iota
	oneRW           // at most one
	apartRW         // none right behind another
)

// anomalies finds cycles, the worst kinds first: those that need the fewest kinds of edges. Of
// transactions that hang together one cycle is told.
func (g *graph) anomalies() (found []Finding) {
	told := make([]bool, len(g.out))
	for _, clock := range []relation{0, rt} {
		for _, search := range []struct {
			use   relation
			limit rwLimit
		}{
			{ww, anyRW}, {ww | wr, anyRW},
			{ww | wr | rw, oneRW}, {ww | wr | rw, apartRW}, {ww | wr | rw, anyRW},
		} {
			for _, part := range g.components(search.use | clock) {
				if slices.ContainsFunc(part, func(i int) bool { return told[i] }) {
					continue
				}
				if c := g.cycle(part, search.use|clock, search.limit); c != nil {
					found = append(found, g.tell(c))
					for _, i := range part {
						told[i] = true
					}
				}
			}
		}
	}
	return found
}

// components returns the sets of nodes that reach each other by edges of the given kinds (Tarjan).
func (g *graph) components(use relation) (parts [][]int) {
	number, low := make([]int, len(g.out)), make([]int, len(g.out))
	on, place := make([]bool, len(g.out)), make([]int, len(g.out)) // on the stack, and where
	var stack []int
	next := 0
	var visit func(i int)
	visit = func(i int) {
		next++
		number[i], low[i], on[i] = next, next, true
		place[i] = len(stack)
		stack = append(stack, i)
		for _, e := range g.out[i] {
			if e.why&use == 0 {
				continue
			}
			if number[e.to] == 0 {
				visit(e.to)
				low[i] = min(low[i], low[e.to])
			} else if on[e.to] {
				low[i] = min(low[i], number[e.to])
			}
		}
		if low[i] < number[i] {
			return
		}
		start := place[i]
		for _, j := range stack[start:] {
			on[j] = false
		}
		if len(stack)-start > 1 {
			parts = append(parts, slices.Clone(stack[start:]))
		}
		stack = stack[:start]
	}
	for i := range g.out {
		if number[i] == 0 {
			visit(i)
		}
	}
	return parts
}

// maxStarts bounds from how many operations of a component a short cycle is searched.
const maxStarts = 200

// hop is a way to a node: the edge, and the hop before it.
type hop struct {
	from int
	edge
	rws  int // rw edges that count towards the limit
	back *hop
	cost int // edges so far; those between moments cost nothing
}

// cycle returns the shortest cycle found among some nodes; nil if there is none.
func (g *graph) cycle(part []int, use relation, limit rwLimit) []hop {
	inside := make(map[int]bool, len(part))
	for _, i := range part {
		inside[i] = true
	}
	starts := 0
	var best *hop
	for _, start := range part {
		if start >= len(g.ops) { // a moment; every cycle has an operation
			continue
		}
		if starts++; best != nil && (starts > maxStarts || best.cost == 2) {
			break
		}
		if h := g.cycleFrom(start, inside, use, limit); h != nil &&
			(best == nil || h.cost < best.cost) {
			best = h
		}
	}
	var c []hop
	for h := best; h != nil && h.back != nil; h = h.back {
		c = append(c, *h)
	}
	slices.Reverse(c)
	return c
}

// cycleFrom searches the shortest way from a node back to itself, breadth first.
func (g *graph) cycleFrom(start int, inside map[int]bool, use relation, limit rwLimit) *hop {
	type state struct{ node, rws int }
	visited := make(map[state]bool)
	now, next := []*hop{{to: start}}, []*hop(nil) // by cost
	for ; len(now) > 0; now, next = next, nil {
		for len(now) > 0 {
			h := now[len(now)-1]
			now = now[:len(now)-1]
			// With apartRW the last edge is no rw, since the first may be one.
			if h.to == start && h.back != nil && (limit != apartRW || h.rws == 0) {
				return h
			}
			if s := (state{h.to, h.rws}); visited[s] {
				continue
			} else if h.back != nil {
				visited[s] = true
			}
			for _, e := range g.out[h.to] {
				n := &hop{from: h.to, edge: e, rws: h.rws, back: h, cost: h.cost}
				if e.why == rw && limit != anyRW {
					n.rws++
				} else if limit == apartRW {
					n.rws = 0
				}
				switch {
				case e.why&use == 0 || !inside[e.to] || n.rws > 1:
				case h.to >= len(g.ops):
					now = append(now, n)
				default:
					n.cost++
					next = append(next, n)
				}
			}
		}
	}
	return nil
}

// tell names a cycle and explains it in words.
func (g *graph) tell(c []hop) Finding {
	f := Finding{Kind: Impossible, Count: 1}
	count := map[relation]int{}
	var names, lines []string
	name := func(i int) string { // T1, T2, … in the order of the cycle
		id := fmt.Sprint(i)
		if !slices.Contains(names, id) {
			names = append(names, id)
			lines = append(lines, fmt.Sprintf("T%d is %v.", len(names), g.ops[i]))
			f.At = max(f.At, g.ops[i].Began)
		}
		return fmt.Sprintf("T%d", slices.Index(names, id)+1)
	}
	var why []string
	adjacent, clients := false, false // an rw follows an rw; an rt joins two clients
	from := c[0].from
	for i, h := range c {
		adjacent = adjacent || h.why == rw && c[(i+1)%len(c)].why == rw
		if h.to >= len(g.ops) { // a moment: the way goes on to an operation
			continue
		}
		a, b := name(from), name(h.to)
		clients = clients || h.why == rt && g.ops[from].Client != g.ops[h.to].Client
		from = h.to
		count[h.why]++
		why = append(why, fmt.Sprintf(g.words[h.why], a, b, h.value, h.key))
		f.Cycle = append(f.Cycle, map[relation]string{
			ww: "wrote before", wr: "was read by", rw: "did not see", rt: "ended before"}[h.why])
	}
	switch {
	case adjacent:
		f.Name = "G2 (write skew)"
	case count[rw] > 1:
		f.Name = "G-nonadjacent (long fork)"
	case count[rw] == 1:
		f.Name = "G-single (read skew)"
	case count[wr] > 0:
		f.Name = "G1c (circular information flow)"
	default:
		f.Name = "G0 (write cycle)"
	}
	if clients {
		f.Name += " against real time"
	} else if count[rt] > 0 {
		f.Name += " against the order of a client"
	}
	f.Text = strings.Join(lines, " ") +
		" Each must have come before the next, and the last before the first: " +
		strings.Join(why, "; ") + "."
	return f
}
