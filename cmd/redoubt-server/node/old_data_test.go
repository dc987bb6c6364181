package node

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/redoubtdb/redoubt/persistence"
)

func TestOldDataDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := meetMachines(t, 1)
		disk := c.disks[0].(*persistence.Memory)
		c.nodes[0].Kill()
		old := disk.Copy()
		c.start(0)
		c.nodes[0].Kill()

		for _, tc := range []struct {
			name         string
			config, data *persistence.Memory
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
			_, err = loadRecord(mixed, quiet)
			if (err != nil) != tc.refused || tc.refused && !strings.Contains(err.Error(), "old copy") {
				t.Errorf("%s: %v", tc.name, err)
			}
		}
	})
}

// An older build skips the count when it reads the config file, and checks the sum of the rest.
func TestConfigFileWithoutItsCount(t *testing.T) {
	r := freshRecord("")
	r.Starts = 7
	b, err := r.encode()
	if err != nil {
		t.Fatal(err)
	}
	read, err := decodeRecord([]byte(strings.Replace(string(b), `"starts"`, `"unknown"`, 1)))
	if err != nil || read.Starts != 0 {
		t.Errorf("%+v, %v", read, err)
	}
}

// The operator has removed the groups and the identity of a refused copy, but not its count.
func TestRejoinBesideAnOldCount(t *testing.T) {
	s := persistence.NewMemory()
	r := load(t, s)
	r.Starts = 7
	clustered(t, s, r, true)
	lost := onlyConfig(t, s)
	if err := lost.WriteFile(startsFile, []byte("1")); err != nil {
		t.Fatal(err)
	}
	if err := newIdentity(lost, load(t, lost)).makeFinal(); err != nil {
		t.Fatal(err)
	}
	load(t, lost)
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
		if count := storedStarts(c.disks[0]); count != 1 {
			t.Errorf("the count is %d", count)
		}
	})
}
