package persistence

import (
	"bytes"
	"encoding/binary"
	"io"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// counting is a state machine that adds numbers up.
type counting struct {
	mu  sync.Mutex
	sum uint64 // guarded by mu
}

func (c *counting) get() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.sum
}

func (c *counting) Apply(e *raft.Log) any {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sum += binary.BigEndian.Uint64(e.Data)
	return nil
}

func (c *counting) Snapshot() (raft.FSMSnapshot, error) { return counted(c.get()), nil }

func (c *counting) Restore(r io.ReadCloser) error {
	b, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sum = binary.BigEndian.Uint64(b)
	return nil
}

type counted uint64

func (c counted) Persist(sink raft.SnapshotSink) error {
	_, err := io.Copy(sink, bytes.NewReader(binary.BigEndian.AppendUint64(nil, uint64(c))))
	return err
}

func (counted) Release() {}

// member is one Raft member on a group's storage.
type member struct {
	*raft.Raft
	fsm   *counting
	store *GroupStore
	trans *raft.InmemTransport
}

func startMember(t *testing.T, id string, store *GroupStore) *member {
	t.Helper()
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(id)
	c.HeartbeatTimeout, c.ElectionTimeout = 200*time.Millisecond, 200*time.Millisecond
	c.LeaderLeaseTimeout, c.CommitTimeout = 100*time.Millisecond, 5*time.Millisecond
	c.SnapshotThreshold, c.SnapshotInterval, c.TrailingLogs = 1<<40, time.Hour, 5
	c.Logger = hclog.NewNullLogger()
	if testing.Verbose() {
		c.Logger = hclog.New(&hclog.LoggerOptions{Name: id, Output: os.Stderr, Level: hclog.Warn})
	}
	_, trans := raft.NewInmemTransport(raft.ServerAddress(id))
	m := &member{fsm: &counting{}, store: store, trans: trans}
	var err error
	m.Raft, err = raft.NewRaft(c, m.fsm, store.Log, store.Stable, store.Snapshots, trans)
	check(t, err)
	return m
}

func (m *member) stop(t *testing.T) {
	t.Helper()
	check(t, m.Shutdown().Error())
	check(t, m.trans.Close())
	check(t, m.store.Close())
}

// add adds one, n times.
func (m *member) add(t *testing.T, n int) {
	t.Helper()
	var last raft.ApplyFuture
	for range n {
		last = m.Apply(binary.BigEndian.AppendUint64(nil, 1), 0)
	}
	check(t, last.Error())
}

// testMembers runs Raft on two storages: the second member joins when the log it
// would need is gone, so it is sent a snapshot, first into an empty log, then
// into one that ends far behind. Both restart in between.
func testMembers(t *testing.T, engine string, one, two func() Storage) {
	open := func(s func() Storage) *GroupStore {
		g, err := s().OpenGroup("g", GroupOptions{Engine: engine})
		check(t, err)
		return g
	}
	a, b := startMember(t, "a", open(one)), startMember(t, "b", open(two))
	check(t,
		a.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}}}).Error())
	eventually(t, "leader", func() bool { return a.State() == raft.Leader })
	a.add(t, 100)
	check(t, a.Snapshot().Error())
	connect(a, b)
	check(t, a.AddNonvoter("b", "b", 0, 0).Error())
	eventually(t, "snapshot into an empty log", func() bool { return b.fsm.get() == 100 })
	a.add(t, 10)
	eventually(t, "entries behind it", func() bool { return b.fsm.get() == 110 })
	b.stop(t)

	a.add(t, 200)
	check(t, a.Snapshot().Error())
	b = startMember(t, "b", open(two))
	connect(a, b)
	eventually(t, "snapshot into an old log", func() bool { return b.fsm.get() == 310 })
	a.add(t, 10)
	eventually(t, "entries behind it", func() bool { return b.fsm.get() == 320 })
	for _, m := range []*member{a, b} {
		m.stop(t)
	}

	a, b = startMember(t, "a", open(one)), startMember(t, "b", open(two))
	connect(a, b)
	eventually(t, "leader again", func() bool { return a.State() == raft.Leader })
	a.add(t, 1)
	eventually(t, "all of it", func() bool { return a.fsm.get() == 321 && b.fsm.get() == 321 })
	a.stop(t)
	b.stop(t)
}

func connect(a, b *member) {
	a.trans.Connect("b", b.trans)
	b.trans.Connect("a", a.trans)
}

func TestRaftOnDir(t *testing.T) {
	for _, engine := range []string{EngineWAL, EngineBolt} {
		t.Run(engine, func(t *testing.T) {
			one, two := openTestDir(t, t.TempDir()), openTestDir(t, t.TempDir())
			testMembers(t, engine, func() Storage { return one }, func() Storage { return two })
		})
	}
}

// TestRaftOnMemoryInVirtualTime also fails if anything were left running.
func TestRaftOnMemoryInVirtualTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one, two := NewMemory(), NewMemory()
		start := time.Now()
		testMembers(t, EngineWAL, func() Storage { return one }, func() Storage { return two })
		if time.Since(start) == 0 {
			t.Error("no virtual time passed")
		}
	})
}
