package shardgroup

import (
	"testing"

	"github.com/redoubtdb/redoubt/persistence"
)

// A write may come between the question for the keys and the closing of the member.
func TestStaysEmpty(t *testing.T) {
	for _, late := range []string{"nothing", "a write", "a write and a snapshot"} {
		inBubble(t, "a", func(t *testing.T, g *trio) {
			a := g.leader()
			for _, line := range []string{"SET k v", "DEL k"} {
				if _, empty := a.EmptyAt(); empty == (line == "DEL k") {
					t.Errorf("before %s it is empty: %t", line, empty)
				}
				if _, err := g.do(line); err != nil {
					t.Fatal(err)
				}
				g.applied()
			}
			index, empty := a.EmptyAt()
			switch late {
			case "a write":
				g.fill(1)
			case "a write and a snapshot":
				g.snapshotLongKey(a, 100)
			}
			g.stop(a)
			store, err := a.disk.OpenGroup("g", persistence.GroupOptions{})
			if err != nil {
				t.Fatal(err)
			}
			defer store.Close()
			if stays := StaysEmpty(store, index); !empty || stays != (late == "nothing") {
				t.Errorf("after %s: it was empty: %t, and stays so: %t", late, empty, stays)
			}
		})
	}
}
