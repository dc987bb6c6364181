package shardgroup

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What a group does about full disks. A write to the log blocks while there is no space, and with
// it the member (see persistence). Clients must not be able to bring a majority to that point. So a
// leader refuses their writes while its own disk, or those of too many voters, have nothing left
// but the reserve, and lets everything else go on: reads, expiry, elections, membership. A leader
// whose disk is full for a while transfers leadership to a member whose disk is not, if the others
// can elect that one by themselves. Witnesses are moved by the metadata leader, which goes by
// slotmap.Node.DiskFull. Once any member is full, silent ones count as full too.
//
// Without writes no snapshot is ever due, so a disk that the group's own files have filled would
// stay full. Therefore each member also frees space by these rules (compactor):
//
//   - There may soon be no space for another snapshot, and the log has grown: it takes one. So does
//     a witness when a member for which it kept the log has caught up, or when none needs the
//     snapshot of keys that it holds, which it then removes.
//   - That snapshot would need the reserve: it removes the older of its two first, rather than
//     afterwards, unless the new one might still not fit, or the disk would be full in the end.
//     A data member does the same for a snapshot that its leader sends.
//   - Space gets short while it writes a snapshot: that keeps its space (persistence.SizedSink).
//   - The disk is full, and the older of its two snapshots is twice as large as a new one would be:
//     it removes the older one, which works even if the reserve is gone. That is safe, since only
//     the newest snapshot is loaded or sent, unless a start finds it damaged. It waits until a new
//     one would fit, because the node's logs would use up any space that it freed earlier.
//   - The disk is full, and half of the keys' bytes have expired or moved away: it replaces all
//     snapshots that it keeps.
//   - A snapshot has failed, as it does without free space: it tries again after compactRetry. If
//     raft has only refused it for the moment, that is too long: the log would take its space.

const (
	// fullReport is how often a member whose disk is full tells its leader.
	fullReport = time.Second
	// fullMemory is how long a leader believes a report.
	fullMemory = 3 * fullReport
	// fullMethod is the method that takes reports.
	fullMethod = "full"
	// idleDiskCheck is how often a member checks its disk while its log does not grow. The system
	// call wakes a thread that then spins for a while, too costly for every second on an idle node.
	idleDiskCheck = 8 * time.Second
	// compactBytes is how much a log must have grown before it is compacted for space.
	compactBytes = 2 << 20
	// compactRetry is when a snapshot that failed is tried again.
	compactRetry = 10 * time.Second
	// untimelyRetry takes its place if the snapshot was only refused: see replica.IsUntimely.
	untimelyRetry = fullReport / 4
)

// diskSpace is what a member knows and does about full disks.
type diskSpace struct {
	*base
	free    func() int64 // see Deps.FreeSpace
	store   *persistence.GroupStore
	witness *witness // nil on a data member

	full  fullMembers
	check diskCheck
}

// WaitsForSpace reports whether a write of this member is stalled on a full disk.
func (g *Group) WaitsForSpace() bool { return g.space.waits() }

// DiskIsFull reports whether this node's disk is full. While the log does not grow, false is
// cached for idleDiskCheck.
func (g *Group) DiskIsFull() bool { return g.space.isFull() }

// fullMembers is what a leader knows of other members' disks.
type fullMembers struct {
	mu   sync.Mutex // guards told
	told map[string]time.Time
}

// note remembers a report.
func (f *fullMembers) note(serverID string, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.told == nil {
		f.told = make(map[string]time.Time)
	}
	f.told[serverID] = now
}

// now returns the members that have reported a full disk within fullMemory, nil if none has.
func (f *fullMembers) now(at time.Time) map[string]bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	var full map[string]bool
	for id, told := range f.told {
		if at.Sub(told) > fullMemory {
			delete(f.told, id)
			continue
		}
		if full == nil {
			full = make(map[string]bool)
		}
		full[id] = true
	}
	return full
}

func (d *diskSpace) waits() bool { return d.replica.Stalled() && d.ownFull(0) }

// ownFull reports whether this node's disk would be full after bytes more.
func (d *diskSpace) ownFull(bytes int) bool { return d.free() < int64(bytes) }

// diskCheck caches the result of isFull.
type diskCheck struct {
	mu   sync.Mutex // guards the rest
	at   time.Time
	last uint64 // index of the log's last entry then
	full bool
}

