package sim

import "testing"

// backUpConfig copies the config file of a host. putBack is for when its node is down.
func (c *Cluster) backUpConfig(t *testing.T, host int) (putBack func()) {
	t.Helper()
	disk := c.hosts[host].disk
	backup, err := disk.LoadConfig()
	if err != nil {
		t.Fatal(err)
	}
	return func() {
		t.Helper()
		disk.Reopen()
		if err := disk.SaveConfig(backup); err != nil {
			t.Fatal(err)
		}
	}
}

// The config file of the node with the only vote in the metadata group is lost, and an old copy is
// put back, from before that group was rebuilt. The node does not remove what it has of the group.
func TestOldConfigFileAfterARebuild(t *testing.T) {
	simulate(t, 2, 1, func(t *testing.T, c *Cluster) {
		stays := 0
		if c.leadsMeta(0) {
			stays = 1
		}
		putBack := c.backUpConfig(t, stays)
		c.Kill(1 - stays)
		c.rebuildMeta(t, stays)
		if err := c.Start(1 - stays); err != nil {
			t.Fatal(err)
		}
		sees(t, c, stays, "before", 0, 1)
		c.Kill(stays)
		putBack()
		if err := c.Start(stays); err != nil {
			t.Fatal(err)
		}
		sees(t, c, stays, "after", 0, 1)
	})
}
