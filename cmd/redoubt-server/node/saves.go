package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/resp/server/info"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
)

// Redis' texts for what is under way already.
var (
	errSaving    = process.ReplyError("ERR Background save already in progress")
	errRewriting = process.ReplyError("ERR Background append only file rewriting already in progress")
	errNoSave    = process.ReplyError("ERR Another child process is active (AOF?): can't BGSAVE " +
		"right now. Use BGSAVE SCHEDULE in order to schedule a BGSAVE whenever possible.")
)

var errNoGroup = process.ReplyError("ERR this node has no data group at the moment: " +
	"it may be starting, or sealed for a recovery")

// errNotRestored is returned when SAVE or BGSAVE comes before the log is applied.
var errNotRestored = process.ReplyError("ERR the snapshot would lack keys: this node has yet to " +
	"apply its log, for which its group needs a master. Try again, or stop the node and copy its " +
	"data directory")

// errStaleDump is returned when SAVE or BGSAVE would let a stale file pass for a fresh one.
var errStaleDump = process.ReplyError("ERR a node in cluster mode does not write dbfilename, so " +
	"that file in dir is stale: move it away, and take backups with redoubt-cluster backup")

// errNoLogSpace is returned when a save is given up because the group's log waits for space.
var errNoLogSpace = errors.New("no space left on device")

// saves takes the snapshots for SAVE, BGSAVE, BGREWRITEAOF and the save points of the
// configuration. On a single server a save, but no rewrite, then writes the dump too
// (dump_file.go), and LASTSAVE, INFO and the points go by that file. If there are points,
// FLUSHALL and a stop write it too (saves_dump.go).
type saves struct {
	*process.Process
	shard *shard
	dumps

	mu      sync.Mutex // guards what follows
	running saveKind
	next    saveKind // begins when the one that runs has ended
	last    time.Time
	took    time.Duration
	ok      bool
	gaveUp  bool // the last save ended with errNoLogSpace, and no snapshot has been taken since
	index   uint64
	noDump  bool // the last save of a single server has failed

	begun          [rewrites + 1]int64 // by kind
	failedRewrites int64               // since the last one that succeeded
}

// saveKind is what a snapshot is taken for.
type saveKind uint8

const (
	noSave   saveKind = iota
	savesAll          // SAVE, BGSAVE, points of save
	rewrites          // BGREWRITEAOF: the log becomes as short as it can be
)

// begin registers a save as running and returns noSave, or returns the kind of the save that is
// running already.
func (s *saves) begin(kind saveKind) (other saveKind) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running == noSave {
		s.running = kind
		s.begun[kind]++
		return noSave
	}
	return s.running
}

// schedule lets a save begin when the one that runs has ended; false if none runs any more.
func (s *saves) schedule(kind saveKind) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running != noSave {
		s.next = kind
	}
	return s.running != noSave
}

func (s *saves) end(began time.Time, index uint64, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.running != rewrites:
	case err == nil:
		s.failedRewrites = 0
	default:
		s.failedRewrites++
	}
	counts := s.running == savesAll || s.dump() == nil
	if s.running == savesAll {
		s.noDump = err != nil && s.dump() != nil
	}
	s.running, s.next, s.took, s.ok = s.next, noSave, time.Since(began), err == nil
	s.gaveUp = errors.Is(err, errNoLogSpace)
	if err == nil && counts {
		s.last, s.index = time.Now(), index
	}
	if s.running != noSave {
		s.begun[s.running]++
		s.run(s.running)
	}
}

// failed reports whether the last save came to nothing.
func (s *saves) failed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.ok && s.took != 0 || s.noDump
}

// lastSince returns the time of the last save, or from if that is later.
func (s *saves) lastSince(from time.Time) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last.Before(from) {
		return from
	}
	return s.last
}

// noteSnapshot counts a snapshot as the last save, also if the member took it on its own.
func (s *saves) noteSnapshot(at time.Time, index uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if index != s.index { // it may be lower if the node has changed its group
		s.last, s.index, s.gaveUp = at, index, false
	}
}

// Save implements SAVE: a snapshot of this node's group, on disk when it returns.
func (s *saves) Save(ctx context.Context) error {
	if err := s.maySave(ctx); err != nil {
		return err
	}
	if s.begin(savesAll) != noSave {
		return errSaving
	}
	return s.save(savesAll)
}

