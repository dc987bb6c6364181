package check

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// possible tries all orders of the operations: the definition of what the checkers are to decide.
// Client is each operation's place in ops.
func possible(ops []Op) bool {
	done := make([]bool, len(ops))
	var try func(s store) bool
	try = func(s store) bool {
		left := false
		for i, o := range ops {
			if done[i] || o.Outcome == client.Failed {
				continue
			}
			left = left || o.Outcome == client.Done
			waits := func(p Op) bool { return !done[p.Client] && before(p, o) }
			if slices.ContainsFunc(ops, waits) {
				continue
			}
			if next, ok := s.run(o); ok {
				done[i] = true
				if try(next) {
					return true
				}
				done[i] = false
			}
		}
		return !left
	}
	return try(store{})
}

// store is the simplest one: what each key holds; of registers and counters the last value.
type store map[string][]int

// run applies an operation. ok is false if it cannot have read here what it says.
func (s store) run(o Op) (next store, ok bool) {
	next = store{}
	maps.Copy(next, s)
	for _, p := range o.Steps {
		result := next.step(p)
		same := result.Got == p.Got && slices.Equal(result.Values, p.Values)
		if o.Outcome == client.Done && !same {
			return nil, false
		}
	}
	return next, true
}

// step applies one step and returns it with what it reads.
func (s store) step(p Step) Step {
	is := s[p.Key]
	number := 0
	if len(is) > 0 {
		number = is[len(is)-1]
	}
	switch p.Do {
	case Push:
		s[p.Key] = append(slices.Clone(is), p.Value)
	case Pop:
		if p.Got = 0; len(is) > 0 {
			p.Got, s[p.Key] = is[0], is[1:]
		}
		if p.Move && p.Got != 0 {
			s.step(Step{Do: Push, Key: "moved", Value: p.Got})
		}
	case Moved:
		p.Values = s["moved"]
	case Rest:
		p.Values = is
	case Transfer:
		balances := slices.Clone(s.balances(p.Key))
		balances[p.Values[0]] -= p.Value
		balances[p.Values[1]] += p.Value
		s[p.Key] = balances
	case Balances:
		p.Values = s.balances(p.Key)
	case Append, Write:
		s[p.Key] = append(slices.Clone(is), p.Value)
	case Add:
		s[p.Key] = slices.Sorted(slices.Values(append(slices.Clone(is), p.Value)))
	case List, Members:
		p.Values = is
	case Get, Count:
		p.Got = number
	case Incr:
		p.Got = number + 1
		s[p.Key] = []int{p.Got}
	case Swap:
		if p.Got = number; p.Got == p.If {
			s[p.Key] = []int{p.Value}
		}
	case Replace, Update:
		p.Got, s[p.Key] = number, []int{p.Value}
	case Create:
		if p.Got = 0; len(is) == 0 {
			p.Got, s[p.Key] = 1, []int{p.Value}
		}
	case Delete:
		p.Got, s[p.Key] = min(len(is), 1), nil
	case WriteTwo, DeleteTwo:
		got := 0
		for _, i := range p.Values {
			do := map[Verb]Verb{WriteTwo: Write, DeleteTwo: Delete}[p.Do]
			got += s.step(Step{Do: do, Key: fmt.Sprint(p.Key, i), Value: p.Value}).Got
		}
		p.Got = got
	case Rename:
		from, to := fmt.Sprint(p.Key, p.Values[0]), fmt.Sprint(p.Key, p.Values[1])
		if p.Got = 0; len(s[from]) > 0 {
			p.Got, s[to], s[from] = 1, s[from], nil
		}
	case GetAll:
		p.Values = nil
		for i := range Together {
			p.Values = append(p.Values, s.step(Step{Do: Get, Key: fmt.Sprint(p.Key, i)}).Got)
		}
	case Fence:
		p.Got, s[p.Key] = number, []int{max(number, p.Token)}
	}
	return p
}

// balances returns what the accounts of a key have.
func (s store) balances(key string) []int {
	if s[key] == nil {
		return []int{0, 0, 0}
	}
	return s[key]
}

// history makes a small one: operations run one after the other at moments within their time, but
// some read from a store that is behind or lose what they write. In the end all keys are read.
func history(r *rand.Rand, step func(r *rand.Rand, n int) []Step, read Verb) []Op {
	n := 2 + r.IntN(4)
	var ops []Op
	past := []store{{}}
	now := store{}
	for i := range n {
		moment := time.Duration(100 * (i + 1))
		o := Op{
			Client: i, Steps: step(r, 10*i),
			Began: moment - time.Duration(r.IntN(250)), Ended: moment + time.Duration(r.IntN(250)),
		}
		switch r.IntN(6) { // mostly Done
		case 0:
			o.Outcome = client.Unknown
		case 1:
			o.Outcome = client.Failed
		}
		runs := o.Outcome == client.Done || o.Outcome == client.Unknown && r.IntN(2) == 0
		on := now
		if r.IntN(8) == 0 {
			on = past[r.IntN(len(past))]
		}
		next := store{}
		maps.Copy(next, on)
		for j, p := range o.Steps {
			o.Steps[j] = next.step(p)
		}
		if runs && (r.IntN(10) > 0) {
			now = next
			past = append(past, now)
		}
		ops = append(ops, o)
	}
	_, of := byKey(ops, Append, Write)
	last := Op{Client: n, Began: 10000, Ended: 10001}
	for _, key := range []string{"x", "y"} {
		if _, used := of[key]; used || key == "x" {
			last.Steps = append(last.Steps, now.step(Step{Do: read, Key: key}))
		}
	}
	return append(ops, last)
}

