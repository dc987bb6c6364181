package shardgroup

import (
	"slices"
	"sync"
	"time"
)

// The fate of an entry whose leader steps down before it is committed.
//
// The next leader may commit the entry or replace it. Its batch stays in flight, and its clients
// wait, until this member's own log tells which:
//
//   - The entry is applied here. Its requests get their replies, as on a leader.
//   - An entry of a later term is applied here first. Entries are applied in order, and terms never
//     fall along a log, so the entry is not in the group's log and never will be: ErrNotLeading.
//     Every leader begins its term with an entry, so one of the two happens when a leader is heard.
//
// That the entry was overwritten in this member's log proves nothing: another member may have it,
// and be elected (figure 8 of the Raft paper). Nor does a snapshot, which may contain the entry's
// effects or not. After one the fate cannot be learned: ErrIndeterminate.
//
// A member serves only after it has applied an entry of its own term, which settles the batch of an
// earlier term. So there is never more than one batch to keep.
//
// A blocking command waits for its fate as long as its client does, since what it has popped would
// be lost. So do the commands that have joined it, which could not be answered before it anyway.
// Other requests expire with ErrIndeterminate before client libraries time out and send them again
// (Group.lostTimeout). A forwarded request never expires: its proxy asks for the outcome
// (tunnels.go).

// inflight has the batch that is proposed and not yet answered.
type inflight struct {
	queue   *queue
	tunnels tunnels // they end before any of their requests is given up

	mu    sync.Mutex // guards what follows
	batch *batch
	done  *batch // applied, but its requests are not answered yet
	term  uint64 // of the latest entry that the applier has got
	ends  bool   // expireAll was called
}

// put is called before a batch is proposed.
func (f *inflight) put(b *batch) {
	f.mu.Lock()
	f.batch = b
	f.mu.Unlock()
}

// take removes and returns the batch of an entry, nil if it is not here any more.
func (f *inflight) take(seq uint64) *batch {
	f.mu.Lock()
	defer f.mu.Unlock()
	b := f.batch
	if b == nil || b.seq != seq {
		return nil
	}
	f.batch = nil
	f.queue.countArrivals()
	return b
}

// empty reports whether no entry is on its way.
func (f *inflight) empty() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.batch == nil && f.done == nil
}

// lost records that leadership has ended before the batch's entry, of that term, was committed.
func (f *inflight) lost(b *batch, term uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	b.lostIn = term
	f.settle() // the applier may have been faster than the commit loop
}

// reach is called by the applier before the first entry of each term.
func (f *inflight) reach(term uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.term = term
	f.settle()
}

// settle fails the batch in flight if its entry can no longer be committed. f.mu is held.
func (f *inflight) settle() {
	b := f.batch
	if b == nil || b.lostIn == 0 || b.lostIn >= f.term {
		return
	}
	f.batch = nil
	for _, p := range b.pendings {
		if p.req.Abandon() {
			if w := p.req.Waiting; w != nil {
				w.Again = true
			}
			p.finish(ErrNotLeading)
		}
	}
}

// giveUp fails the batch in flight, whose fate this member will not learn.
func (f *inflight) giveUp() {
	f.tunnels.endAll()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.batch.giveUp()
	f.batch = nil
}

// ran records a batch whose entry is applied. Its requests are answered only after the entry is
// marked as applied on disk (replica/suspect.go). The disk may hang, so until then they can still
// expire. ran(nil) ends that time.
func (f *inflight) ran(b *batch) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.done = b; f.ends {
		f.expireIf(always)
	}
}

// expire gives up the requests that have waited for longer than limit, or than lostLimit if
// leadership has ended. Their entry may still be applied: the batch stays, so that the applier
// finds it.
func (f *inflight) expire(now time.Time, limit, lostLimit time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.expireIf(func(b *batch, p *pending) bool {
		age, w := now.Sub(p.since), p.req.Waiting
		late := age > limit || b.lostIn != 0 && age > lostLimit
		return late && p.tunnel == nil && (w == nil || w.IsGone())
	})
}

// expireAll fails the requests in flight, and those of any batch that is applied later.
func (f *inflight) expireAll() {
	f.tunnels.endAll()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ends = true
	f.expireIf(always)
}

func always(*batch, *pending) bool { return true }

// expireIf fails the requests that are late with ErrIndeterminate. f.mu is held.
func (f *inflight) expireIf(late func(b *batch, p *pending) bool) {
	if b := f.batch; b != nil {
		for _, p := range b.pendings {
			if late(b, p) && p.req.Abandon() {
				p.finish(ErrIndeterminate)
			}
		}
	}
	if b := f.done; b != nil {
		b.pendings = slices.DeleteFunc(b.pendings, func(p *pending) bool {
			if !p.req.Claimed() || !late(b, p) {
				return false
			}
			b.expired = append(b.expired, p.req)
			p.finish(ErrIndeterminate)
			return true
		})
	}
}
