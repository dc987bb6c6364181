package node

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/slotmap"
)

func TestOldDataDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := meetMachines(t, 1)
		disk := c.disks[0].(*memstore.Memory)
		c.nodes[0].Kill()
		old := disk.Copy()
		c.start(0)
		c.nodes[0].Kill()

		for _, tc := range []struct {
			name         string
			config, data *memstore.Memory
			refused      bool
		}{
			{"old data", disk, old, true},
			{"old config file", old, disk, false},
			{"both old", old, old, false},
		} {
			mixed := tc.data.Copy()
			config, err := tc.config.LoadConfig()
			if err == nil {
				err = mixed.SaveConfig(config)
			}
			if err != nil {
				t.Fatal(err)
			}
			_, err = identity.Load(mixed, slotmap.NewestLevel, quiet)
			if (err != nil) != tc.refused || tc.refused && !strings.Contains(err.Error(), "old copy") {
				t.Errorf("%s: %v", tc.name, err)
			}
		}
	})
}

// diskWithoutRoom is a storage that reports a full disk.
type diskWithoutRoom struct{ persistence.Storage }

func (diskWithoutRoom) Room() int64 { return -1 }

func TestStartOnAFullDiskIsNotCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := meetMachines(t, 1)
		c.nodes[0].Kill()
		c.disks[0] = diskWithoutRoom{c.disks[0]}
		c.start(0)
		if count, _ := c.disks[0].ReadFile("starts"); string(count) != "1" {
			t.Errorf("the count is %s", count)
		}
	})
}
