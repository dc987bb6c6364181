package forward

import (
	"errors"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/tunnel"
)

// Pieces of reads at the leader. shardgroup/read.go tells why their replies need a proof.

const (
	// maxReadBytes is the length of replies at which a piece of reads ends. The proxy sends the rest
	// again, so that other clients have their turn.
	maxReadBytes = 1 << 20
	// maxReaders is how many goroutines run the slow reads of a session.
	maxReaders = 32
)

// quickReads are the pieces of a batch that were read on the spot, and share a proof.
type quickReads struct {
	session *session
	pieces  []*piece
	ticket  uint64
	size    int         // of their replies
	ready   func()      // q.makeDue
	next    *quickReads // in session.due
}

var quickBatches sync.Pool

func (s *session) newQuickReads() *quickReads {
	q, _ := quickBatches.Get().(*quickReads)
	if q == nil {
		q = &quickReads{}
		q.ready = q.makeDue
	}
	q.session = s
	q.ticket, _ = s.group.Ticket()
	return q
}

// read runs the quick reads of a batch, and sends their outcomes after one proof. It leaves the
// other pieces to goroutines, and all while the tunnel is full.
func (s *session) read(all []*piece) {
	q, now, room := s.newQuickReads(), time.Now().UnixMilli(), s.room()
	for _, p := range all {
		if q.size < room && p.peek(now) {
			q.pieces, q.size = append(q.pieces, p), q.size+p.writer.Len()
		} else {
			s.readSlowly(p)
		}
	}
	s.unproved.Add(int64(q.size))
	if len(q.pieces) == 0 || s.group.Proved(s.log.Term, q.ticket) {
		q.answer()
		s.flush()
		return
	}
	s.group.RequestProof(s.log.Term, q.ticket, q.ready)
}

// makeDue is called under a lock of the group when the proof has come or failed. One round often
// ends the wait of several batches: one goroutine answers them all, with one write.
func (q *quickReads) makeDue() {
	s := q.session
	for {
		before := s.due.Load()
		if q.next = before; s.due.CompareAndSwap(before, q) {
			if before == nil {
				go s.answerDue()
			}
			return
		}
	}
}

func (s *session) answerDue() {
	for q := s.due.Swap(nil); q != nil; {
		next := q.next
		q.answer()
		q = next
	}
	s.flush()
}

// answer sends the outcomes. q must not be touched afterwards.
func (q *quickReads) answer() {
	s := q.session
	proved := s.group.Proved(s.log.Term, q.ticket)
	for _, p := range q.pieces {
		p.answerReads(proved)
	}
	s.unproved.Add(-int64(q.size))
	clear(q.pieces)
	*q = quickReads{pieces: q.pieces[:0], ready: q.ready}
	quickBatches.Put(q)
}

// room returns how many bytes of replies may be added to those that are not sent yet.
func (s *session) room() int {
	room := tunnel.RoomBytes - int(s.unproved.Load())
	if s.tunnel != nil {
		room -= s.tunnel.Queued()
	}
	return room
}

// readsOn reports whether the piece has a further read to run.
func (p *piece) readsOn() bool {
	return p.ran < len(p.request.Ops) && p.writer.Len() < maxReadBytes && !p.writer.Overflowed()
}

// peek runs reads as long as they are quick, and reports whether that has ended the piece.
func (p *piece) peek(now int64) bool {
	for s := p.session; p.readsOn(); p.ran++ {
		// A reply of a later term is harmless: the proof is asked for that of the session.
		if _, ok := s.group.Peek(&p.request.Ops[p.ran], &p.writer, now); !ok {
			return false
		}
	}
	return true
}

func (p *piece) answerReads(proved bool) {
	if !proved && p.ran > 0 {
		p.ran, p.crosses = 0, false
	}
	p.answer(fsm.Receipt{Ran: p.ran})
}

// readSlowly queues a piece for the session's goroutines.
func (s *session) readSlowly(p *piece) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.slow = append(s.slow, p)
	if s.readers < maxReaders && s.ctx.Err() == nil {
		s.readers++
		s.running.Go(s.readLoop)
	}
}

func (s *session) readLoop() {
	for p := s.nextSlow(); p != nil; p = s.nextSlow() {
		if !s.awaitRoom() {
			return
		}
		ticket, _ := s.group.Ticket()
		p.readAll()
		s.answerInTurn(p, p.ran > 0 && (s.group.Proved(s.log.Term, ticket) ||
			s.group.AwaitProof(s.ctx, s.log.Term, ticket)))
	}
}

// awaitRoom reports false if the session ends first.
func (s *session) awaitRoom() bool {
	for s.room() <= 0 {
		if !sleep(s.ctx, minRetryPause) {
			return false
		}
	}
	return true
}

// answerInTurn sends the outcome of slow reads when the tunnel has room. All goroutines may have
// found room before they read, and their replies together could overflow it.
func (s *session) answerInTurn(p *piece, proved bool) {
	select {
	case s.turn <- struct{}{}:
	case <-s.ctx.Done():
		return
	}
	if s.awaitRoom() {
		p.answerReads(proved)
		s.flush()
	}
	<-s.turn
}

// nextSlow returns nil if the goroutine is to end.
func (s *session) nextSlow() *piece {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.slow) == 0 || s.ctx.Err() != nil {
		s.readers--
		return nil
	}
	p := s.slow[0]
	s.slow[0], s.slow = nil, s.slow[1:]
	return p
}

// readAll runs the remaining reads of a piece, up to the first that the group refuses.
func (p *piece) readAll() {
	s, r := p.session, &p.request
	for ; !p.peek(time.Now().UnixMilli()) && (r.Dismissed == nil || !r.Dismissed()); p.ran++ {
		switch err := s.group.Read(s.ctx, &r.Ops[p.ran], r.W); {
		case errors.Is(err, shardgroup.ErrBusy):
			r.W.Error(s.proxy.dep.Frontend().BusyText())
		case err != nil:
			p.crosses = errors.Is(err, shardgroup.ErrCrosses)
			p.lose()
			return
		}
	}
}
