package backup

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The calls of a coordinator. Each takes a request.
const (
	methodProbe   = "backup.probe" // answers with a Group that has only ID, Generation and Slots
	methodHold    = "backup.hold"
	methodFreeze  = "backup.freeze"  // answers with a Group
	methodConfirm = "backup.confirm" // answers how long writes were paused
	methodRead    = "backup.read"    // answers with the next piece of the file; empty at its end
	methodRenew   = "backup.renew"
	methodDrop    = "backup.drop"
)

var methods = map[string]func(*leader, context.Context, request) ([]byte, error){
	methodProbe: (*leader).probe, methodFreeze: (*leader).freeze, methodConfirm: (*leader).confirm,
	methodRead: (*leader).read, methodRenew: (*leader).renew, methodDrop: (*leader).drop,
	methodHold: (*leader).hold,
}

const (
	maxFreezes = 4 // on one node
	pieceBytes = 512 << 10
	longScript = 2 * time.Second // a backup waits for shorter ones
	// A freeze is dropped unless it is confirmed within confirmTime, and then renewed within each
	// leaseTime.
	confirmTime = 2 * stepTimeout
	leaseTime   = 30 * time.Second
)

var (
	errTooMany = fmt.Errorf("it is sending %d other backups: wait for one to end", maxFreezes)
	errGone    = errors.New("it no longer has its part of the backup")
	errIntent  = errors.New("it waits for the outcome of a write across masters")
)

// request is the body of all calls.
type request struct {
	ID     string          `json:"id"` // of the attempt, and then of the backup
	Group  slotmap.GroupID `json:"group"`
	Limit  time.Duration   `json:"limit"`  // of the stand
	Offset int64           `json:"offset"` // of the piece
}

// leader keeps the freezes of this node. It needs to lead only until a freeze is confirmed.
type leader struct {
	dep Deps

	mu      sync.Mutex // guards what follows
	freezes map[string]*freeze
	holder  string // the attempt for which batches are held back; "": none
	release func() // ends that hold; nil until it has begun
}

// freeze is a group's part of a backup. A goroutine owns the frozen state (keep).
type freeze struct {
	stand *shardgroup.Stand
	ctx   context.Context // ends when the freeze is dropped
	drop  context.CancelFunc
	lease *time.Timer // calls drop

	wanted chan struct{} // has a token from the first read on; capacity 1
	pieces chan []byte   // an empty one ends the file

	reading sync.Mutex // guards offset
	offset  int64      // of the next piece
}

func (l *leader) serve(ctx context.Context, method string, body []byte) ([]byte, error) {
	var r request
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, err
	}
	return methods[method](l, ctx, r)
}

// leading returns this node's member of a group, if it leads.
func (l *leader) leading(id slotmap.GroupID) (*shardgroup.Group, error) {
	if g := l.dep.Member(); g != nil && g.ID() == id && g.Leading() {
		return g, nil
	}
	return nil, shardgroup.ErrNotLeading
}

func (l *leader) probe(ctx context.Context, r request) ([]byte, error) {
	g, err := l.leading(r.Group)
	if err != nil {
		return nil, err
	}
	if command, since := g.RunningScript(); command != nil && since > r.Limit/2 {
		text := fmt.Sprintf("a script has been running there for %v: wait for it, or end it with "+
			"SCRIPT KILL or FUNCTION KILL", since.Round(time.Millisecond))
		if since > longScript {
			return nil, finalError(text)
		}
		return nil, errors.New(text)
	}
	l.mu.Lock()
	full := len(l.freezes) >= maxFreezes
	l.mu.Unlock()
	if full {
		return nil, errTooMany
	}
	if g.Replica().Confirm(ctx) != nil {
		return nil, shardgroup.ErrNoQuorum
	}
	return json.Marshal(Group{ID: g.ID(), Generation: g.Generation(), Slots: g.Machine().Served()})
}

// hold keeps batches from beginning until the attempt is confirmed or dropped, or its limit passes.
func (l *leader) hold(ctx context.Context, r request) ([]byte, error) {
	l.mu.Lock()
	taken := l.holder != ""
	if !taken {
		l.holder = r.ID
	}
	l.mu.Unlock()
	if taken {
		return nil, shardgroup.ErrStanding
	}
	release, err := l.dep.HoldBatches(ctx)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.holder = ""
		return nil, err
	}
	l.release = release
	time.AfterFunc(r.Limit, func() { l.endHold(r.ID) })
	return nil, nil
}

