package shardgroup

import (
	"context"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// A member is closed for a TAKEOVER, and runs again since a rebuilt map has missed that. Where its
// log ended then must not be told to the origin of the next TAKEOVER.
func TestResumedMemberForgetsWhereItsLogEnded(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		origin, resumed := g.followers()[0], g.followers()[1]
		missed := mustApply(t, g.Map(), slotmap.Takeover(testGroup, origin.node, 1))
		g.old.Store(missed)
		if err := resumed.Close(); err != nil {
			t.Fatal(err)
		}
		g.old.Store(nil)
		g.openMember(resumed, false, false)
		g.fill(10)
		g.applied()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if end := origin.lastOf(ctx, missed.Node(resumed.node), 1); end.state == endKnown {
			t.Errorf("its log is said to end at %+v, but goes on beyond %+v", end.last.entry,
				resumed.replica.Last())
		}
	})
}
