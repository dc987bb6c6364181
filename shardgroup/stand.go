package shardgroup

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
)

// How a leader stands between two entries, so that several groups can act at one moment. Package
// backup tells what that is for, and why it is one moment.
//
// The leader suspends its queue, waits for the entry in flight, and then takes the stateLock, which
// its own entries need. In the other order a batch with scripts would wait for the lock, and the
// leader for that batch. Requests gather in the queue, and reads go on.
//
// A stand has a time limit, which includes those waits, and nothing renews it. There is one stand
// at a time, and the next is refused for as long as the last has lasted: so nobody waits for
// another's stand, and the requests that have gathered get their entry.

// Errors of a stand.
var (
	// ErrStanding is returned while the leader stands for somebody else, and shortly afterwards.
	ErrStanding = notRun("writes are being paused for another backup")
	// ErrSlowEntry is returned when the time limit has passed before the leader stood.
	ErrSlowEntry = notRun("an entry or a script did not end within the longest pause allowed")
	// ErrWentOn is returned when the leader has gone on to another entry.
	ErrWentOn = errors.New("shardgroup: writes went on after the longest pause allowed")
)

// stands admits one stand at a time.
type stands struct {
	mu        sync.Mutex // guards what follows
	standing  bool
	notBefore time.Time
}

func (s *stands) begin() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.standing || time.Now().Before(s.notBefore) {
		return false
	}
	s.standing = true
	return true
}

func (s *stands) end(lasted time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.standing, s.notBefore = false, time.Now().Add(lasted)
}

// Stand is a leader's pause between two entries.
type Stand struct {
	Term    uint64
	Index   uint64 // of the last entry before it
	Machine *fsm.Machine

	// End lets the leader go on, unless it has already, and returns how long writes were paused.
	End func() time.Duration

	reader *reader
}

// Stand returns when this leader stands between two entries. It goes on at Stand.End, and at the
// latest when limit has passed since the call. ctx only ends the wait for the stand.
func (g *Group) Stand(ctx context.Context, limit time.Duration) (*Stand, error) {
	term, ok := g.leadingTerm()
	if !ok {
		return nil, ErrNotLeading
	}
	if !g.stands.begin() {
		return nil, ErrStanding
	}
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	locked := g.stopEntries(ctx)
	end := sync.OnceValue(func() time.Duration {
		if locked {
			g.stateLock.unlock()
		}
		g.committer.queue.resume()
		lasted := time.Since(began)
		g.stands.end(lasted)
		return lasted
	})
	if !locked {
		end()
		return nil, ErrSlowEntry
	}
	time.AfterFunc(limit-time.Since(began), func() { end() })
	machine := g.Machine()
	return &Stand{
		Term: term, Index: machine.Applied(), Machine: machine, End: end, reader: g.reader,
	}, nil
}

// stopEntries suspends the queue, and reports whether it got the stateLock before ctx ended.
func (c *committer) stopEntries(ctx context.Context) (locked bool) {
	select {
	case <-c.queue.suspend():
	case <-ctx.Done():
		return false
	}
	select {
	case c.stateLock <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// EndAndProve ends the stand. It returns nil if a linearizable read at the time of the call would
// have seen the state after Index: no client knew of a later entry, from any member. As in a quick
// read the leader looks first and proves afterwards, so writes do not wait for the proof.
func (s *Stand) EndAndProve(ctx context.Context) error {
	r := s.reader
	unchanged := r.replica.UnappliedCommit() == 0 && s.Machine.VisibleIndex() == s.Index &&
		r.Machine() == s.Machine
	ticket, _ := r.Ticket()
	s.End()
	switch {
	case !unchanged:
		return ErrWentOn
	case !r.AwaitProof(ctx, s.Term, ticket):
		return ErrNoQuorum
	}
	return nil
}
