package shardgroup

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// witnessMagic begins a witness's own snapshot: a marker without any data, which no
// data member's snapshot store accepts.
const witnessMagic = "REDOUBT-WITNESS1"

// markerBytes is the size of such a snapshot.
const markerBytes = uint64(len(witnessMagic) + 8)

// HasKeys reports whether the snapshot and the log of a closed member make a group's whole state.
// They do unless the store is empty, or begins with a witness's marker.
func HasKeys(store *persistence.GroupStore) (bool, error) {
	snapshots, err := store.Snapshots.List()
	if err != nil || len(snapshots) > 0 {
		return err == nil && uint64(snapshots[0].Size) != markerBytes, err
	}
	last, err := store.Log.LastIndex()
	return last > 0, err
}

// witness is the state machine of a member that votes and keeps the log but holds no keys. All it
// reads from entries is how far back it must keep its log.
//
// A witness and one data member may be all that is left of a group, so a witness must at any time
// be able to bring every voting data member up to date:
//
//   - The leader's ticks carry the safe index, up to which all of them have the log on disk
//     (safe.go). What lies after it stays in the witness's log (retain).
//   - A witness that was away, or is new, may get a whole snapshot of data from the leader, in
//     place of entries that the leader's log does not have any more. It stays on disk as it came,
//     and a data member that needs it gets it. If none does, a witness that is short of space is
//     sent a marker instead (markerForWitness).
//   - The witness's own snapshot is a marker without data; all it is good for is that the log can
//     be truncated. Raft sends the newest snapshot there is, so a marker would hide a whole one.
//     The witness takes one only when the log by itself is enough for every data member (replica's
//     logStore.suffices).
//   - A witness that leads sends no snapshot to the witness that replaces it: a marker is of no use
//     without the log before it.
type witness struct {
	fail    func(error)
	newest  slotmap.Level // the highest level that this node knows
	halted  error         // why an entry could not be decoded; only the applier uses it
	applied atomic.Uint64
	safe    atomic.Uint64 // every data member has the log on disk up to here
	changed atomic.Uint64 // see Group.LastChange
	growth  logGrowth
}

var (
	_ replica.StateMachine = (*witness)(nil)
	_ replica.Halter       = (*witness)(nil)
)

// Apply notes the safe index that ticks carry.
func (w *witness) Apply(index, term uint64, data []byte) {
	h, err := decodeHeader(data, w.newest)
	if err != nil {
		w.halt(fmt.Errorf("entry %d of term %d cannot be decoded: %w", index, term, err))
		return
	}
	if h.Kind == fsm.KindTick {
		tick, err := fsm.DecodeTick(data)
		if err != nil {
			w.halt(fmt.Errorf("tick %d of term %d cannot be decoded: %w", index, term, err))
			return
		}
		w.advance(tick.SafeIndex)
	} else {
		w.changed.Store(index)
	}
	w.applied.Store(index)
	w.growth.add(len(data))
}

// halt stops the witness at an entry that it cannot decode, and whose safe index it cannot know.
func (w *witness) halt(err error) {
	w.halted = err
	w.fail(err)
}

// Halted makes the replica give this member no entry after the one it halted at.
func (w *witness) Halted() error { return w.halted }

func (w *witness) advance(safe uint64) {
	if safe > w.safe.Load() {
		w.safe.Store(safe)
		trySignal(w.growth.deletable)
	}
}

// retain is the first index that must stay in the witness's log.
func (w *witness) retain() uint64 { return w.safe.Load() + 1 }

// Snapshot writes the marker.
func (w *witness) Snapshot() (replica.Snapshot, error) {
	return witnessSnapshot{safe: w.safe.Load()}, nil
}

// Restore reads the marker, or skips over the data of a whole snapshot that a leader
// sent: that one stays on disk, unloaded, ready for a data member that needs it.
func (w *witness) Restore(r io.Reader) error {
	br := bufio.NewReader(r)
	head, err := br.Peek(len(witnessMagic))
	if err != nil {
		return fmt.Errorf("reading the snapshot's head: %w", err)
	}
	if string(head) != witnessMagic {
		_, err := io.Copy(io.Discard, br)
		return err
	}
	var body [markerBytes]byte
	if _, err := io.ReadFull(br, body[:]); err != nil {
		return fmt.Errorf("reading the witness marker: %w", err)
	}
	w.advance(binary.BigEndian.Uint64(body[len(witnessMagic):]))
	return nil
}