// expire makes the next isFull look at the disk.
func (l *diskCheck) expire() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.at = time.Time{}
}

func (d *diskSpace) isFull() bool {
	l := &d.check
	l.mu.Lock()
	defer l.mu.Unlock()
	if last := d.replica.LastIndex(); l.full || last != l.last || time.Since(l.at) > idleDiskCheck {
		l.full, l.last, l.at = d.ownFull(0), last, time.Now()
	}
	return l.full
}

// lacksSpace reports whether writes have to be refused.
func (d *diskSpace) lacksSpace(bytes int) bool {
	if d.ownFull(bytes) {
		d.check.expire() // writes that are refused do not make the log grow
		return true
	}
	full := d.full.now(time.Now())
	if full == nil {
		return false
	}
	c := d.replica.Configuration()
	return lacksMajority(c, d.unableToStore(c, full))
}

// unableToStore tells which of the other servers are full or silent. The space on a silent one is
// of no use: writes would go on until a full one has used up its reserve, and then reads end too.
// That can take less than a node time-out, so a server counts as silent once requests to it fail.
func (d *diskSpace) unableToStore(c replica.Configuration, full map[string]bool) map[string]bool {
	peers, unable := d.peersNow(), make(map[string]bool, len(c.Servers))
	for _, s := range c.Servers {
		p := peers[s.ID]
		unable[s.ID] = s.ID != d.opt.ServerID && (full[s.ID] || !p.Alive || p.Unreachable)
	}
	return unable
}

// lacksMajority reports whether the voters that are not in unable are no majority.
func lacksMajority(c replica.Configuration, unable map[string]bool) bool {
	voters, free := 0, 0
	for _, s := range c.Servers {
		if s.Voter {
			voters++
			if !unable[s.ID] {
				free++
			}
		}
	}
	return free <= voters/2
}

// logGrowth lets the applier wake watchDisk and compactForSpace. Their timers are not enough: a
// fast group fills a small disk, or the reserve of any disk, within a second.
type logGrowth struct {
	bytes     int           // applied since the last signal of grown
	grown     chan struct{} // signals that the log has grown by compactBytes; capacity 1
	deletable chan struct{} // signals that more of the log may be deleted; capacity 1
}

func newLogGrowth() logGrowth {
	return logGrowth{grown: make(chan struct{}, 1), deletable: make(chan struct{}, 1)}
}

// add counts an entry that was applied, and reports whether it has signalled grown.
func (l *logGrowth) add(bytes int) bool {
	if l.bytes += bytes; l.bytes < compactBytes {
		return false
	}
	l.bytes = 0
	trySignal(l.grown)
	return true
}

func trySignal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func (d *diskSpace) growth() *logGrowth {
	if d.witness != nil {
		return &d.witness.growth
	}
	return &d.member.growth
}

// watchDisk reports to the leader, at least every fullReport, while this member's disk is full.
func (d *diskSpace) watchDisk() {
	t := time.NewTimer(fullReport)
	defer t.Stop()
	for {
		select {
		case <-t.C:
			t.Reset(replica.UntilAligned(fullReport))
		case <-d.growth().grown:
		case <-d.stop:
			return
		}
		full := d.isFull()
		if leader, _ := d.replica.Leader(); full && leader != "" && leader != d.opt.ServerID {
			ctx, cancel := context.WithTimeout(context.Background(), fullReport)
			_, err := d.call(ctx, leader, fullMethod, []byte(d.opt.ServerID))
			cancel()
			if err != nil {
				d.log.Debug("the leader cannot be told that the disk is full", "leader", leader,
					"error", err)
			}
		}
	}
}

// compactForSpace runs a compactor, every fullReport and when more of the log may be deleted.
func (d *diskSpace) compactForSpace() {
	t := time.NewTimer(fullReport)
	defer t.Stop()
	c := compactor{space: d, peakKeyBytes: d.replica.SnapshotBytes()}
	for {
		select {
		case <-t.C:
			t.Reset(replica.UntilAligned(fullReport))
		case <-d.growth().deletable:
		case <-d.stop:
			return
		}
		c.compactIfDue()
	}
}

// compactor takes and removes snapshots to free space on a member's disk.
type compactor struct {
	space        *diskSpace
	logBytesLeft uint64    // the log's smallest size since the last compaction
	peakKeyBytes uint64    // the keys' largest size since all snapshots were replaced
	compactedTo  uint64    // deletableIndex at the start of the last compaction
	retryAt      time.Time // the end of the pause after a failure
}

