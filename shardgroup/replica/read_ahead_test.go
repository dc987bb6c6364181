package replica

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// watchedReads is a log that tells which entries are read.
type watchedReads struct {
	raft.LogStore
	read func(index uint64)
}

func (l watchedReads) GetLog(index uint64, e *raft.Log) error {
	l.read(index)
	return l.LogStore.GetLog(index, e)
}

// A restart does not read the whole log into memory, whether the limit is above a batch of the
// library or far below it.
func TestReadAheadIsBounded(t *testing.T) {
	const entries, entryBytes = 300, 100
	for _, window := range []uint64{1, 40} {
		inBubble(t, "a", func(t *testing.T, g *trio) {
			m := g.leader()
			for range entries {
				g.mustPut(m, strings.Repeat("x", entryBytes))
			}
			m.shutdown()
			var most atomic.Uint64
			old := m.running.Load()
			m.wrapLog = func(log raft.LogStore) raft.LogStore {
				return watchedReads{log, func(index uint64) {
					if r := m.running.Load(); r != old && index > r.raft.AppliedIndex() &&
						index <= r.raft.CommitIndex() {
						most.Store(max(most.Load(), index-min(index, r.machine.applied.Load())))
					}
				}}
			}
			// No entry ends at the very instant of a poll, which could find the machine between two.
			m.pace, m.options.ReadAheadBytes = 2*readAheadPoll+time.Nanosecond, window*entryBytes
			m.disk.Reopen()
			m.restart()
			g.eventually("the log is applied", func() bool { return len(m.fsm.all()) >= entries })
			if got := most.Load(); got == 0 || got > 2*window+libraryEntries+2 {
				t.Errorf("with room for %d entries it has read %d ahead", window, got)
			}
		})
	}
}
