package metaraft_test

import (
	"errors"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// linkDelay makes the steps of a rise take time, so that other events can come between them.
const linkDelay = 10 * time.Millisecond

func (c *cluster) delayLinks(names ...string) {
	for _, from := range names {
		for _, to := range names {
			c.net.Delay(from, to, linkDelay)
		}
	}
}

// olderNode returns a node whose build knows only the first level.
func (c *cluster) olderNode(name string) *node {
	n := c.node(name)
	n.newest = slotmap.LevelFirst
	return n
}

// addLibrary returns a change that needs the second level.
func addLibrary() slotmap.Change {
	library := slotmap.Library{Name: "lib", Code: "code", Functions: []slotmap.Function{{Name: "f"}}}
	return slotmap.AddLibraries([]slotmap.Library{library}, false)
}

// goesOn fails the test if the node ends soon.
func (n *node) goesOn() {
	n.c.t.Helper()
	select {
	case err := <-n.member.Failed():
		n.c.t.Errorf("%s has ended: %v", n.name, err)
	case <-time.After(5 * nodeTimeout):
	}
}

// A node of an older build asks to join at any moment of a rise. Either it is refused, or the log
// has no trace of the rise.
func TestOlderBuildJoinsAsTheLevelRises(t *testing.T) {
	joined, refused := 0, 0
	for after := time.Duration(0); after < 12*linkDelay; after += linkDelay / 2 {
		inBubble(t, 1, func(t *testing.T, c *cluster) {
			c.delayLinks("n1", "n2", "n3")
			c.join("n2")
			time.Sleep(after)
			older := c.olderNode("n3")
			known, err := older.askToJoin()
			switch {
			case errors.Is(err, slotmap.ErrLevel):
				refused++
			case err != nil:
				t.Fatal(err)
			default:
				joined++
				older.start(nil, known)
				older.goesOn()
			}
		})
	}
	if joined == 0 || refused == 0 {
		t.Errorf("the tries miss the rise: %d joined, %d were refused", joined, refused)
	}
}

// Changes of a higher level get their answers, whichever node they are sent to, and leave no entry.
func TestNewerChangesStayOutOfTheLog(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *cluster) {
		older := c.olderNode("n2")
		c.join("n2")
		c.join("n3")
		zoned := c.nodes["n3"].self()
		zoned.Zone = "north"
		for _, test := range []struct {
			change slotmap.Change
			want   error
		}{
			{addLibrary(), slotmap.ErrLevel},
			{slotmap.DropLibrary("lib"), slotmap.ErrNoLibrary},
			{slotmap.SetLibraries(nil), nil},
			{slotmap.SetDiskFull("n3", true), slotmap.ErrLevel},
			{slotmap.SetAddress(zoned), slotmap.ErrLevel},
		} {
			for _, name := range []string{"n1", "n3"} {
				_, err := c.nodes[name].member.Change(t.Context(), test.change)
				if !errors.Is(err, test.want) {
					t.Errorf("%s through %s: %v, want %v", test.change.Kind, name, err, test.want)
				}
			}
		}
		older.goesOn()
	})
}

// The last node of an older build leaves the map, and at once the remaining one gets its first
// function. The former still gets entries for a moment, so the level has to wait.
func TestOlderBuildLeavesAsTheLevelRises(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *cluster) {
		c.delayLinks("n1", "n2")
		older := c.olderNode("n2")
		c.join("n2")
		c.change("n2", slotmap.NoChange())
		c.change("n1", slotmap.Leave("n2", ""))
		m := c.change("n1", addLibrary())
		if m.Level == slotmap.LevelFirst {
			t.Error("the level has not risen")
		}
		older.goesOn()
	})
}

// The same with a slow link, and with another node that joins right after the rise. The last
// requests to the older node are made when its removal is no longer the latest configuration.
func TestOlderBuildLeavesOverASlowLink(t *testing.T) {
	for range 20 { // the library chooses at random whether it sends another request
		inBubble(t, 1, func(t *testing.T, c *cluster) {
			older := c.olderNode("n2")
			c.join("n2")
			time.Sleep(3 * nodeTimeout)
			c.net.Delay("n1", "n2", 20*linkDelay)
			for range 3 { // fills the pipeline
				c.change("n1", slotmap.NoChange())
				time.Sleep(time.Millisecond)
			}
			c.change("n1", slotmap.Leave("n2", ""))
			c.change("n1", addLibrary())
			c.join("n3")
			older.goesOn()
		})
	}
}
