package model

import (
	"fmt"
	"hash/maphash"
	"slices"
)

// Bounds say what is searched: up to three groups, and up to two batches.
type Bounds struct {
	Groups  int
	Batches []Batch
	Budget  Budget
	Mistake Mistake
}

// Result is what a search has found.
type Result struct {
	States int
	// Completed says whether some state has all batches ended, and none aborted or pending. Without
	// one, the bounds are too tight to show much.
	Completed bool
	Violation string   // the first one, or empty
	Trace     []string // a shortest way to it
}

// none is the batch of a step that belongs to no batch.
const none = -1

// arrival is the step by which the search first came to a state.
type arrival struct {
	what         string
	from         int32 // index in model.arrivals
	batch, group int8
	deposed      bool
}

// model is a breadth-first search. It remembers a state by a hash of 64 bits: among ten million
// states it misses one with a chance of 1 in 300,000, and a different one in each run.
type model struct {
	Bounds
	Result
	now, next state
	from      int32 // the arrival at now
	seed      maphash.Seed
	seen      map[uint64]struct{}
	arrivals  []arrival
	found     []state // those that are one step deeper than now
}

// Search visits all states within the bounds, up to the first that violates an invariant.
func Search(bounds Bounds) Result {
	m := &model{Bounds: bounds, seed: maphash.MakeSeed(), seen: map[uint64]struct{}{}}
	m.step("start", none, 0, func(s *state) {
		s.left = bounds.Budget
		for g := range bounds.Groups {
			s.groups[g].term = 1
		}
	})
	var level []state
	for len(m.found) > 0 {
		level, m.found = m.found, level[:0]
		for _, m.now = range level {
			m.Completed = m.Completed || m.completed()
			m.steps()
			m.from++
		}
		if m.Violation != "" {
			break
		}
	}
	m.States = len(m.seen)
	return m.Result
}

func (m *model) completed() bool {
	for _, bat := range m.now.batches[:len(m.Batches)] {
		if bat.stage != ended || bat.sentAgain {
			return false
		}
	}
	return !slices.ContainsFunc(m.now.groups[:], func(g group) bool { return g.intent != 0 })
}

// step notes the state that do makes of a copy of the present one.
func (m *model) step(what string, b, g int, do func(*state)) { m.stepAt(what, b, g, false, do) }

func (m *model) stepAt(what string, b, g int, deposed bool, do func(*state)) {
	if m.Violation != "" {
		return
	}
	m.next = m.now
	do(&m.next)
	m.check(&m.next)
	last := arrival{what, m.from, int8(b), int8(g), deposed}
	if m.Violation != "" {
		m.Trace = m.trace(last)
		return
	}
	if m.next.left.PowerLosses == 0 { // states that differ only on disk have the same future
		for g := range m.next.groups {
			m.next.groups[g].disk = machine{}
		}
	}
	known := len(m.seen)
	if m.seen[maphash.Comparable(m.seed, m.next)] = struct{}{}; len(m.seen) > known {
		m.arrivals, m.found = append(m.arrivals, last), append(m.found, m.next)
	}
}

func (m *model) fail(violation string) {
	if m.Violation == "" {
		m.Violation = violation
	}
}

func (m *model) trace(a arrival) (lines []string) {
	for ; a != m.arrivals[0]; a = m.arrivals[a.from] {
		line := fmt.Sprintf("group %d", a.group)
		if a.deposed {
			line += " (deposed)"
		}
		if a.batch != none {
			line += fmt.Sprintf(", batch %d", a.batch)
		}
		lines = append(lines, line+": "+a.what)
	}
	slices.Reverse(lines)
	return lines
}
