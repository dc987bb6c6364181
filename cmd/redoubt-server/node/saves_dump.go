package node

import (
	"context"
	"os"
	"slices"
	"sync/atomic"
	"syscall"

	"github.com/redoubtdb/redoubt/resp/server"
)

// The dumps that a single server writes when it starts and stops.
//
// A stop writes one if Redis would: when there are save points, or it is told to. It does so after
// the last client has gone, so that the file has every acknowledged write. SHUTDOWN also saves
// before that, and is refused if that fails, since it could tell nobody later. After a signal the
// server stops all the same, with status 1: unlike Redis it loses nothing by that.

// dumps is the part of saves that only a single server uses.
type dumps struct {
	file    atomic.Pointer[dumpFile]
	atStart bool // Redis' files have just been renamed
	atStop  atomic.Pointer[lastDump]
	stopErr error
}

// lastDump says that the stop writes a dump.
type lastDump struct {
	force bool // a failure is only logged
	saved bool // SHUTDOWN has just written one
}

// useDump makes the saves write dumps, and one at this start if first is set.
func (s *saves) useDump(d *dumpFile, first bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last, s.atStart = d.record.Last, first
	s.file.Store(d)
}

// dump returns what writes the dump; nil if the node has none.
func (s *saves) dump() *dumpFile {
	if d := s.file.Load(); d != nil && dumpName(s.Deps, s.Config.Load()) != "" {
		return d
	}
	return nil
}

// dumpAtStart puts a dump in the place of Redis' files, for backup jobs that only copy.
func (s *saves) dumpAtStart() {
	if !s.atStart || s.dump() == nil {
		return
	}
	s.Until(s.Ctx, func() bool {
		g := s.shard.Member()
		return g == nil || isRestored(g) || g.WaitsForSpace()
	})
	if err := s.saveLast(s.Ctx, true); err != nil {
		s.Log.Error("the first save failed", "error", err)
	}
}

// wantsDump reports whether a stop with these options writes a dump.
func (s *saves) wantsDump(o server.ShutdownOptions) bool {
	return s.dump() != nil && !o.NoSave && (o.Save || len(s.Config.Load().Storage.SavePoints) > 0)
}

// beforeShutdown saves as SHUTDOWN asks. An error refuses that command.
func (s *saves) beforeShutdown(ctx context.Context, o server.ShutdownOptions) error {
	g, wanted, saved := s.shard.Member(), s.wantsDump(o), false
	// The save would wait for a long script, which only the stop ends.
	if o.Save || wanted && g != nil && isRestored(g) && !g.Busy() {
		err := s.saveLast(ctx, !o.Force)
		if err != nil && !o.Force {
			return err
		}
		saved = err == nil
	}
	if wanted {
		s.atStop.Store(&lastDump{force: o.Force, saved: saved})
	}
	return nil
}

// Signalled tells the node that a signal is the reason for the Stop that follows.
func (n *Node) Signalled(signal os.Signal) {
	words := n.Config.Load().Process.OnSigterm
	if signal == syscall.SIGINT {
		words = n.Config.Load().Process.OnSigint
	}
	if n.saves.wantsDump(server.ShutdownOptions{
		Save: slices.Contains(words, "save"), NoSave: slices.Contains(words, "nosave"),
	}) {
		n.saves.atStop.Store(&lastDump{force: slices.Contains(words, "force")})
	}
}

// dumpAtStop writes the last dump, if one is wanted. No client is left, and the group is open.
// As in Redis, a server that has not loaded its keys yet writes none.
func (s *saves) dumpAtStop() {
	last, d, g := s.atStop.Swap(nil), s.dump(), s.shard.Member()
	if last == nil || d == nil || g == nil || !isRestored(g) || s.Err() != nil {
		return
	}
	if changes, _ := d.lacks(g.Machine()); last.saved && changes == 0 {
		return
	}
	if err := d.write(context.Background(), g.Machine()); err != nil {
		s.Log.Error("the last save failed; no write is lost by that", "error", err)
		if !last.force {
			s.stopErr = err
		}
	}
}

// StopErr returns why Stop could not write a single server's dump; nil if it could, or had none to
// write.
func (n *Node) StopErr() error { return n.saves.stopErr }