// maySave returns why a client cannot have a save. A backup job would copy dbfilename next, so in
// cluster mode no such file must be there.
func (s *saves) maySave(ctx context.Context) error {
	cfg := s.Config.Load()
	if name := dumpName(s.Deps, cfg); name != "" && !cfg.Standalone.Alone &&
		exists(filepath.Join(s.Deps.RedisDir, name)) {
		return errStaleDump
	}
	if !s.awaitRestored(ctx) {
		return errNotRestored
	}
	return nil
}

// awaitRestored waits up to a node time-out for a restarted member to apply its log, and reports
// whether it may save. An earlier snapshot would be a backup that lacks keys. A held member applies
// no more, so it may save at once.
func (s *saves) awaitRestored(ctx context.Context) bool {
	g := s.shard.Member()
	if g == nil {
		return true // save returns errNoGroup
	}
	ctx, cancel := context.WithTimeout(ctx, s.NodeTimeout())
	defer cancel()
	if !g.Leading() && g.Held() == 0 && g.Leader() != "" {
		_ = g.CatchUp(ctx) // WAIT counts entries that are not applied yet; without a master, go on
	}
	return s.Until(ctx, func() bool { return isRestored(g) })
}

func isRestored(g *shardgroup.Group) bool {
	return g.Leading() || g.Held() != 0 || g.Replica().Restored()
}

// saveLast is the save of SHUTDOWN. It may wait for a save that is running. It saves whatever the
// state has, so that a node whose group has no master can stop too.
func (s *saves) saveLast(ctx context.Context, mayWait bool) error {
	begin := func() bool { return s.begin(savesAll) == noSave }
	if !begin() && (!mayWait || !s.Until(ctx, begin)) {
		return errSaving
	}
	return s.save(savesAll)
}

// BackgroundSave implements BGSAVE.
func (s *saves) BackgroundSave(ctx context.Context, mayWait bool) error {
	if err := s.maySave(ctx); err != nil {
		return err
	}
	for {
		switch s.begin(savesAll) {
		case noSave:
			s.run(savesAll)
			return nil
		case savesAll:
			return errSaving
		}
		if !mayWait {
			return errNoSave
		}
		if s.schedule(savesAll) {
			return server.ErrScheduled
		}
	}
}

// BackgroundRewrite implements BGREWRITEAOF.
func (s *saves) BackgroundRewrite(context.Context) error {
	for {
		switch s.begin(rewrites) {
		case noSave:
			s.run(rewrites)
			return nil
		case rewrites:
			return errRewriting
		}
		if s.schedule(rewrites) {
			return server.ErrScheduled
		}
	}
}

// WriteData implements server.DataWriter.
func (s *saves) WriteData(ctx context.Context, w io.Writer) error {
	g := s.shard.Member()
	if g == nil {
		return errNoGroup
	}
	err := g.WriteData(ctx, w)
	switch {
	case !errors.Is(err, shardgroup.ErrNotRun):
		return err
	case s.shard.Leader() == "":
		return process.ReplyError(resp.ErrClusterDown)
	}
	return process.ReplyError("ERR this node cannot confirm that it has all acknowledged writes, " +
		"try again")
}

// run saves on a goroutine of its own. The caller has begun it.
func (s *saves) run(kind saveKind) {
	s.Background(func() {
		if err := s.save(kind); err != nil {
			s.Log.Error("the background save failed", "error", err)
		}
	})
}

func (s *saves) save(kind saveKind) (err error) {
	began := time.Now()
	var index uint64
	defer func() { s.end(began, index, err) }()
	g := s.shard.Member()
	if g == nil {
		return errNoGroup
	}
	d := s.dump()
	dumps := d != nil && kind == savesAll
	if dumps {
		if err := d.check(); err != nil {
			return fmt.Errorf("ERR %w", err)
		}
	}
	s.UntilTimeout(s.Ctx, func() bool {
		err = s.snapshot(g, kind)
		return !replica.IsUntimely(err)
	})
	if err != nil {
		return fmt.Errorf("ERR the snapshot failed: %w", err)
	}
	index = g.Replica().SnapshotIndex()
	if dumps {
		if !isRestored(g) {
			return errNotRestored
		}
		if err := d.write(s.Ctx, g.Machine()); err != nil {
			return fmt.Errorf("ERR %w", err)
		}
	}
	return nil
}

