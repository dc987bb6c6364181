package live

import (
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/slotmap"
)

// fault is something that the tool must survive.
type fault struct {
	name   string
	strike func(m *migration)
}

// faults are in an order in which each leaves what the next needs.
var faults = []fault{
	{"a new library", func(m *migration) { m.loadLibrary(2) }},
	{"a stop of the tool", stopTool},
	{"a broken link", breakLink},
	{"a broken link beyond the backlog", breakLinkForLong},
	{"the death of a master of the target", killTargetMaster},
	{"a failover of the source", handOver},
	{"the death of a master of the source", killSourceMaster},
}

// quickKinds has each server once, and each feature.
var quickKinds = []kind{
	{},
	{server: redis.Redis8, cluster: true},
	{server: redis.Valkey9, secure: true},
}

func TestMigration(t *testing.T) { migrateAll(t, quickKinds) }

func TestMigrationOfOtherSources(t *testing.T) {
	var kinds []kind
	for _, server := range []redis.Newer{"", redis.Redis8, redis.Valkey9} {
		for i := range 4 {
			if k := (kind{server, i&1 != 0, i&2 != 0}); !slices.Contains(quickKinds, k) {
				kinds = append(kinds, k)
			}
		}
	}
	migrateAll(t, kinds)
}

func migrateAll(t *testing.T, kinds []kind) {
	p := build(t)
	for _, k := range kinds {
		t.Run(k.String(), func(t *testing.T) {
			t.Parallel()
			m := p.begin(t, k)
			m.survive(faults...)
			m.switchOver()
		})
	}
}

// stopTool stops the tool until the times to live that it has written are over.
func stopTool(m *migration) {
	m.signal(syscall.SIGSTOP)
	time.Sleep(2 * shortLife)
	m.signal(syscall.SIGCONT)
}

// cutLink closes the tool's link at the source.
func cutLink(m *migration) {
	master := m.source.master(0)
	for _, id := range master.replicaLinks(m.t) {
		if !slices.Contains(m.ownLinks, id) {
			master.must(m.t, "CLIENT", "KILL", "ID", id)
		}
	}
}

func breakLink(m *migration) {
	master := m.source.master(0)
	continued, full := master.count("sync_partial_ok"), master.count("sync_full")
	cutLink(m)
	m.whileFollowing("the tool continues the stream", func() bool {
		return master.count("sync_partial_ok") > continued
	})
	if master.count("sync_full") != full {
		m.t.Error("the tool has asked for all keys")
	}
}

// breakLinkForLong also deletes a key, which only the lack of it in the snapshot tells the tool.
func breakLinkForLong(m *migration) {
	master, key := m.source.master(0), tagIn("filler", 0)
	master.must(m.t, "SET", key, "1")
	m.whileFollowing("the tool applies a write", m.mark())
	full := master.count("sync_full")
	m.signal(syscall.SIGSTOP)
	cutLink(m)
	beyond := master.count("master_repl_offset")
	master.must(m.t, "CONFIG", "SET", "repl-backlog-size", "16kb")
	await(m.t, "the backlog overflows", func() bool {
		master.must(m.t, "SET", key, strings.Repeat("x", 100_000))
		return master.count("repl_backlog_first_byte_offset") > beyond+1
	})
	master.must(m.t, "CONFIG", "SET", "repl-backlog-size", backlog)
	master.must(m.t, "DEL", key)
	m.signal(syscall.SIGCONT)
	m.whileFollowing("the tool asks for all keys", func() bool {
		return master.count("sync_full") > full
	})
}

// killTargetMaster pauses the master first, so that it dies with commands of the tool unanswered.
func killTargetMaster(m *migration) {
	var masters []int
	await(m.t, "the target has masters", func() bool {
		masters = m.masters()
		return len(masters) == 2
	})
	victim := masters[0]
	m.check(m.target.Pause(victim))
	m.load.advance(5)
	m.check(m.target.Signal(victim, syscall.SIGKILL))
	await(m.t, "the target fails over", func() bool { return len(m.masters()) == 2 })
	m.check(m.target.Start(victim))
}

// handOver makes the source's replica the master, and the master its replica. The command is
// repeated, since Redis gives a failover up after some seconds.
func handOver(m *migration) {
	s := m.source
	var asked time.Time
	await(m.t, "the source fails over", func() bool {
		if s.replica.info("role") == "master" {
			return true
		}
		if time.Since(asked) < 10*time.Second {
			return false
		}
		if asked = time.Now(); s.cluster {
			s.replica.call("CLUSTER", "FAILOVER")
		} else {
			s.master(0).call("FAILOVER")
		}
		return false
	})
	s.promoted()
	s.awaitReplica(m.t)
}