func (l *leader) endHold(id string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.holder == id && l.release != nil {
		l.release()
		l.holder, l.release = "", nil
	}
}

func (l *leader) freeze(ctx context.Context, r request) ([]byte, error) {
	g, err := l.leading(r.Group)
	if err != nil {
		return nil, err
	}
	settling, cancel := context.WithTimeout(ctx, r.Limit)
	defer cancel()
	if g.AwaitSettlement(settling, g.Machine().Intent()) != nil {
		return nil, errIntent
	}
	stand, err := g.Stand(ctx, r.Limit)
	if err != nil {
		return nil, err
	}
	state := stand.Machine.Freeze()
	answer := Group{ID: g.ID(), Generation: g.Generation(), Slots: state.Served(),
		Term: stand.Term, Index: state.Index(), LogTime: state.Now()}
	if err := l.add(ctx, r.ID, stand, state); err != nil {
		stand.End()
		state.Release()
		return nil, err
	}
	return json.Marshal(answer)
}

// add begins to keep a freeze, unless it has an intent, or the coordinator has given up: its drop
// may have passed.
func (l *leader) add(ctx context.Context, id string, s *shardgroup.Stand, state *fsm.Frozen) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case state.Intent() != nil:
		return errIntent
	case len(l.freezes) >= maxFreezes || l.freezes[id] != nil:
		return errTooMany
	}
	f := &freeze{stand: s, wanted: make(chan struct{}, 1), pieces: make(chan []byte)}
	f.ctx, f.drop = context.WithCancel(l.dep.Ctx)
	f.lease = time.AfterFunc(confirmTime, f.drop)
	l.freezes[id] = f
	l.dep.Background(func() {
		f.keep(state)
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.freezes, id)
	})
	return nil
}

// keep writes the file when it is wanted, one piece ahead of the reader. It returns when the file
// has been read or the freeze is dropped.
func (f *freeze) keep(state *fsm.Frozen) {
	defer f.lease.Stop()
	defer f.drop()
	defer state.Release()
	defer f.stand.End()
	select {
	case <-f.wanted:
	case <-f.ctx.Done():
		return
	}
	file := bufio.NewWriterSize(f, pieceBytes)
	if state.WriteBackup(file) == nil && file.Flush() == nil {
		_, _ = f.Write(nil) // it fails only if nobody wants the end
	}
}

// Write waits until a read has taken the piece.
func (f *freeze) Write(piece []byte) (int, error) {
	select {
	case f.pieces <- slices.Clone(piece):
		return len(piece), nil
	case <-f.ctx.Done():
		return 0, errGone
	}
}

// find returns a freeze, and renews its lease.
func (l *leader) find(id string) (*freeze, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f := l.freezes[id]
	if f == nil || f.ctx.Err() != nil {
		return nil, errGone
	}
	f.lease.Reset(leaseTime)
	return f, nil
}

func (l *leader) confirm(ctx context.Context, r request) ([]byte, error) {
	l.endHold(r.ID)
	f, err := l.find(r.ID)
	if err == nil {
		err = f.stand.EndAndProve(ctx)
	}
	if err != nil {
		return nil, err
	}
	return json.Marshal(f.stand.End())
}

// read hands each piece out once. If an answer is lost, the next offset is refused.
func (l *leader) read(ctx context.Context, r request) ([]byte, error) {
	f, err := l.find(r.ID)
	if err != nil {
		return nil, err
	}
	f.reading.Lock()
	defer f.reading.Unlock()
	if r.Offset != f.offset {
		return nil, errGone
	}
	select {
	case f.wanted <- struct{}{}:
	default:
	}
	select {
	case piece := <-f.pieces:
		f.offset += int64(len(piece))
		return piece, nil
	case <-f.ctx.Done():
		return nil, errGone
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (l *leader) renew(_ context.Context, r request) ([]byte, error) {
	_, err := l.find(r.ID)
	return nil, err
}

func (l *leader) drop(_ context.Context, r request) ([]byte, error) {
	l.endHold(r.ID)
	if f, err := l.find(r.ID); err == nil {
		f.drop()
	}
	return nil, nil
}