// spaceCheckInterval is how often a running save checks whether the log waits for space.
const spaceCheckInterval = 200 * time.Millisecond

// snapshot takes a snapshot and waits for it. Raft begins none while its log waits for space, so
// the wait ends then. A disk that is only slow fails no save.
func (s *saves) snapshot(g *shardgroup.Group, kind saveKind) error {
	if g.WaitsForSpace() {
		return errNoLogSpace // without leaving one more goroutine behind
	}
	take := g.TakeSnapshot
	if kind == rewrites {
		take = g.Compact
	}
	done := make(chan error, 1)
	s.Background(func() { done <- take() })
	for {
		select {
		case err := <-done:
			return err
		case <-s.Ctx.Done():
			return replica.ErrClosed
		case <-time.After(spaceCheckInterval):
		}
		if g.WaitsForSpace() {
			return errNoLogSpace
		}
	}
}

// status is what INFO persistence shows.
func (s *saves) status() info.Persistence {
	s.mu.Lock()
	p := info.Persistence{
		Saving: s.running == savesAll, Rewriting: s.running == rewrites,
		RewriteScheduled: s.next == rewrites, LastSave: s.last, LastSaveTook: s.took,
		Saves: s.begun[savesAll], Rewrites: s.begun[rewrites], FailedRewrites: s.failedRewrites,
		LastSaveFailed: s.gaveUp || s.noDump,
	}
	s.mu.Unlock()
	if g := s.shard.Member(); g != nil {
		p.ChangesSince, _ = s.unsaved(g)
		p.LastSaveFailed = p.LastSaveFailed || g.Replica().SnapshotFailed()
		p.LogBytes = int64(g.Replica().LogBytes())
	}
	return p
}

// unsaved returns how many changes the last save lacks, and whether they call for one at once.
func (s *saves) unsaved(g *shardgroup.Group) (changes uint64, urgent bool) {
	switch d := s.dump(); {
	case d == nil:
		return g.ChangesSinceSnapshot(), false
	case isRestored(g):
		return d.lacks(g.Machine())
	}
	return 0, false
}

// saveRetry is how soon a snapshot that failed is tried again, as in Redis.
const saveRetry = 5 * time.Second

// pointsLoop takes a snapshot of this node's data group when a point of save is reached,
// whatever its role is, as Redis does. Other snapshots, by the log's length, count too, unless
// there is a dump.
func (s *saves) pointsLoop() {
	began := time.Now()
	w := saveWatch{last: began}
	for process.Sleep(s.Ctx, replica.UntilAligned(time.Second)) {
		g := s.shard.Member()
		if g == nil || g.Replica().Snapshotting() {
			continue
		}
		now := time.Now()
		if s.dump() != nil {
			w.last = s.lastSince(began)
		} else if w.observe(g, g.Replica().SnapshotIndex(), now) {
			s.noteSnapshot(now, g.Replica().SnapshotIndex())
		}
		if s.failed() && now.Sub(w.tried) < saveRetry {
			continue
		}
		points := s.Config.Load().Storage.SavePoints
		if len(points) == 0 {
			continue
		}
		changes, urgent := s.unsaved(g)
		if (urgent || saveDue(points, now.Sub(w.last), changes)) && s.begin(savesAll) == noSave {
			w.tried = now
			s.run(savesAll)
		}
	}
}

// saveDue reports whether one of the points is reached: so many changes, and more than so
// much time since the last snapshot.
func saveDue(points []config.SavePoint, since time.Duration, changes uint64) bool {
	return slices.ContainsFunc(points, func(p config.SavePoint) bool {
		return since > p.After && changes >= uint64(max(p.Changes, 0)) && changes > 0
	})
}

// saveWatch remembers when the newest snapshot came.
type saveWatch struct {
	group *shardgroup.Group
	index uint64
	last  time.Time // of a snapshot, or since when the group is watched
	tried time.Time
}

// observe reports whether there is a new snapshot.
func (w *saveWatch) observe(g *shardgroup.Group, index uint64, now time.Time) bool {
	if w.group != g {
		w.group, w.index, w.last = g, index, now
		return false
	}
	if index == w.index {
		return false
	}
	w.index, w.last = index, now
	return true
}
