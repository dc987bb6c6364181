package replica

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup/timing"
)

// How snapshots take the place of the log.
//
//  1. When enough entries or bytes come after the newest snapshot, or they would take long to apply
//     again (checkSnapshotDue), the member takes another one (snapshotLoop, TakeSnapshot).
//  2. The state machine freezes its state, which takes constant time, and goes on. The frozen state
//     is written to disk in short turns (snapshotStore).
//  3. When the snapshot is stored the library compacts the log. It keeps a tail for members that
//     lag a little, as long as that is smaller than the snapshot (trailing).
//  4. A member that needs entries from before that tail is sent the leader's snapshot, and needs
//     the log after it next. To store and to load a large one takes minutes, in which the leader
//     takes more snapshots. If it truncated its log after them as usual, that member would need one
//     snapshot after another and never catch up. So the leader keeps what such members need
//     (deliveries).
//  5. The member installs the snapshot unless it has all of it already (install.go).
//  6. At a start the newest whole snapshot is loaded, and the log after it applied. A running
//     member that finds its snapshot damaged takes a new one (snapshotDamaged).
//
// A member can also get another one's state without the leader's help: the source opens its newest
// snapshot (OpenSnapshot), the receiver stores a copy of it among its own (StoreSnapshot), and goes
// on from there when it is opened anew. Its log, vote and term stay.
//
// A witness keeps its log as long as a data member is away, and may exchange most of it for such a
// copy (ExchangeLog): a member that needs the deleted entries is sent the copy. The witness's own
// snapshots hold no data and would hide the copy, as the library sends the newest. So none is taken
// until the log is truncated, nor while a leader's is installed; from then on logStore.suffices
// sees to it.

// Beyond largeSnapshot the limits of entries and bytes grow with the snapshot. Otherwise a large
// member would write one after another for a trickle of writes.
const largeSnapshot = 4 * DefaultSnapshotBytes

// checkSnapshotDue is called after each entry, on the state machine's
// goroutine: it compares what comes after the newest snapshot with the limits.
func (r *Replica) checkSnapshotDue() {
	m, spread := r.machine, r.options.spread()
	index := m.applied.Load()
	entries := index - min(index, r.SnapshotIndex())
	scale := spread * max(1, float64(r.snapshots.size())/largeSnapshot)
	if float64(entries) < float64(r.options.SnapshotEntries)*scale &&
		float64(m.bytes.Load()) < float64(r.options.SnapshotBytes)*scale &&
		float64(m.applyNanos.Load()) < float64(replayLimit)*spread {
		return
	}
	select {
	case r.snapshotDue <- struct{}{}:
	default:
	}
}

// snapshotDamaged is called when a snapshot cannot be read. The state in memory is intact, so it
// asks for a new snapshot, at most once in renewLimit. Without a readable snapshot a leader could
// not bring lagging members up to date.
func (r *Replica) snapshotDamaged(id string, err error) {
	now, last := time.Now().UnixNano(), r.renewed.Load()
	if now-last < int64(renewLimit) && last != 0 || !r.renewed.CompareAndSwap(last, now) {
		return
	}
	r.log.Error("a snapshot cannot be read and will be replaced by a new one",
		"member", r.options.ID, "snapshot", id, "error", err)
	select {
	case r.snapshotDue <- struct{}{}:
	default:
	}
}

// snapshotLoop takes the snapshots that are due, one at a time.
func (r *Replica) snapshotLoop() {
	t := time.NewTimer(0)
	defer t.Stop()
	for {
		select {
		case <-r.snapshotDue:
		case <-r.ctx.Done():
			return
		}
		if err := r.TakeSnapshot(); err == nil {
			r.checkDueAgain()
			continue
		} else if r.ctx.Err() == nil {
			r.log.Warn("snapshot failed", "member", r.options.ID, "error", err)
		}
		t.Reset(snapshotRetry)
		select {
		case <-t.C:
		case <-r.ctx.Done():
			return
		}
	}
}

// checkDueAgain is called after a snapshot. Entries applied while it was written were counted from
// the previous snapshot and may have signalled snapshotDue, so it drops the signal and checks anew.
func (r *Replica) checkDueAgain() {
	select {
	case <-r.snapshotDue:
		if r.machine.maySnapshot() {
			r.checkSnapshotDue()
		}
	default:
	}
}

