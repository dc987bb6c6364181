package slotmap

import (
	"errors"
	"slices"
	"testing"
)

func TestPauses(t *testing.T) {
	m := NewMap("c", Node{ID: "a", Incarnation: "1"}, Group{ID: "g"})
	a, b := Pause{Name: "a", Seconds: 60}, Pause{Name: "b", Seconds: 1}
	renewed := Pause{Name: "a", Seconds: 60, Renewed: 3}
	for i, step := range []struct {
		change Change
		err    error
		fence  uint64
		want   []Pause
	}{
		{BeginPause(a), ErrLevel, 0, nil},
		{RaiseLevel(LevelThird, 1), nil, 0, nil},
		{RenewPause(a), ErrNoPause, 0, nil},
		{BeginPause(Pause{Name: "a b", Seconds: 1}), ErrBadChange, 0, nil},
		{BeginPause(Pause{Name: "a"}), ErrBadChange, 0, nil},
		{Change{Kind: KindRenewPause}, ErrBadChange, 0, nil},
		{BeginPause(b), nil, 1, []Pause{b}},
		{BeginPause(a), nil, 1, []Pause{a, b}},
		{RenewPause(renewed), nil, 1, []Pause{renewed, b}},
		{LapsePause(a), nil, 1, []Pause{renewed, b}},
		{LapsePause(renewed), nil, 1, []Pause{b}},
		{EndPause("a"), ErrNoPause, 1, []Pause{b}},
		{EndPause("b"), nil, 2, nil},
	} {
		next, err := m.Apply(step.change)
		if err == nil {
			m = next
		}
		if !errors.Is(err, step.err) || m.Fence != step.fence || !slices.Equal(m.Pauses(), step.want) {
			t.Fatalf("step %d: error %v, fence %d, pauses %v", i, err, m.Fence, m.Pauses())
		}
	}
}
