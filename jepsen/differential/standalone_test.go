package differential

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/differential/gen"
	"github.com/redoubtdb/redoubt/jepsen/differential/reply"
	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

// These are few, since each write waits for other processes.
const (
	shortProgramsForwarded    = 75
	transactionStepsForwarded = 750
	notifiedSteps             = 300
)

// TestStandalonePortAgainstRedis compares the standalone port of a replica, which forwards all
// commands with keys, with a server that is in no cluster. The keys spread over three masters.
func TestStandalonePortAgainstRedis(t *testing.T) {
	const masters, replica = 3, 3
	s := &servers{redis: redis.Redis7.StartAlone(t).Addr, seed: tier.Seed(defaultSeed),
		called: map[string]bool{}, standalone: true}
	ours := newNodes(t, masters+1, "--appendfsync", "no")
	ours.Standalone = true
	if err := ours.FormGroups(masters); err != nil {
		t.Fatal(err)
	}
	if !proc.Until(serveTimeout, func() bool {
		return ours.CallStandalone(replica, "DEL", "a", "b", "c").Err == nil
	}) {
		t.Fatal("the standalone port does not serve")
	}
	s.ours = ours.StandaloneAddr(replica)
	t.Run("short", func(t *testing.T) { playShort(t, s, shortProgramsForwarded, gen.Databases()...) })
	t.Run("transactions", func(t *testing.T) { playTransactions(t, s, transactionStepsForwarded) })
	t.Run("notifications", func(t *testing.T) { compareNotifications(t, s) })
}

// compareNotifications compares the events of each key in their order. Those of several masters
// come in any order.
func compareNotifications(t *testing.T, s *servers) {
	g, all, compared := gen.New(s.seed*1000+800), gen.All(), 0
	c, listener := s.client(t, g, &history{}, "client", 2), s.client(t, g, &history{}, "listener", 3)
	c.say(t, step("FLUSHALL"), step("CONFIG", "SET", "notify-keyspace-events", "KAn"))
	listener.say(t, step("PSUBSCRIBE", "__keyspace@*"))
	// Each master has one of these keys.
	markers := step("MSET", markerKey+"{a}", "", markerKey+"{b}", "", markerKey+"{c}", "")
	events := func(w *wire) (got []reply.Value) {
		for marked := 0; marked < 3; {
			v, err := w.replies(1)
			if err != nil {
				t.Fatalf("%v, behind %q", err, joined(got))
			}
			if _, key, _ := strings.Cut(v[0].Elems[2].Text, ":"); !strings.HasPrefix(key, markerKey) {
				got = append(got, v[0])
			} else if v[0].Elems[3].Text == "set" {
				marked++
			}
		}
		slices.SortStableFunc(got, func(a, b reply.Value) int { return byBytes(a.Elems[2], b.Elems[2]) })
		return got
	}
	for range tier.Scaled(notifiedSteps) / widestTurn {
		var pipeline []gen.Step
		for range widestTurn {
			pipeline = append(pipeline, all.Next(g))
		}
		c.say(t, append(pipeline, markers)...)
		listener.say(t) // renews the deadlines
		want, got := events(listener.redis), events(listener.ours)
		if compared += len(want); joined(want) != joined(got) {
			t.Fatalf("redis %q\nours  %q\nlast requests:\n%s", joined(want), joined(got),
				c.log.related(nil, true))
		}
	}
	if t.Logf("%d notifications", compared); compared == 0 {
		t.Error("no notification was compared")
	}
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
