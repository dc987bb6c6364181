package workload

import (
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/resp/client"
)

// Where an answer is falsified the judges notice, and nowhere else.
func TestForget(t *testing.T) {
	second := func(n int) time.Duration { return time.Duration(n) * 10 * time.Millisecond }
	for name, step := range map[string]func(i int) check.Step{
		"talk": func(i int) check.Step {
			return check.Step{Do: check.Talk, Key: "x", Value: i, Values: []int{1, 2, 3}}
		},
		"lock": func(i int) check.Step { // the last one is held by the one before
			s := check.Step{Do: check.Lock, Key: "x", Value: i, Millis: lockTime, Got: 1}
			if i < forgetAfter {
				s.Key = string(rune('a' + i))
			} else if i > forgetAfter {
				s.Got = 0
			}
			return s
		},
	} {
		for _, forget := range []bool{false, true} {
			h := NewHistory(nil, Options{Forget: forget})
			for i := range forgetAfter + 5 {
				began := second(2 * i)
				h.note(check.Op{Began: began, Ended: began + second(1),
					Steps: []check.Step{step(i)}}, nil)
			}
			if found := h.Judge(); (len(found) > 0) != forget {
				t.Errorf("%s, falsified %t: found %v", name, forget, found)
			}
		}
	}
}

// An element that was taken before the answer to its push came cannot be the one that is lost.
func TestForgetWhatIsStillThere(t *testing.T) {
	for in, out := range map[check.Verb]check.Verb{check.Push: check.Pop, check.Enter: check.Take} {
		h := NewHistory(nil, Options{Forget: true})
		steps := make([]check.Step, forgetAfter, forgetAfter+4)
		for i := range steps {
			steps[i] = check.Step{Do: out, Key: "x"}
		}
		steps = append(steps,
			check.Step{Do: out, Key: "x", Got: 7}, check.Step{Do: in, Key: "x", Value: 7},
			check.Step{Do: in, Key: "x", Value: 8}, check.Step{Do: out, Key: "x", Got: 8})
		for _, s := range steps {
			h.note(check.Op{Steps: []check.Step{s}}, nil)
		}
		ops := h.Ops()
		if got := ops[len(ops)-1].Steps[0].Got; got != 0 {
			t.Errorf("%v: nothing was lost: the last one took %d", in, got)
		}
	}
}

// What a client is doing just now may have happened already, so a history has it from its beginning
// on, once.
func TestOpsSoFar(t *testing.T) {
	h := NewHistory(nil, Options{Began: time.Now()})
	o := check.Op{Client: 3, Steps: []check.Step{{Do: check.Add, Key: "x", Value: 1}}}
	h.begin(o)
	if ops := h.Ops(); len(ops) != 1 || ops[0].Outcome != client.Unknown {
		t.Errorf("while it runs: %v", ops)
	}
	h.note(o, nil)
	if ops := h.Ops(); len(ops) != 1 || ops[0].Outcome != client.Done {
		t.Errorf("when it has run: %v", ops)
	}
}