// compactIfDue applies the rules at the head of this file.
func (c *compactor) compactIfDue() {
	d := c.space
	log, snapshot, keys := d.replica.LogBytes(), d.replica.SnapshotBytes(), c.keyBytes()
	c.logBytesLeft, c.peakKeyBytes = min(c.logBytesLeft, log), max(c.peakKeyBytes, keys)
	if time.Now().Before(c.retryAt) {
		return
	}
	stored := log + snapshot // the next snapshot takes no more than that
	upTo := d.deletableIndex()
	deletable := d.deletableBytes(c.compactedTo, upTo)
	keysShrank := worthReplacing(min(c.peakKeyBytes, stored), keys)
	canShrink := worthCompacting(max(log-c.logBytesLeft, deletable), snapshot) ||
		d.witness != nil && deletable >= compactBytes
	full := d.isFull()
	if full {
		c.removeOlderSnapshot(keys)
	}
	switch {
	case keysShrank && full:
		if c.compact(persistence.DefaultRetainSnapshots, upTo) {
			c.peakKeyBytes = keys
		}
	case canShrink && d.ownFull(int(stored)):
		if d.member != nil && !d.waits() {
			d.makeSpace(d.member.estimateSnapshot(keys), deletable)
		}
		if c.compact(1, upTo) && d.witness != nil {
			c.removeOlderSnapshot(keys)
		}
	}
}

// removeOlderSnapshot removes the older snapshot if it is twice as large as the next will be.
func (c *compactor) removeOlderSnapshot(keyBytes uint64) {
	d, nextBytes := c.space, keyBytes
	if d.witness != nil { // it has no keys to measure
		nextBytes = d.replica.SnapshotBytes()
	}
	if d.removeOlderIf(func(older uint64) bool { return worthReplacing(older, nextBytes) }) != nil {
		c.retryAt = time.Now().Add(compactRetry)
	}
}

// makeSpace removes a data member's older snapshot if the next does not fit beside it, but in its
// place, and the disk will have free space once logBytes of the log are deleted too. Those do not
// help the snapshot to fit: the log is deleted only afterwards. For a leader's snapshot it runs
// beside compactForSpace, and perhaps before d.replica is set.
func (d *diskSpace) makeSpace(nextBytes, logBytes uint64) {
	if !d.ownFull(int(nextBytes)) {
		return
	}
	_ = d.removeOlderIf(func(older uint64) bool { // the snapshot is tried in any case
		growth, free := int64(nextBytes)-int64(older), d.free()
		fits := growth <= max(free, 0)+persistence.MinReserveBytes
		return fits && growth <= free+int64(logBytes)
	})
}

// makeSpaceToCompact is makeSpace when a compaction begins to write. It may have waited for another
// snapshot, which has used up the space that compactIfDue saw.
func (d *diskSpace) makeSpaceToCompact(snapshotBytes uint64) {
	if !d.waits() {
		d.makeSpace(snapshotBytes, 0)
	}
}

// removeOlderIf removes the older snapshot, if there is one and its size is worth it. It logs the
// error that it returns.
func (d *diskSpace) removeOlderIf(worth func(bytes uint64) bool) error {
	list, err := d.store.Snapshots.List()
	if len(list) > 1 && worth(uint64(list[1].Size)) {
		err = d.store.KeepNewestSnapshot()
	}
	if err != nil {
		d.log.Warn("the disk is short of space and the older snapshot cannot be removed",
			"error", err)
	}
	return err
}

// compact takes a number of snapshots, and reports whether all succeeded. upTo is deletableIndex
// from before the first one, so entries that come meanwhile count towards the next compaction.
func (c *compactor) compact(snapshots int, upTo uint64) bool {
	for range snapshots {
		switch err := c.space.replica.Compact(); {
		case replica.IsUntimely(err):
			c.retryAt = time.Now().Add(untimelyRetry)
			return false
		case err != nil:
			c.retryAt = time.Now().Add(compactRetry)
			c.space.log.Warn("the disk is short of space and the log cannot be made short", "error", err)
			return false
		}
	}
	c.logBytesLeft, c.compactedTo = c.space.replica.LogBytes(), upTo
	return true
}

