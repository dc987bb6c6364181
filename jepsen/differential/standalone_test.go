package differential

import (
	"bytes"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/differential/gen"
	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

// These are few, since each write waits for a second process.
const (
	shortProgramsForwarded    = 150
	transactionStepsForwarded = 1500
)

// TestStandalonePortAgainstRedis compares the standalone port of a replica, which forwards all
// commands with keys to its master, with a server that is in no cluster. Keys are in any slots.
func TestStandalonePortAgainstRedis(t *testing.T) {
	const replica = 1
	s := &servers{redis: redis.Redis7.StartAlone(t).Addr, seed: tier.Seed(defaultSeed),
		called: map[string]bool{}, standalone: true}
	ours := newNodes(t, 2, "--appendfsync", "no")
	ours.Standalone = true
	if err := ours.FormGroups(1); err != nil {
		t.Fatal(err)
	}
	if !proc.Until(serveTimeout, func() bool {
		return ours.CallStandalone(replica, "DEL", "serve").Err == nil
	}) {
		t.Fatal("the standalone port does not serve")
	}
	s.ours = ours.StandaloneAddr(replica)
	t.Run("short", func(t *testing.T) { playShort(t, s, shortProgramsForwarded, gen.Databases()...) })
	t.Run("transactions", func(t *testing.T) { playTransactions(t, s, transactionStepsForwarded) })
}

// noTag takes the place of gen.KeyTag on the way to a standalone port, and has its length.
const noTag = "(t)"

// spread puts the keys of requests into slots of their own, if they go to a standalone port.
func (s *servers) spread(requests []byte) []byte {
	if !s.standalone {
		return requests
	}
	return bytes.ReplaceAll(requests, []byte(gen.KeyTag), []byte(noTag))
}
