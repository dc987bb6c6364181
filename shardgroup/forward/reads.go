package forward

import (
	"errors"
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

// read runs the quick reads of a batch, and sends their outcomes after one proof. It leaves the
// other pieces to goroutines, and all while the tunnel is full.
func (s *session) read(all []*piece) {
	ticket, _ := s.group.Ticket()
	quick, now, size := all[:0], time.Now().UnixMilli(), 0
	for _, p := range all {
		if s.hasRoom(size) && p.peek(now) {
			quick, size = append(quick, p), size+p.writer.Len()
		} else {
			s.readSlowly(p)
		}
	}
	if len(quick) == 0 {
		return
	}
	s.unproved.Add(int64(size))
	answer := func() {
		proved := s.group.Proved(s.log.Term, ticket)
		for _, p := range quick {
			p.answerReads(proved)
		}
		s.unproved.Add(-int64(size))
		s.flush()
	}
	if s.group.Proved(s.log.Term, ticket) {
		answer()
		return
	}
	s.group.RequestProof(s.log.Term, ticket, func() { go answer() })
}

// hasRoom reports whether the replies that are not sent yet, and so many more bytes, leave room for
// another.
func (s *session) hasRoom(more int) bool {
	if s.tunnel != nil {
		more += s.tunnel.Queued()
	}
	return more+int(s.unproved.Load()) < tunnel.RoomBytes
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
	if !proved {
		p.ran = 0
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
		for !s.hasRoom(0) {
			if !sleep(s.ctx, minRetryPause) {
				return
			}
		}
		ticket, _ := s.group.Ticket()
		p.readAll()
		p.answerReads(p.ran > 0 && (s.group.Proved(s.log.Term, ticket) ||
			s.group.AwaitProof(s.ctx, s.log.Term, ticket)))
		s.flush()
	}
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
			p.lose()
			return
		}
	}
}