// TakeSnapshot takes a snapshot now and waits until it is stored. It returns
// nil also when there is nothing to put into one.
func (r *Replica) TakeSnapshot() error {
	if r.ctx.Err() != nil {
		return ErrClosed
	}
	r.taking.Add(1)
	defer r.taking.Add(-1)
	err := r.await(r.ctx, r.raft.Snapshot())
	if errors.Is(err, raft.ErrNothingNewToSnapshot) || hasTextOf(err, errOvertaken) {
		err = nil
	}
	r.unsaved.Store(err != nil)
	return err
}

// IsUntimely reports whether the library has refused a snapshot only for the moment: during a
// transfer of leadership, or a change of the members.
func IsUntimely(err error) bool {
	return errors.Is(err, raft.ErrLeadershipTransferInProgress) ||
		err != nil && strings.Contains(err.Error(), "cannot take snapshot now")
}

// Snapshotting reports whether a snapshot is under way.
func (r *Replica) Snapshotting() bool { return r.taking.Load() > 0 }

// SnapshotFailed reports whether the last snapshot failed.
func (r *Replica) SnapshotFailed() bool { return r.unsaved.Load() }

// Compact is TakeSnapshot, and leaves as little of the log as it can.
func (r *Replica) Compact() error {
	r.compacting.Add(1)
	defer r.compacting.Add(-1)
	return r.TakeSnapshot()
}

// Compacting reports whether Compact is under way.
func (r *Replica) Compacting() bool { return r.compacting.Load() > 0 }

// awaitedFactor bounds the log kept for a member that got a snapshot, in multiples of its size.
// One that is too slow for ever must not fill the leader's disk.
const awaitedFactor = 16

// trailing is how many entries stay in the log after a snapshot, for members that lag:
// Options.TrailingEntries, in no more bytes than the snapshot, which would be cheaper to send. More
// stay for members that were just sent one (awaited). Entries that the feeder has delayed for a
// witness stay in any case.
func (r *Replica) trailing() uint64 {
	var lack, awaited uint64
	if r.started.Load() {
		lack, awaited = r.feeder.lack(r.raft.LastIndex()), r.awaited()
	}
	if r.sized == nil {
		return max(r.options.TrailingEntries, lack)
	}
	bytes := r.snapshots.size()
	if r.Compacting() {
		bytes = 0
	}
	within := func(bytes uint64) uint64 { return max(r.sized.Last(bytes), 1) }
	return max(lack, min(r.options.TrailingEntries, within(bytes)),
		min(awaited, within(awaitedFactor*bytes)))
}

// LogBytes is what the entries in the log take.
func (r *Replica) LogBytes() uint64 {
	if r.sized == nil || r.stores.over.Load() {
		return 0
	}
	return r.sized.Bytes()
}

// SnapshotBytes is the size of the newest snapshot.
func (r *Replica) SnapshotBytes() uint64 { return r.snapshots.size() }

// snapshotStore tracks the newest snapshot, wraps those that it opens (openSnapshot), and reports
// those that cannot be read.
type snapshotStore struct {
	raft.SnapshotStore
	damaged func(id string, err error) // may be nil
	stores  *stores                    // once they are over, reads and writes fail

	// ownReleased is closed when the library is done with the latest snapshot that this member has
	// taken and stored.
	ownReleased atomic.Pointer[<-chan struct{}]

	written timing.Histogram // from Create to Close

	mu     sync.Mutex // guards newest and bytes
	newest position
	bytes  uint64 // of the newest
}

var _ raft.SnapshotStore = (*snapshotStore)(nil)

// newestSnapshot is a store of which the library sees the newest snapshot alone. Otherwise, after a
// passing failure to open that snapshot, the library would start with an older one, and a member
// whose log is empty would have forgotten all that it acknowledged between the two.
type newestSnapshot struct{ raft.SnapshotStore }

// List returns the newest snapshot, if there is one.
func (s newestSnapshot) List() ([]*raft.SnapshotMeta, error) {
	list, err := s.SnapshotStore.List()
	return list[:min(len(list), 1)], err
}

// openSnapshot is an opened snapshot with its metadata, which machine.Restore needs (snapshotOf).
type openSnapshot struct {
	io.ReadCloser
	meta  *raft.SnapshotMeta
	store *snapshotStore
	close func() error
}

// superseded reports whether this member has stored a newer snapshot.
func (o *openSnapshot) superseded() bool { return o.meta.Index < o.store.position().index }

// Close may be called twice: by transport.InstallSnapshot, and by the library.
func (o *openSnapshot) Close() error { return o.close() }