func key(r *rand.Rand) string { return []string{"x", "y"}[r.IntN(2)] }

// TestBruteForce compares each checker with the definition.
func TestBruteForce(t *testing.T) {
	one := func(verbs ...Verb) func(*rand.Rand, int) []Step {
		return func(r *rand.Rand, n int) []Step {
			s := Step{Do: verbs[r.IntN(len(verbs))], Key: "x"}
			if s.Writes() && s.Do != Incr && s.Do != Delete {
				s.Value = n + 1
			}
			if s.Do == Swap {
				s.If = []int{0, 1, 11, 21}[r.IntN(4)]
			}
			return []Step{s}
		}
	}
	for name, c := range map[string]struct {
		step func(*rand.Rand, int) []Step
		read Verb
	}{
		"lists": {func(r *rand.Rand, n int) (steps []Step) {
			for i := range 1 + r.IntN(3) {
				if r.IntN(2) == 0 {
					steps = append(steps, Step{Do: List, Key: key(r)})
				} else {
					steps = append(steps, Step{Do: Append, Key: key(r), Value: n + i + 1})
				}
			}
			return steps
		}, List},
		"registers": {one(Write, Get, Swap), Get},
		"deletions": {one(Write, Get, Swap, Replace, Update, Create, Create, Delete, Delete), Get},
		"multikey": {func(r *rand.Rand, n int) []Step {
			do := []Verb{WriteTwo, WriteTwo, DeleteTwo, Rename, GetAll}[r.IntN(5)]
			return []Step{{Do: do, Key: "x", Value: n + 1, Values: r.Perm(3)[:2]}}
		}, GetAll},
		"sets":     {one(Add, Add, Members), Members},
		"counters": {one(Incr, Incr, Count), Count},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			good, bad := 0, 0
			for seed := range uint64(5_000) {
				ops := history(rand.New(rand.NewPCG(seed, 1)), c.step, c.read)
				found, ok := All(ops), possible(ops)
				if ok != (len(found) == 0) {
					t.Fatalf("seed %d: possible %v, but found %v in\n%s", seed, ok, found,
						lines(ops))
				}
				if ok {
					good++
				} else {
					bad++
				}
			}
			if good < 200 || bad < 200 {
				t.Errorf("%d good and %d bad histories show little", good, bad)
			}
		})
	}
}

// TestNoFalseAlarm compares other checkers with the definition. They do not find all that is
// impossible, but what they find has to be.
func TestNoFalseAlarm(t *testing.T) {
	for name, c := range map[string]struct {
		step func(*rand.Rand, int) []Step
		read Verb
	}{
		"queues": {func(r *rand.Rand, n int) []Step {
			if r.IntN(2) == 0 {
				return []Step{{Do: Pop, Key: "x"}}
			}
			return []Step{{Do: Push, Key: "x", Value: n + 1}}
		}, Rest},
		"moves": {func(r *rand.Rand, n int) []Step {
			do := []Verb{Push, Push, Pop, Pop, Moved}[r.IntN(5)]
			return []Step{{Do: do, Key: "x", Value: n + 1, Move: do == Pop && r.IntN(3) > 0}}
		}, Rest},
		"transactions": {func(r *rand.Rand, n int) (steps []Step) {
			for i := range 1 + r.IntN(3) {
				if r.IntN(2) == 0 {
					steps = append(steps, Step{Do: Get, Key: key(r)})
				} else {
					steps = append(steps, Step{Do: Write, Key: key(r), Value: n + i + 1})
				}
			}
			return steps
		}, Get},
		"fences": {func(r *rand.Rand, _ int) []Step {
			return []Step{{Do: Fence, Key: "x", Token: 1 + r.IntN(4)}}
		}, Fence},
		"accounts": {func(r *rand.Rand, n int) []Step {
			if r.IntN(3) == 0 {
				return []Step{{Do: Balances, Key: "x"}}
			}
			from := r.IntN(3)
			to := (from + 1) % 3
			return []Step{{Do: Transfer, Key: "x", Value: n + 1, Values: []int{from, to}}}
		}, Balances},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			missed, noticed := 0, 0
			for seed := range uint64(5_000) {
				ops := history(rand.New(rand.NewPCG(seed, 2)), c.step, c.read)
				found, ok := All(ops), possible(ops)
				switch {
				case ok && len(found) > 0:
					t.Fatalf("seed %d: false alarm %v in\n%s", seed, found, lines(ops))
				case !ok && len(found) == 0:
					missed++
				case !ok:
					noticed++
				}
			}
			if t.Logf("%d noticed, %d missed", noticed, missed); noticed < 3*missed {
				t.Errorf("%d noticed and %d missed: that is too little", noticed, missed)
			}
		})
	}
}

func lines(ops []Op) string {
	var b strings.Builder
	for _, o := range ops {
		fmt.Fprintf(&b, "%v %v\n", o.Outcome, o)
	}
	return b.String()
}
