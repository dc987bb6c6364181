package migrate

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The source's side of a migration (doc.go): a leader reads the keys of the slots and answers
// with one piece after another. What it knows about that is in memory only. It keeps the latest
// piece until the next one is asked for: the answer may have been lost.
//
// A copying has a number, by which both sides know whether they mean the same one. It is replaced
// only on a request that names it, so that a request that is late cannot end the copying that is
// going on.
//
// An answer has about as many keys as fit into a piece. But one element of a hash, or of a list,
// can be as long as the largest write, which is more than a call may return, and more than a slow
// network carries in the time of one. So the target fetches a long answer in portions (fetchAll),
// and looks at it when it has all of them. If one is lost, it asks for the piece again.

const (
	// exportWait is how long a request waits for something to answer.
	exportWait = 200 * time.Millisecond
	// exportPoll is the polling interval of that wait.
	exportPoll = time.Millisecond
	// exportIdle is how long a copying is kept without requests: it costs memory.
	exportIdle = 30 * time.Second
	// tickWaitLimit is how long ticks wait for the target to ask for the next piece.
	tickWaitLimit = 500 * time.Millisecond
	// spareBytes is how much more the names of changed keys may take than the keys of the slots, if no
	// piece was sent for exportIdle: the migration is paused, or the target's disk is full.
	spareBytes = 16 << 20
)

// exportRequest asks for a piece.
type exportRequest struct {
	Migration string `json:"migration"`
	Copying   uint64 `json:"copying,omitempty"` // 0: none has begun
	Number    uint64 `json:"number,omitempty"`  // of the piece
	Handoff   uint64 `json:"handoff,omitempty"` // not 0: the slots are being released with this epoch
	Instead   uint64 `json:"instead,omitempty"` // begin a new copying, if this one is going on
	Keys      int    `json:"keys,omitempty"`    // how many the target has, for Progress
	Bytes     int    `json:"bytes,omitempty"`   // of the piece; 0: pieceBytes
	Now       int64  `json:"now,omitempty"`     // the target's time

	// If Portion is not 0, the request is for that long answer from byte From on (fetchAll).
	Portion uint64 `json:"portion,omitempty"`
	From    int    `json:"from,omitempty"`
}

func (r *exportRequest) encode() []byte {
	b, _ := json.Marshal(r) // it cannot fail: numbers and a string
	return b
}

// exportAnswer answers an exportRequest. On the wire: the length of its JSON in four bytes, the
// JSON, and the keys.
type exportAnswer struct {
	Copying uint64 `json:"copying"`          // the source's present copying
	Number  uint64 `json:"number,omitempty"` // of its latest piece, 0: there was none
	Now     int64  `json:"now"`              // the source's time
	Asked   int64  `json:"asked,omitempty"`  // the request's Now
	Keys    int    `json:"keys,omitempty"`   // that the slots have
	Bytes   int64  `json:"bytes,omitempty"`  // that they take, if a copying is to begin
	Left    int    `json:"left,omitempty"`   // keys that have changed since they were read
	// Elements estimates how many changed elements of large keys remain to be sent.
	Elements int              `json:"elements,omitempty"`
	All      bool             `json:"all,omitempty"`    // all keys were read once
	Rounds   int              `json:"rounds,omitempty"` // fsm.Export.Rounds
	Piece    bool             `json:"piece,omitempty"`  // this is piece Number, even if empty
	Total    *fsm.ExportTotal `json:"total,omitempty"`  // set on the last piece

	// If Size is not 0, this is a portion of a long answer of Size bytes.
	Portion uint64 `json:"portion,omitempty"`
	From    int    `json:"from,omitempty"`
	Size    int    `json:"size,omitempty"`

	keys []byte
}

func (a *exportAnswer) encode() ([]byte, error) {
	head, err := json.Marshal(a)
	if err != nil {
		return nil, err
	}
	b := binary.BigEndian.AppendUint32(make([]byte, 0, 4+len(head)+len(a.keys)), uint32(len(head)))
	return append(append(b, head...), a.keys...), nil
}

func decodeExportAnswer(b []byte) (*exportAnswer, error) {
	if len(b) < 4 || uint64(len(b)-4) < uint64(binary.BigEndian.Uint32(b)) {
		return nil, errors.New("malformed answer")
	}
	head := 4 + int(binary.BigEndian.Uint32(b))
	a := &exportAnswer{keys: b[head:]}
	if err := json.Unmarshal(b[4:head], a); err != nil {
		return nil, fmt.Errorf("malformed answer: %w", err)
	}
	return a, nil
}

