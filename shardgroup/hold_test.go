package shardgroup

import (
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/replica"
)

func TestPlanHold(t *testing.T) {
	at := replica.Hold{Index: 7, Term: 2}
	elsewhere := replica.Hold{Index: 6, Term: 2}
	later := replica.Hold{Index: 9, Term: 2}
	before := at
	before.Applied = true
	held, ahead, behind := &position{Applied: 6, Hold: &at}, &position{Applied: 7},
		&position{Applied: 6}
	naming := func(ids ...string) *position { return &position{Hold: &at, Recipients: ids} }
	for name, c := range map[string]struct {
		others     []*position
		from, skip bool
	}{
		"alone":                 {nil, false, true},
		"all held":              {[]*position{held, held}, false, true},
		"a former witness":      {[]*position{held, {Witness: true}}, false, true},
		"one has applied it":    {[]*position{held, ahead}, true, false},
		"one may yet apply it":  {[]*position{held, behind}, false, false},
		"one does not answer":   {[]*position{held, nil}, false, false},
		"held at another entry": {[]*position{{Applied: 5, Hold: &elsewhere}}, false, false},
		"applied it once":       {[]*position{held, {Applied: 6, Hold: &before}}, false, false},
		"one is gone":           {[]*position{naming("z")}, false, false},
		"none is gone":          {[]*position{naming("me", "a")}, false, true},
		"held at a later entry": {[]*position{{Applied: 8, Hold: &later}}, false, false},
		"silent, but one has":   {[]*position{nil, ahead}, true, false},
	} {
		positions := map[string]*position{"me": held}
		for i, p := range c.others {
			positions[string(rune('a'+i))] = p
		}
		plan := planHold(at, "me", positions)
		if skip := plan == (holdPlan{}); skip != c.skip || (plan.from != "") != c.from {
			t.Errorf("%s: %+v", name, plan)
		}
	}
}

// A member dies while it copies the snapshot of another one, which does not keep the file for good:
// it takes its space on the disk as long as it is open.
func TestCopyThatEndsMidway(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		if _, err := g.followers()[0].copyFrom(t.Context(), l.opt.ServerID, 1); err != nil {
			t.Fatal(err)
		}
		open := func() int {
			l.copying.mu.Lock()
			defer l.copying.mu.Unlock()
			return len(l.copying.idle)
		}
		if open() != 1 {
			t.Fatal("no snapshot is being copied: the test shows nothing")
		}
		time.Sleep(copyTimeout + time.Second)
		if open() != 0 {
			t.Error("the snapshot is still open")
		}
	})
}