// Read implements io.Reader, and reports errors to the store.
func (o *openSnapshot) Read(b []byte) (int, error) {
	if o.store.stores.over.Load() {
		return 0, ErrClosed
	}
	n, err := o.ReadCloser.Read(b)
	if err != nil && err != io.EOF {
		o.store.tell(o.meta.ID, err)
	}
	return n, err
}

func (s *snapshotStore) tell(id string, err error) {
	if s.damaged != nil {
		s.damaged(id, err)
	}
}

// snapshotOf finds the snapshot behind the library's wrappers.
func snapshotOf(rc io.ReadCloser) (*raft.SnapshotMeta, bool) {
	for {
		switch r := rc.(type) {
		case *openSnapshot:
			return r.meta, true
		case raft.ReadCloserWrapper:
			rc = r.WrappedReadCloser()
		default:
			return nil, false
		}
	}
}

// List reports the newest snapshot as damaged if the store does not list it. That happens when its
// files are missing or too short, or its description cannot be read; no Open fails then.
func (s *snapshotStore) List() ([]*raft.SnapshotMeta, error) {
	newest := s.position() // first: another snapshot may be completed meanwhile
	list, err := s.SnapshotStore.List()
	if newest.index > 0 && (len(list) == 0 || list[0].Index < newest.index) {
		s.tell(fmt.Sprintf("%d-%d", newest.term, newest.index),
			cmp.Or(err, persistence.ErrNoSnapshot))
	}
	return list, err
}

// Open opens a snapshot for reading.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, rc, err := s.SnapshotStore.Open(id)
	if err != nil {
		s.tell(id, err)
		return nil, nil, err
	}
	return meta, &openSnapshot{rc, meta, s, sync.OnceValue(rc.Close)}, nil
}

// Create begins a snapshot.
func (s *snapshotStore) Create(
	version raft.SnapshotVersion, index, term uint64, c raft.Configuration, configIndex uint64,
	t raft.Transport,
) (raft.SnapshotSink, error) {
	sink, err := s.SnapshotStore.Create(version, index, term, c, configIndex, t)
	if err != nil {
		return nil, err
	}
	return &snapshotSink{
		SnapshotSink: sink, store: s, at: position{index, term}, began: time.Now(),
	}, nil
}

// note takes a complete snapshot into account, and reports whether there is no newer one.
func (s *snapshotStore) note(p position, bytes uint64) (newest bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p.index > s.newest.index {
		s.newest, s.bytes = p, bytes
	}
	return p.index == s.newest.index
}

// size is how large the newest snapshot is.
func (s *snapshotStore) size() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.bytes
}

// position is where the newest snapshot ends.
func (s *snapshotStore) position() position {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.newest
}

// snapshotSink is a snapshot being written.
type snapshotSink struct {
	raft.SnapshotSink
	store *snapshotStore
	at    position
	began time.Time
	bytes uint64 // written

	released <-chan struct{} // machineSnapshot.released; nil if a leader has sent the snapshot
}

// Write writes a part of the snapshot.
func (s *snapshotSink) Write(b []byte) (int, error) {
	if s.store.stores.over.Load() {
		return 0, ErrClosed
	}
	n, err := s.SnapshotSink.Write(b)
	s.bytes += uint64(n)
	return n, err
}

// Yield lets the store's sink take turns, if it can.
func (s *snapshotSink) Yield() {
	if y, ok := s.SnapshotSink.(persistence.YieldingSink); ok {
		y.Yield()
	}
}

var _ persistence.SizedSink = (*snapshotSink)(nil)

// Expect tells the store's sink the size, if that has a use for it.
func (s *snapshotSink) Expect(bytes int64) {
	if sized, ok := s.SnapshotSink.(persistence.SizedSink); ok {
		sized.Expect(bytes)
	}
}

// Close completes the snapshot. It returns errOvertaken if the leader has sent a newer one
// meanwhile, so that the library disregards this one. Otherwise the library would take the snapshot
// that was completed last for the newest. As a leader it would then not find the entry before its
// log, and send snapshots without end to a member that needs the log's first entry.
//
// The library records a snapshot only after Close. If our own was stored just before a leader's, it
// could still be recorded last. So Close of a leader's snapshot waits until ours is released. That
// blocks the library's main loop, which our snapshot no longer needs once it is stored.
func (s *snapshotSink) Close() error {
	if err := s.SnapshotSink.Close(); err != nil {
		return err
	}
	if !s.began.IsZero() { // the library may close a sink twice
		s.store.written.Since(s.began)
		s.began = time.Time{}
	}
	own := s.released != nil
	if own {
		s.store.ownReleased.Store(new(s.released)) // before note, so that a later Close finds it
	}
	if !s.store.note(s.at, s.bytes) {
		return errOvertaken
	}
	if released := s.store.ownReleased.Load(); released != nil && !own {
		<-*released
	}
	return nil
}