// killSourceMaster promotes the replica, which may lack writes that the tool has applied.
func killSourceMaster(m *migration) {
	s := m.source
	s.master(0).Stop()
	if s.cluster {
		s.replica.must(m.t, "CLUSTER", "FAILOVER", "TAKEOVER")
	} else {
		s.replica.must(m.t, "REPLICAOF", "NO", "ONE")
	}
	s.promoted()
}

// The tool must not say that the keys are equal, and must work when it is run again.
func TestMigrationsThatFail(t *testing.T) {
	p := build(t)
	for _, f := range []fault{
		{"the writers go on", interruptUnderLoad},
		{"a slot moves in the source", moveSlot},
		{"the tool dies", func(m *migration) { m.signal(syscall.SIGKILL) }},
	} {
		t.Run(f.name, func(t *testing.T) {
			m := p.begin(t, kind{server: redis.Redis8, cluster: true})
			f.strike(m)
			m.awaitExpiry()
			m.follow("--replace")
			m.switchOver()
		})
	}
}

// A target that evicts is refused. A MOVE that the source has renamed arrives.
func TestMigrationOfOddServers(t *testing.T) {
	s := startLone(t, "", "--rename-command", "move", "shift")
	m, n := &migration{programs: build(t), t: t, source: s}, s.master(0)
	m.startTarget(4, 2)
	policy := func(name string) {
		m.check(m.target.Call(3, "CONFIG", "SET", "maxmemory", "1gb", "maxmemory-policy", name).Err)
	}
	policy("allkeys-lru")
	m.startTool()
	m.mustEnd(1, "evicts keys")

	policy("noeviction")
	m.startTool()
	m.awaitText("Caught up")
	n.must(t, "SET", "k", "v")
	n.must(t, "SHIFT", "k", "3")
	m.whileFollowing("the key arrives", func() bool {
		return slices.ContainsFunc(m.masters(), func(i int) bool {
			return strings.Contains(m.target.Call(i, "INFO", "keyspace").Value.String(), "db3:keys=1")
		})
	})
}

// interruptUnderLoad has a writer of its own, which never pauses.
func interruptUnderLoad(m *migration) {
	conn, err := m.source.master(0).open()
	m.check(err)
	defer conn.Close()
	m.signal(syscall.SIGINT)
	for end := time.Now().Add(patience); !m.hasEnded() && time.Now().Before(end); {
		conn.Do("INCR", tagIn("late", 0))
	}
	m.mustEnd(3, "still written to")
}

// moveSlot moves a slot with a key, as redis-cli does.
func moveSlot(m *migration) {
	from, to, t := m.source.master(0), m.source.master(1), m.t
	key := tagIn("moving", 0)
	from.must(t, "SET", key, "1")
	slot := strconv.Itoa(int(slotmap.KeySlot([]byte(key))))
	fromID, toID := from.must(t, "CLUSTER", "MYID"), to.must(t, "CLUSTER", "MYID")
	to.must(t, "CLUSTER", "SETSLOT", slot, "IMPORTING", fromID)
	from.must(t, "CLUSTER", "SETSLOT", slot, "MIGRATING", toID)
	for {
		keys := texts(from.call("CLUSTER", "GETKEYSINSLOT", slot, "1000").Value)
		if len(keys) == 0 {
			break
		}
		from.must(t, append([]string{"MIGRATE", "127.0.0.1", strconv.Itoa(to.Port), "", "0", "60000",
			"REPLACE", "KEYS"}, keys...)...)
	}
	to.must(t, "CLUSTER", "SETSLOT", slot, "NODE", toID)
	from.must(t, "CLUSTER", "SETSLOT", slot, "NODE", toID)
	m.mustEnd(1, "slot")
}

// The pause of expiry lapses while the tool is stopped, and keys expire that the source renews.
func TestMigrationOutlastsItsLease(t *testing.T) {
	m := build(t).begin(t, kind{server: redis.Redis8})
	m.survive(fault{"a long stop of the tool", func(m *migration) {
		m.signal(syscall.SIGSTOP)
		m.awaitExpiry()
		m.signal(syscall.SIGCONT)
		m.awaitText("has lapsed")
	}})
	m.switchOver()
}
