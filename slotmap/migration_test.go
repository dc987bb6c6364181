package slotmap_test

import (
	"fmt"
	"testing"

	"github.com/redoubtdb/redoubt/slotmap"
)

// The map does not grow with each migration that there ever was.
func TestMigrationsAreForgotten(t *testing.T) {
	t.Parallel()
	m := spread(t, []slotmap.Range{{Start: 0, End: slotmap.SlotCount - 1}}, nil)
	const many, kept = 100, 64
	for i := range many {
		id := fmt.Sprint("m", i)
		m = apply(t, m, slotmap.BeginMigrations(slotmap.Migration{
			ID: id, Slots: []slotmap.Range{{Start: 0, End: 0}}, From: "g0", To: "g1",
		}))
		m = apply(t, m, slotmap.EndMigration(id, "", 0))
	}
	if n := len(m.Migrations()); n < kept || n > kept+1 {
		t.Errorf("the map has %d migrations that are over, want %d and the latest", n, kept)
	}
	if m.Migration(fmt.Sprint("m", many-1)) == nil || m.Migration("m0") != nil {
		t.Error("others than the latest migrations are kept")
	}
}

// A long migration is remembered after its end, however many have begun and ended meanwhile.
func TestOvertakenMigrationIsRemembered(t *testing.T) {
	t.Parallel()
	m := spread(t, []slotmap.Range{{Start: 0, End: slotmap.SlotCount - 1}}, nil)
	begin := func(id string, slot uint16) {
		m = apply(t, m, slotmap.BeginMigrations(slotmap.Migration{
			ID: id, Slots: []slotmap.Range{{Start: slot, End: slot}}, From: "g0", To: "g1",
		}))
	}
	others := func(prefix string, n int) {
		for i := range n {
			begin(fmt.Sprint(prefix, i), 0)
			m = apply(t, m, slotmap.EndMigration(fmt.Sprint(prefix, i), "", 0))
		}
	}
	begin("long", 1)
	others("during", 100)
	m = apply(t, m, slotmap.EndMigration("long", "", 0))
	if others("after", 64); m.Migration("long") == nil {
		t.Fatal("it is forgotten before others that ended earlier")
	}
	if others("last", 1); m.Migration("long") != nil {
		t.Error("it is kept although 64 others have ended since")
	}
}
