package simtest

import (
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/jepsen/sim"
)

// MustKeep waits until KeyOf(slot) is served with the value "kept".
func MustKeep(t *testing.T, c *sim.Cluster, slot uint16) {
	t.Helper()
	if !sim.Until(time.Minute, func() bool {
		h := c.Master(slot)
		return h >= 0 && c.Call(h, "GET", sim.KeyOf(slot)).Value.String() == "kept"
	}) {
		t.Errorf("the slot is served by host %d", c.Master(slot))
	}
}

const rebuildMetadata = "REBUILD-METADATA"

// RebuildMeta lets an operator rebuild the metadata group with a host, which may be the only one
// that is left.
func RebuildMeta(t *testing.T, c *sim.Cluster, host int) {
	t.Helper()
	var err error
	if !sim.Until(20*time.Second, func() bool {
		r := c.Call(host, "CLUSTER", rebuildMetadata)
		if sim.Answered(r, node.ErrCutOff) {
			r = c.Call(host, "CLUSTER", rebuildMetadata, "FORCE")
		}
		err = r.Err
		return err == nil
	}) {
		t.Fatalf("%s is refused: %v", rebuildMetadata, err)
	}
}

func TakeOver(t *testing.T, c *sim.Cluster, host int) {
	t.Helper()
	var err error
	if !sim.Until(20*time.Second, func() bool {
		err = c.Call(host, "CLUSTER", "FAILOVER", "TAKEOVER").Err
		return err == nil
	}) {
		t.Fatalf("TAKEOVER is refused: %v", err)
	}
}