// witnessSnapshot is the marker: the magic and the safe index.
type witnessSnapshot struct{ safe uint64 }

func (s witnessSnapshot) Write(w io.Writer) error {
	_, err := w.Write(s.encode())
	return err
}

func (s witnessSnapshot) encode() []byte {
	return binary.BigEndian.AppendUint64([]byte(witnessMagic), s.safe)
}

func (witnessSnapshot) Release() {}

// CheckDataSnapshot is the test that a data member's snapshot store makes before it
// accepts a file: whole, undamaged, and not a witness's marker.
func CheckDataSnapshot(r io.Reader) error {
	return fsm.CheckSnapshot(r) // it rejects a marker
}

// CheckWitnessSnapshot accepts a witness's marker and whole snapshots of data.
func CheckWitnessSnapshot(r io.Reader) error {
	br := bufio.NewReader(r)
	head, err := br.Peek(len(witnessMagic))
	if err != nil {
		return fmt.Errorf("reading the snapshot's head: %w", err)
	}
	if string(head) == witnessMagic {
		return nil
	}
	return CheckDataSnapshot(br)
}

// A snapshot of keys may take the space that the witness's log needs. The witness would then never
// get the tick that lets it remove them. So a leader sends a marker in place of a large snapshot if
// both of these hold, and the keys in every other case:
//
//   - The witness says that it lacks free space for two copies. It would not keep the keys
//     (space.go). With more space it gets them, since a recovery can use them if all data members
//     are lost.
//   - Every data member has on its disk all that the snapshot covers. Either the safe index says
//     so, or each has acknowledged that much in this term and confirms it now, as in safe.go.
//
// That is safe because those entries are committed, so no member gives them up again. A data member
// can only lack later ones, and these the witness keeps: the marker does not raise its safe index.
// A member that is added afterwards gets no vote until it has as much on disk (hasSafe).
//
// The leader never waits for a member to catch up or for a tick, and never holds the keys back. The
// tick may need this very witness, the member may be dead, and a leader that is short of space
// truncates its log meanwhile, so that the snapshot is out of date when it is sent.

const (
	// freeSpaceMethod asks a member for Deps.FreeSpace. The answer has eight bytes.
	freeSpaceMethod = "room"
	// confirmTimeout is how long data members have to confirm that a snapshot's entries are on disk.
	confirmTimeout = 100 * time.Millisecond
)

// markerForWitness is a replica.MarkerChoice by the rules above.
func (t *truncation) markerForWitness(
	ctx context.Context, id string, index uint64, size int64,
) (marker []byte, ok bool) {
	if size < compactBytes || t.member.replica.Load() == nil { // nil: Open has not returned
		return nil, false
	}
	free, err := t.askFreeSpace(ctx, id)
	if err != nil || free >= 2*size || !t.othersHave(ctx, index) {
		return nil, false
	}
	return witnessSnapshot{}.encode(), true
}

// othersHave reports whether the other data members are known to have the log on disk up to index.
func (t *truncation) othersHave(ctx context.Context, index uint64) bool {
	if t.Machine().SafeIndex() >= index {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	others, acknowledged := t.acknowledgedByAll()
	mayLack := func(id string) bool { return t.askDurable(ctx, id) < index }
	return acknowledged >= index && !t.removesDataVoter() && !slices.ContainsFunc(others, mayLack)
}

// removesDataVoter reports whether the removal of a voting data member may be uncommitted. The next
// leader may undo it, and a marker, unlike a tick, reaches the witness before that entry does.
func (t *truncation) removesDataVoter() bool {
	committed, latest := t.replica.CommittedConfiguration(), t.replica.Configuration()
	return committed == nil || slices.ContainsFunc(committed.Servers, func(s replica.Server) bool {
		_, stays := latest.Find(s.ID)
		return s.Voter && !stays && !slotmap.IsWitnessID(s.ID)
	})
}

// askFreeSpace returns the space on another member's disk.
func (t *truncation) askFreeSpace(ctx context.Context, id string) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, fullReport)
	defer cancel()
	free, err := decodeIndex(t.call(ctx, id, freeSpaceMethod, nil))
	return int64(free), err
}