// mutex is a lock whose holder may wait for a batch's part, and so for the network. Unlike a
// sync.Mutex it lets the virtual time of tests pass meanwhile.
type mutex struct {
	mu   sync.Mutex // guards the rest
	free *sync.Cond
	held bool
}

func (m *mutex) Lock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.free == nil {
		m.free = sync.NewCond(&m.mu)
	}
	for m.held {
		m.free.Wait()
	}
	m.held = true
}

func (m *mutex) Unlock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.held = false
	m.free.Signal()
}

// departures are the migrations from this group that its leader has begun to copy.
type departures struct {
	mu       mutex // guards the rest
	leading  bool
	all      map[string]*departure
	released map[string]releasedAt
}

// begin says that this member leads.
func (ds *departures) begin() {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	ds.leading = true
}

// releasedAt is when this leader has first seen a hand-over.
type releasedAt struct {
	handoff uint64
	at      time.Time
}

// departure is one copying.
type departure struct {
	copying   uint64
	machine   *fsm.Machine
	suspended atomic.Pointer[time.Time] // since when; see suspendTicks

	mu     mutex // guards the rest
	export *fsm.Export
	latest exportAnswer // with its keys, as long as they may be asked for again
	long   longAnswer
	used   time.Time
	sent   time.Time // when the latest piece was read
	closed bool

	seen  Progress // guarded by departures.mu
	meter meter    // likewise
}

// ServeExport answers with a piece.
func (mv *Mover) ServeExport(ctx context.Context, _ bus.Identity, body []byte) ([]byte, error) {
	var r exportRequest
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, fmt.Errorf("malformed request: %w", err)
	}
	if !mv.Leading() {
		return nil, errNotLeading
	}
	mig := mv.awaitDeparture(ctx, r.Migration)
	if mig == nil || mig.From != mv.Group {
		return nil, errors.New("this group moves no such slots")
	}
	d, err := mv.departures.get(mv, mig, r.Instead)
	if err != nil {
		return nil, err
	}
	if r.Portion != 0 {
		return d.more(&r)
	}
	if r.Handoff == 0 {
		mv.AwaitGC(ctx)
	}
	mv.at(StepRead)
	answer, err := d.answer(ctx, &r)
	if err != nil {
		return nil, err
	}
	if mv.at(StepAnswer); answer.Total != nil {
		if err := mv.SettleBatches(ctx, d.machine); err != nil {
			return nil, err
		}
		mv.at(StepCounted)
	}
	answer.Now, answer.Asked = mv.Now(), r.Now
	answer.Keys = slotKeys(mv.Machine(), mig.Slots)
	if answer.Copying != r.Copying {
		answer.Bytes = slotBytes(mv.Machine(), mig.Slots)
	}
	mv.departures.note(d, &r, answer)
	body, err = answer.encode()
	if err != nil {
		return nil, err
	}
	return d.first(body)
}

// awaitDeparture returns a migration whose keys may be read, nil if there is none. The target may
// have heard of it first.
func (mv *Mover) awaitDeparture(ctx context.Context, id string) *slotmap.Migration {
	ctx, cancel := context.WithTimeout(ctx, exportWait)
	defer cancel()
	for {
		changed := mv.Changed()
		switch mig := mv.Map().Migration(id); {
		case mig != nil && !mig.Phase.Active():
			return nil
		case mig != nil && mig.Phase != slotmap.MigrationQueued:
			return mig
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil
		}
	}
}

// note updates the Progress of a copying.
func (ds *departures) note(d *departure, r *exportRequest, a *exportAnswer) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	d.seen.Keys, d.seen.Total, d.seen.Left = r.Keys, a.Keys, a.Left
	d.seen.Bytes += uint64(len(a.keys))
	d.seen.Rate = d.meter.add(len(a.keys))
}

func (ds *departures) progress(id string) (Progress, bool) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if d := ds.all[id]; d != nil {
		return d.seen, d.seen.Total > 0
	}
	return Progress{}, false
}

func slotKeys(m *fsm.Machine, slots []slotmap.Range) (n int) {
	for slot := range slotmap.SlotsOf(slots) {
		n += m.SlotLen(slot)
	}
	return n
}

func slotBytes(m *fsm.Machine, slots []slotmap.Range) (n int64) {
	for slot := range slotmap.SlotsOf(slots) {
		n += m.SlotBytes(slot)
	}
	return n
}

// errNotYetOurs is returned while the slots' keys are still in the stage of an earlier migration to
// this group.
var errNotYetOurs = errors.New("these slots have not arrived here themselves yet")