var errOvertaken = errors.New("a newer snapshot has come meanwhile")

// hasTextOf reports whether err ends with the text of ours. The library passes on only the text of
// an error, so errors.Is does not work.
func hasTextOf(err, ours error) bool {
	return err != nil && strings.HasSuffix(err.Error(), ours.Error())
}

// deliveryLimit is how long a leader keeps its log for a member of which it hears nothing.
const deliveryLimit = 10 * time.Second

// deliveries are the snapshots that this member sends to others.
type deliveries struct {
	mu sync.Mutex // guards to
	to map[string]delivery
}

// delivery is the latest snapshot that a member was sent.
type delivery struct {
	index uint64    // of its last entry
	ended time.Time // zero: it is under way
	taken bool      // the member has it
	full  bool      // the member's disk had no free space for it
}

func (d *deliveries) begin(peer string, index uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.to == nil {
		d.to = make(map[string]delivery)
	}
	d.to[peer] = delivery{index: index}
}

func (d *deliveries) end(peer string, taken bool, err error) {
	full := persistence.IsDiskFull(persistence.RewrapDiskFull(err))
	d.mu.Lock()
	defer d.mu.Unlock()
	d.to[peer] = delivery{d.to[peer].index, time.Now(), taken, full}
}

// time returns the value of Peer.Delivery.
func (d *deliveries) time(peer string) time.Time {
	switch sent, ok := d.latest(peer); {
	case ok && sent.ended.IsZero():
		return time.Now()
	case sent.taken:
		return sent.ended
	}
	return time.Time{}
}

// noSpace returns the value of Peer.NoSpace.
func (d *deliveries) noSpace(peer string, matched uint64) bool {
	sent, _ := d.latest(peer)
	return sent.full && matched < sent.index
}

// latest returns what a peer was sent last, if anything was.
func (d *deliveries) latest(peer string) (sent delivery, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	sent, ok = d.to[peer]
	return sent, ok
}

// NeedsSnapshot reports whether this leader has had to send a member its newest snapshot since a
// time: the member lacks what the log does not have any more.
func (r *Replica) NeedsSnapshot(id string, since time.Time) bool {
	sent, ok := r.transport.deliveries.latest(id)
	return ok && sent.ended.After(since)
}

// awaited is how many entries at the end of this leader's log are needed by members that were sent
// a snapshot, and are busy with it or have answered lately. The entry before the first that such a
// member lacks counts too: AppendEntries names it.
func (r *Replica) awaited() (entries uint64) {
	last := r.raft.LastIndex()
	for _, p := range r.Progress() {
		sent, ok := r.transport.deliveries.latest(p.ID)
		if !ok || !sent.ended.IsZero() && time.Since(sent.ended) > deliveryLimit &&
			time.Since(p.LastContact) > deliveryLimit {
			continue
		}
		entries = max(entries, last+1-min(last, max(sent.index, p.Matched)))
	}
	return entries
}

// errNoSnapshot is returned when a member has no snapshot that goes far enough.
var errNoSnapshot = errors.New("replica: no snapshot goes that far")

// OpenSnapshot opens the newest snapshot, which has to hold the entry at index; one is taken if
// there is none. about describes it to StoreSnapshot.
func (r *Replica) OpenSnapshot(index uint64) (about []byte, file io.ReadCloser, err error) {
	if r.SnapshotIndex() < index {
		if err := r.TakeSnapshot(); err != nil {
			return nil, nil, err
		}
	}
	list, err := r.snapshots.List()
	if err != nil {
		return nil, nil, err
	}
	if len(list) == 0 || list[0].Index < index {
		return nil, nil, errNoSnapshot
	}
	meta, file, err := r.snapshots.Open(list[0].ID)
	if err != nil {
		return nil, nil, err
	}
	about, err = json.Marshal(meta)
	return about, file, err
}

// StoreSnapshot stores a copy of another member's snapshot. It counts from the next start on.
func (r *Replica) StoreSnapshot(about []byte, file io.Reader) error {
	return r.storeSnapshot(about, file, false)
}

