package bus_test

import (
	"errors"
	"slices"
	"sync"
	"testing"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
)

// fixedStamps has one stamp, gives one answer, and notes the stamps that it has seen.
type fixedStamps struct {
	own    string
	answer error

	mu              sync.Mutex
	seen, refusedBy []string
}

func (s *fixedStamps) Own() []byte { return []byte(s.own) }

func (s *fixedStamps) Accept(g bus.Greeting) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seen = append(s.seen, string(g.Stamp))
	return s.answer
}

func (s *fixedStamps) Refused(by bus.Greeting, _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refusedBy = append(s.refusedBy, string(by.Stamp))
}

func TestStamps(t *testing.T) {
	for _, c := range []struct {
		name                   string
		a, b                   *fixedStamps // nil: that end knows no stamps
		want                   error
		aSees, bSees, aRefused []string
	}{
		{"both accept", &fixedStamps{own: "A"}, &fixedStamps{own: "B"}, nil,
			[]string{"B"}, []string{"A"}, nil},
		{"the callee refuses", &fixedStamps{own: "A"},
			&fixedStamps{own: "B", answer: bus.ErrStillRuns}, bus.ErrStillRuns,
			nil, []string{"A"}, []string{"B"}},
		{"the caller refuses", &fixedStamps{own: "A", answer: bus.ErrOldCopy},
			&fixedStamps{own: "B"}, bus.ErrOldCopy, []string{"B"}, []string{"A"}, nil},
		{"the caller has none", nil, &fixedStamps{own: "B"}, nil, nil, []string{""}, nil},
		{"the callee has none", &fixedStamps{own: "A"}, nil, nil, []string{""}, nil, nil},
	} {
		inBubble(t, func(t *testing.T, f *fleet) {
			open := func(name string, s *fixedStamps) (*node, *fixedStamps) {
				if f.stamps = s; s == nil {
					f.stamps, s = nil, new(fixedStamps)
				}
				return f.open("c", name, "key"), s
			}
			a, ofA := open("a", c.a)
			b, ofB := open("b", c.b)
			b.HandleReturning("echo", echo)
			_, err := a.Call(t.Context(), "b:1", "echo", nil)
			if !errors.Is(err, c.want) || err != nil && !errors.Is(err, bus.ErrNotSent) {
				t.Errorf("%s: %v", c.name, err)
			}
			if g, err := a.AskStamp(t.Context(), "b:17000"); err != nil || g.Node != "b" ||
				c.a != nil && string(g.Stamp) != ofB.own {
				t.Errorf("%s: asked for its stamp, b answers %+v, %v", c.name, g, err)
			}
			if !slices.Equal(ofA.seen, c.aSees) || !slices.Equal(ofB.seen, c.bSees) ||
				!slices.Equal(ofA.refusedBy, c.aRefused) {
				t.Errorf("%s: a has seen %q, b %q; a was refused by %q",
					c.name, ofA.seen, ofB.seen, ofA.refusedBy)
			}
		})
	}
}