// get returns the copying of a migration that is going on, or begins one.
func (ds *departures) get(
	mv *Mover, mig *slotmap.Migration, instead uint64,
) (*departure, error) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if !ds.leading {
		return nil, errNotLeading
	}
	d, machine := ds.all[mig.ID], mv.Machine()
	if d != nil && d.copying != instead && d.machine == machine && !d.export.Broken() {
		return d, nil
	}
	if awaitsAcquire(mv.Map(), mv.Group, machine, mig.Slots) {
		return nil, errNotYetOurs
	}
	if err := mv.CheckSteps(); err != nil {
		return nil, err
	}
	if d != nil {
		d.close()
	}
	if ds.all == nil {
		ds.all = make(map[string]*departure)
	}
	copying := rand.Uint64()>>1 + 1
	d = &departure{
		copying: copying, machine: machine, export: machine.Export(mig.Slots),
		used: time.Now(), sent: time.Now(),
	}
	ds.all[mig.ID] = d
	return d, nil
}

func (d *departure) close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.closed {
		d.closed = true
		d.export.Close()
	}
}

// answer returns the piece that is asked for, or how far the copying is. If there is nothing to
// send it waits a moment for it, without the lock: the leader loop needs that too.
func (d *departure) answer(ctx context.Context, r *exportRequest) (*exportAnswer, error) {
	for began := time.Now(); ; {
		a, more, err := d.tryAnswer(r)
		if !more || time.Since(began) > exportWait {
			return a, err
		}
		select {
		case <-time.After(exportPoll):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// tryAnswer is answer without waiting. more says that there may soon be something to send.
//
// A piece that is not due does not keep the copying alive: the target may have lost the end of its
// log (appendfsync everysec), and would ask for that piece for ever.
func (d *departure) tryAnswer(r *exportRequest) (a *exportAnswer, more bool, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	known, latest := r.Copying == d.copying, d.latest.Number
	switch {
	case d.closed:
		return nil, false, errors.New("the copying has ended")
	case known && r.Number != latest && r.Number != latest+1:
		return nil, false, fmt.Errorf("piece %d is not due, but %d", r.Number, latest+1)
	}
	switch d.used = time.Now(); {
	case !known:
		return &exportAnswer{Copying: d.copying, Number: latest}, false, nil
	case r.Number == latest:
		return d.repeatLatest(r), false, nil
	}
	a = d.next(r)
	return a, !a.Piece && r.Handoff != 0, nil
}

// repeatLatest returns the latest piece once more. The target may stage either copy of the piece,
// so newer changes are left for the next piece. Whether this is the last piece is decided anew: the
// slots may have been released since, or returned to the source.
func (d *departure) repeatLatest(r *exportRequest) *exportAnswer {
	a := d.latest
	a.Total = nil
	if a.Piece && r.Handoff != 0 {
		d.count(&a, r.Handoff)
	}
	d.setRemainder(&a)
	return &a
}

// next reads the next piece. If the slots are released, and nothing is left after it, it is the
// last one.
func (d *departure) next(r *exportRequest) *exportAnswer {
	size := min(max(cmp.Or(r.Bytes, pieceBytes), minPieceBytes), maxPieceBytes)
	a := exportAnswer{Copying: d.copying, Number: r.Number, keys: slices.Clone(d.export.Next(size))}
	switch {
	case len(a.keys) >= size:
	case r.Handoff != 0:
		d.count(&a, r.Handoff)
	default:
		d.export.Count()
	}
	d.suspendTicks(r.Handoff != 0 && a.Total == nil &&
		d.export.TicksHinder(r.Handoff, d.machine.Now()+releaseLimit.Milliseconds()))
	d.setRemainder(&a)
	if a.Piece = len(a.keys) > 0 || a.Total != nil; a.Piece {
		d.latest, d.sent = a, time.Now()
	}
	return &a
}

// setRemainder records in a how much remains to be sent.
func (d *departure) setRemainder(a *exportAnswer) {
	a.Left, a.Elements, a.All = d.export.Left()
	a.Rounds = d.export.Rounds()
}

// suspendTicks keeps the leader from proposing ticks until the next piece is read, or lets it.
// Ticks delete expired fields in released slots too, so the last piece might never come.
func (d *departure) suspendTicks(yes bool) {
	if !yes {
		d.suspended.Store(nil)
		return
	}
	now := time.Now()
	d.suspended.Store(&now)
}

// ticksSuspended reports whether some copying has suspended the ticks.
func (ds *departures) ticksSuspended() bool {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	for _, d := range ds.all {
		if since := d.suspended.Load(); since != nil && time.Since(*since) < tickWaitLimit {
			return true
		}
	}
	return false
}

// count makes a piece the last one if nothing is left after it.
func (d *departure) count(a *exportAnswer, handoff uint64) {
	if total, gone, ok := d.export.Total(handoff); ok {
		a.Total, a.keys = &total, slices.Concat(a.keys, gone)
	}
}

// tidy ends the copyings whose migration is over, and those that are idle or outgrown.
func (ds *departures) tidy(m *slotmap.Map, id slotmap.GroupID) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	for name, d := range ds.all {
		mig := m.Migration(name)
		if mig != nil && mig.Paused {
			d.keepAlive()
		}
		if mig == nil || mig.From != id || !mig.Phase.Active() || d.idle() || d.outgrown(mig.Slots) {
			d.close()
			delete(ds.all, name)
		}
	}
	for name := range ds.released {
		if mig := m.Migration(name); mig == nil || !mig.Phase.Active() {
			delete(ds.released, name)
		}
	}
}

func (d *departure) keepAlive() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.used = time.Now()
}

func (d *departure) idle() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return time.Since(d.used) > exportIdle
}