// storeSnapshot is StoreSnapshot. With yields it writes in short turns, so as not to delay
// requests.
func (r *Replica) storeSnapshot(about []byte, file io.Reader, yields bool) error {
	m, err := decodeAbout(about)
	if err != nil {
		return err
	}
	return storeCopy(r.snapshots.SnapshotStore, m, file, yields)
}

func decodeAbout(about []byte) (m raft.SnapshotMeta, err error) {
	if err := json.Unmarshal(about, &m); err != nil {
		return m, fmt.Errorf("description of a snapshot: %w", err)
	}
	return m, nil
}

// storeCopy stores a file as the snapshot that m describes. A file of another size is not stored.
func storeCopy(to raft.SnapshotStore, m raft.SnapshotMeta, file io.Reader, yields bool) error {
	_, transport := raft.NewInmemTransport("") // only encodes addresses
	sink, err := to.Create(
		m.Version, m.Index, m.Term, m.Configuration, m.ConfigurationIndex, transport)
	if err != nil {
		return err
	}
	if y, ok := sink.(persistence.YieldingSink); ok && yields {
		y.Yield()
	}
	n, err := io.Copy(sink, file)
	if err == nil && n != m.Size {
		err = fmt.Errorf("%d bytes of a snapshot of %d", n, m.Size)
	}
	if err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// errHidden is returned when the copy is not the newest snapshot.
var errHidden = errors.New("replica: there is a newer snapshot")

// LogAfter returns how many entries the log has after an index, and about how many bytes they take.
func (r *Replica) LogAfter(index uint64) (entries, bytes uint64) {
	first, err := r.entries.FirstIndex()
	last := r.raft.LastIndex()
	if err != nil || first == 0 || last <= max(index, first) {
		return 0, 0
	}
	entries = last - max(index, first-1)
	return entries, uint64(float64(r.LogBytes()) * float64(entries) / float64(last-first+1))
}

// ExchangeLog stores a copy of a data member's snapshot, and truncates the log up to its end. open
// gets it from that member's OpenSnapshot, which may take as long as a snapshot does: this member
// takes none meanwhile, since it would be newer than the copy and hide it.
func (r *Replica) ExchangeLog(
	ctx context.Context, open func(index uint64) (about []byte, file io.Reader, err error),
) error {
	r.guarded.exchanging.Store(true)
	// It stays set at Shutdown, since the truncation may go on.
	defer func() { r.guarded.exchanging.Store(r.ctx.Err() != nil) }()
	if err := r.TakeSnapshot(); err != nil { // takes none, but waits for one that is under way
		return err
	}
	about, file, err := open(max(r.AppliedIndex(), r.SnapshotIndex()+1))
	if err != nil {
		return err
	}
	m, err := decodeAbout(about)
	if err != nil {
		return err
	}
	if m.Index <= r.SnapshotIndex() {
		return errHidden
	}
	if !r.poll(ctx, r.options.election(), func() bool { return r.raft.AppliedIndex() >= m.Index }) {
		return fmt.Errorf("this member has not applied entry %d yet: %w", m.Index, ErrNotCaughtUp)
	}
	if err := r.storeSnapshot(about, file, true); err != nil {
		return err
	}
	list, err := r.snapshots.List()
	if err != nil {
		return err
	}
	if len(list) == 0 || list[0].Index != m.Index {
		return errHidden
	}
	r.snapshots.note(position{m.Index, m.Term}, uint64(m.Size))
	return r.truncateLog(m.Index)
}

// truncateLog calls logStore.truncate, but does not wait beyond Shutdown. On a full disk the
// truncation ends only when the store is closed, and the owner does that after ExchangeLog has
// returned.
func (r *Replica) truncateLog(index uint64) error {
	result := make(chan error, 1)
	r.spawn(func() { result <- r.guarded.truncate(index) })
	select {
	case err := <-result:
		return err
	case <-r.ctx.Done():
		return ErrClosed
	}
}

// truncate deletes the entries before index, at which a snapshot ends. The entry at index stays, as
// PrevLogEntry of the next AppendEntries.
func (l *logStore) truncate(index uint64) error {
	first, err := l.FirstIndex()
	if err != nil || first == 0 || first >= index {
		return err
	}
	l.flusher.awaitSync()
	return l.stores.check("truncate log", l.inner.DeleteRange(first, index-1))
}
