package pubsub

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

func TestHub(t *testing.T) {
	var told []string
	h := New(func(s string, yes bool) { told = append(told, fmt.Sprint(s, " ", yes)) })
	counts := []int{
		h.Subscribe("ann", Channel, "a"), h.Subscribe("ann", Channel, "a"),
		h.Subscribe("ann", Pattern, "a*"), h.Subscribe("ann", Sharded, "a"),
		h.Subscribe("bob", Pattern, "?"), h.Subscribe("bob", Channel, "b"),
	}
	if want := []int{1, 1, 2, 1, 1, 2}; !slices.Equal(counts, want) {
		t.Errorf("subscriptions counted as %v, want %v", counts, want)
	}
	if got := h.Matching([]byte("a")); !slices.Equal(got, []string{"?", "a*"}) {
		t.Errorf("patterns of a: %q", got)
	}
	if got := h.Active(Channel, []byte("[ab]")); !slices.Equal(got, []string{"a", "b"}) {
		t.Errorf("active: %q", got)
	}
	if h.Unsubscribe("carl", Channel, "a") != 0 || h.Unsubscribe("ann", Channel, "b") != 2 {
		t.Error("whoever has no subscription loses one")
	}
	h.Drop(Sharded, func(name string) bool { return name == "a" }, nil, func(s, name string, n int) {
		told = append(told, fmt.Sprint(s, " lost ", name, ", has ", n))
	})
	if got, want := h.Weight("ann"), 2*subscriptionBytes+len("a")+2*len("a*"); got != want {
		t.Errorf("ann's subscriptions weigh %d, want %d", got, want)
	}
	h.Leave("ann")
	h.Unsubscribe("bob", Pattern, "?")
	h.Unsubscribe("bob", Channel, "b")
	want := []string{"ann true", "bob true", "ann lost a, has 0", "ann false", "bob false"}
	if !slices.Equal(told, want) {
		t.Errorf("told %q, want %q", told, want)
	}
	if c, p, s := h.Sizes(); c+p+s != 0 || len(h.subscribers) != 0 {
		t.Errorf("%d, %d, %d and %d are left", c, p, s, len(h.subscribers))
	}
}

// A list of listeners stays as it is, whoever comes and goes meanwhile.
func TestListeners(t *testing.T) {
	h := New(func(int, bool) {})
	if got := h.Listeners(Channel, []byte("a")); got != nil {
		t.Errorf("nobody listens, and the list is %v", got)
	}
	want := []int{}
	for i := range 10 {
		h.Subscribe(i, Channel, "a")
		want = append(want, i)
	}
	before := h.Listeners(Channel, []byte("a"))
	h.Unsubscribe(3, Channel, "a")
	h.Subscribe(11, Channel, "a")
	after := h.Listeners(Channel, []byte("a"))
	slices.Sort(before)
	if !slices.Equal(before, want) {
		t.Errorf("the list has changed: %v", before)
	}
	if slices.Contains(after, 3) || !slices.Contains(after, 11) || len(after) != len(want) {
		t.Errorf("the next list is %v", after)
	}
}

// Twenty subscribers with patterns like this one made each PUBLISH take seconds.
func TestLongPattern(t *testing.T) {
	h, name := New(func(int, bool) {}), "*["+strings.Repeat("x", 1<<20)+"]b"
	h.Subscribe(1, Pattern, name)
	if got := h.Matching([]byte("axb")); !slices.Equal(got, []string{name}) {
		t.Errorf("%d patterns fit", len(got))
	}
	if glob := h.allPatterns()[0].glob; len(glob) > 10 {
		t.Errorf("channels are compared with %d bytes", len(glob))
	}
}

// Patterns that come and go count from then on.
func TestMatchingFollows(t *testing.T) {
	h := New(func(int, bool) {})
	for i, step := range []struct {
		change func()
		want   []string
	}{
		{func() {}, nil},
		{func() { h.Subscribe(1, Pattern, "a*") }, []string{"a*"}},
		{func() { h.Subscribe(2, Pattern, "*") }, []string{"*", "a*"}},
		{func() { h.Subscribe(2, Pattern, "a*") }, []string{"*", "a*"}},
		{func() { h.Leave(1) }, []string{"*", "a*"}},
		{func() { h.Unsubscribe(2, Pattern, "a*") }, []string{"*"}},
		{func() { h.Leave(2) }, nil},
	} {
		step.change()
		if got := h.Matching([]byte("ab")); !slices.Equal(got, step.want) {
			t.Errorf("step %d: %q, want %q", i, got, step.want)
		}
	}
}

// Others go on while somebody with very many subscriptions leaves.
func TestLeavingTakesTurns(t *testing.T) {
	const names = 500_000
	h := New(func(string, bool) {})
	for i := range names {
		h.Subscribe("s", Channel, strconv.Itoa(i))
	}
	gone := make(chan time.Duration)
	go func() {
		began := time.Now()
		h.Leave("s")
		gone <- time.Since(began)
	}()
	for turns := 0; ; {
		select {
		case took := <-gone:
			t.Logf("it took %v, in which others had %d turns", took, turns)
			if turns == 0 {
				t.Errorf("nobody had a turn for %v", took)
			}
			return
		default:
			if left, _, _ := h.Counts("s"); 0 < left && left < names {
				turns++
			}
		}
	}
}