// outgrown reports whether the copying has stalled, and its list of changed keys takes more memory
// than the slots themselves. The list includes deleted keys, so it could grow without bound. If the
// migration resumes, all keys are copied anew.
func (d *departure) outgrown(slots []slotmap.Range) bool {
	d.mu.Lock()
	stands := time.Since(d.sent) > exportIdle
	d.mu.Unlock()
	spare := d.export.ChangedBytes() - spareBytes
	return stands && spare > 0 && spare > slotBytes(d.machine, slots)
}

// end forgets everything: this member leads no more.
func (ds *departures) end() {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	for _, d := range ds.all {
		d.close()
	}
	ds.leading, ds.all, ds.released = false, nil, nil
}

// overdue reports whether the slots of a migration have been released for too long.
func (ds *departures) overdue(mig *slotmap.Migration) bool {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	r := ds.released[mig.ID]
	if r.handoff != mig.Handoff {
		if ds.released == nil {
			ds.released = make(map[string]releasedAt)
		}
		ds.released[mig.ID] = releasedAt{mig.Handoff, time.Now()}
		return false
	}
	return time.Since(r.at) > releaseLimit
}

// portionBytes is how much of an answer one call returns at most.
const portionBytes = 2 * pieceBytes

// errPortion is returned when a long answer is not the latest one any more.
var errPortion = errors.New("migrate: this answer is over")

// longAnswer is the latest answer of a copying that takes several calls.
type longAnswer struct {
	number uint64 // grows with each long answer
	body   []byte
}

// first returns what the first call is answered with: body itself, unless it is long.
func (d *departure) first(body []byte) ([]byte, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.long.body = nil
	if len(body) <= portionBytes {
		return body, nil
	}
	d.long.number++
	d.long.body = body
	return d.portion(0)
}

// more answers a request for another portion.
func (d *departure) more(r *exportRequest) ([]byte, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	known := r.Copying == d.copying && r.Portion == d.long.number
	if !known || r.From < 0 || r.From >= len(d.long.body) {
		return nil, errPortion
	}
	d.used = time.Now()
	return d.portion(r.From)
}

func (d *departure) portion(from int) ([]byte, error) {
	part := exportAnswer{
		Copying: d.copying, Portion: d.long.number, From: from, Size: len(d.long.body),
		keys: d.long.body[from:min(from+portionBytes, len(d.long.body))],
	}
	return part.encode()
}

// fetchAll sends a request by call and returns the whole answer, fetching all portions of a long
// one.
func fetchAll(
	ctx context.Context, r *exportRequest,
	call func(context.Context, *exportRequest) (*exportAnswer, error),
) (*exportAnswer, error) {
	answer, err := call(ctx, r)
	if err != nil || answer.Size == 0 {
		return answer, err
	}
	body := answer.keys
	for len(body) < answer.Size {
		next := exportRequest{
			Migration: r.Migration, Copying: answer.Copying, Portion: answer.Portion, From: len(body),
		}
		more, err := call(ctx, &next)
		switch {
		case err != nil:
			return nil, err
		case more.Copying != answer.Copying || more.Portion != answer.Portion || more.From != len(body) ||
			more.Size != answer.Size || len(more.keys) == 0:
			return nil, fmt.Errorf("%w: byte %d of %d", errPortion, len(body), answer.Size)
		}
		body = append(body, more.keys...)
	}
	return decodeExportAnswer(body)
}