// keyBytes returns the size of the keys. On a witness, or while a snapshot is being loaded, it
// returns their peak: no keys have shrunk there.
func (c *compactor) keyBytes() uint64 {
	m := c.space.Machine()
	if m == nil || m.Applied() == 0 {
		return c.peakKeyBytes
	}
	return keyBytesOf(m)
}

func keyBytesOf(m *fsm.Machine) uint64 { return uint64(max(m.Bytes()-fsm.StartupBytes, 0)) }

// estimateSnapshot returns the size of a snapshot of keyBytes, in proportion to the last one: short
// keys take several times as much in memory as on the disk. If the last one was too small to tell,
// the keys are taken to need no more than the log and the snapshot that hold them now.
func (m *member) estimateSnapshot(keyBytes uint64) uint64 {
	r, before := m.replica.Load(), m.savedKeyBytes.Load()
	switch {
	case r == nil:
		return keyBytes
	case before < compactBytes:
		return min(keyBytes, r.LogBytes()+r.SnapshotBytes())
	}
	return uint64(float64(keyBytes) * float64(r.SnapshotBytes()) / float64(before))
}

// deletableIndex returns the index up to which a snapshot would let the log be deleted.
func (d *diskSpace) deletableIndex() uint64 {
	if d.witness != nil {
		return d.witness.safe.Load()
	}
	return d.replica.AppliedIndex()
}

// deletableBytes estimates the size of the entries in (from, to]. On a witness it adds the newest
// snapshot if that ends before to: no data member needs its keys, so a marker may replace it.
func (d *diskSpace) deletableBytes(from, to uint64) uint64 {
	_, afterFrom := d.replica.LogAfter(from)
	_, afterTo := d.replica.LogAfter(to)
	bytes := afterFrom - min(afterFrom, afterTo)
	if d.witness != nil && d.replica.SnapshotIndex() < to {
		bytes += d.replica.SnapshotBytes()
	}
	return bytes
}

// worthCompacting reports whether a log has grown by so much that a snapshot, which takes about as
// much as the last one, frees at least half as much as it writes.
func worthCompacting(grown, snapshot uint64) bool {
	return grown >= max(snapshot/2, compactBytes)
}

// worthReplacing reports whether the keys take half of what they took before, or less.
func worthReplacing(before, keys uint64) bool { return before >= keys+max(keys, compactBytes) }

// serveFull records a member's report that its disk is full.
func (d *diskSpace) serveFull(_ context.Context, from bus.Identity, body []byte) ([]byte, error) {
	id := string(body)
	if slotmap.DataID(id) != from.ServerID() {
		return nil, fmt.Errorf("%s reports for %q", from.ServerID(), id)
	}
	if _, ok := d.replica.Configuration().Find(id); ok {
		d.full.note(id, time.Now())
	}
	return nil, nil
}

// transferIfFull transfers leadership to a member whose disk has free space. It first waits until
// this leader's disk has been full for fullMemory: by then every other member with a full disk has
// reported it.
func (r *leaderTerm) transferIfFull(ctx context.Context, data []string) {
	g, now := r.g, time.Now()
	if !g.DiskIsFull() {
		r.fullSince = time.Time{}
		return
	}
	if r.fullSince.IsZero() {
		r.fullSince = now
	}
	if now.Sub(r.fullSince) < fullMemory || !r.transferring.start() {
		return
	}
	r.fullSince = now // wait as long again before the next attempt
	r.wg.Go(func() {
		defer r.transferring.finish()
		if err := g.transfers.transfer(ctx, causeFull, data); errors.Is(err, errNoSuccessor) {
			r.noSuccessor.Do(func() { g.log.Warn("the disk is full: no other member can take over") })
		}
	})
}

// mayWinWithSpace reports whether another member has free space, and so has a majority without
// this one, whose disk may have none for a vote. Otherwise the group would have no leader after a
// transfer, and serve no reads.
func (d *diskSpace) mayWinWithSpace(id string) bool {
	c := d.replica.Configuration()
	unable := d.unableToStore(c, d.full.now(time.Now()))
	unable[d.opt.ServerID] = true
	return !unable[id] && !lacksMajority(c, unable)
}

// serveFreeSpace answers freeSpaceMethod.
func (d *diskSpace) serveFreeSpace(context.Context, bus.Identity, []byte) ([]byte, error) {
	return binary.BigEndian.AppendUint64(nil, uint64(d.free())), nil
}
