package target

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	// retryTimeout is how long a pipeline is retried without any progress. A group elects a new
	// master in a second or two; a cluster that is restarted takes longer.
	retryTimeout = time.Minute
	retryPause   = 100 * time.Millisecond
)

// Request is a command about one slot.
type Request struct {
	DB     int
	Slot   uint16
	Key    string
	Text   []byte // as it is sent
	Unsure bool   // it was sent before, and may have run

	Note        any // for the handler of its answer
	AnswerBytes int // the size of its answer, if that is known and may be large
}

// NewRequest makes a request. Words are strings, bytes and integers.
func NewRequest(db int, key []byte, words ...any) *Request {
	return &Request{
		DB: db, Slot: slotmap.KeySlot(key), Key: string(key),
		Text: client.AppendCommand(nil, words...),
	}
}

// Answered handles the final answer to a request. An error ends the pass.
type Answered func(*Request, resp.Value) error

// Sender sends requests of one goroutine.
type Sender struct {
	cluster  *Cluster
	Patience time.Duration    // how long it tries without any progress
	links    map[string]*link // by address
	out      []byte           // what is being sent; kept for its memory
}

// NewSender returns a Sender, which the caller closes.
func (t *Cluster) NewSender() *Sender {
	return &Sender{cluster: t, Patience: retryTimeout, links: map[string]*link{}}
}

// Close closes its connections.
func (s *Sender) Close() {
	for addr := range s.links {
		s.drop(addr)
	}
}

// link is a connection to a node.
type link struct {
	*client.Conn
	db      int
	highest int // the highest database that the node is known to have
}

// checkDatabases verifies that the node has the requests' databases. If a SELECT failed inside the
// pipeline, the requests after it would run in the wrong database.
func (l *link) checkDatabases(requests []*Request) error {
	for _, r := range requests {
		if r.DB <= l.highest {
			continue
		}
		if _, err := l.Ask("SELECT", strconv.Itoa(r.DB)); err != nil {
			return fmt.Errorf("database %d: %w", r.DB, err)
		}
		l.db, l.highest = r.DB, r.DB
	}
	return nil
}

// Send sends requests, each to the master of its slot, until all have an answer that is final.
// A request that is sent again may run after those that followed it.
func (s *Sender) Send(ctx context.Context, requests []*Request, answered Answered) error {
	last := time.Now()
	for {
		if ctx.Err() != nil { // the pass has ended: send nothing more
			return context.Cause(ctx)
		}
		left, cause, err := s.Round(ctx, requests, answered)
		if err != nil || len(left) == 0 {
			return err
		}
		if len(left) < len(requests) {
			last = time.Now()
		}
		if time.Since(last) > s.Patience {
			return fmt.Errorf("no success in slot %d for %v: %w (redoubt-cluster status tells why)",
				left[0].Slot, s.Patience, cause)
		}
		requests = left
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(retryPause):
		}
		_ = s.cluster.Refresh(ctx) // if no node answers, the next round fails too
	}
}

// Round sends all requests once. It returns those that have to be sent again, and a reason; or an
// error that ends the pass.
func (s *Sender) Round(ctx context.Context, requests []*Request, answered Answered) (
	again []*Request, cause, err error,
) {
	parts := map[string][]*Request{}
	for _, r := range requests {
		owner := s.cluster.Owner(r.Slot)
		parts[owner] = append(parts[owner], r)
	}
	for addr, part := range parts {
		if sent := s.write(ctx, addr, part); sent != nil {
			again, cause = append(again, part...), sent
			delete(parts, addr)
		}
	}
	for addr, part := range parts {
		for i, r := range part {
			answer, received := s.read(addr, r)
			if received != nil {
				s.drop(addr)
				for _, lost := range part[i:] {
					lost.Unsure = true
				}
				again, cause = append(again, part[i:]...), received
				break
			}
			repeat, unsure := Judge(answer)
			r.Unsure = r.Unsure || unsure
			if repeat {
				again, cause = append(again, r), errors.New(answer.String())
			} else if err = answered(r, answer); err != nil {
				s.Close() // the connections still have unread answers
				return nil, nil, err
			}
		}
	}
	return again, cause, nil
}

// Judge reports whether a request has to be sent again, and whether it may have run all the same.
func Judge(answer resp.Value) (again, unsure bool) {
	if answer.Type() != resp.Error {
		return false, false
	}
	code, _, _ := strings.Cut(answer.String(), " ")
	switch code {
	case "MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "LOADING", "MASTERDOWN", "READONLY", "NOTRUN":
		return true, false
	case "INDETERMINATE":
		return true, true
	}
	return false, false
}

// write sends requests to one node. If it fails after some may have been sent, it marks all of them
// unsure.
func (s *Sender) write(ctx context.Context, addr string, requests []*Request) error {
	if addr == "" {
		return errors.New("a slot has no master")
	}
	l := s.links[addr]
	if l == nil {
		c, err := s.cluster.access.Dial(ctx, addr)
		if err != nil {
			return err
		}
		l = &link{Conn: c}
		s.links[addr] = l
	}
	if err := l.checkDatabases(requests); err != nil {
		s.drop(addr)
		return err
	}
	s.out = s.out[:0]
	db := l.db
	for _, r := range requests {
		if r.DB != db {
			db = r.DB
			s.out = client.AppendCommand(s.out, "SELECT", strconv.Itoa(db))
		}
		s.out = append(s.out, r.Text...)
	}
	if err := l.Send(s.out, s.Patience).Err; err != nil {
		s.drop(addr)
		for _, r := range requests {
			r.Unsure = true
		}
		return err
	}
	return nil
}

// read reads the answer to a request, and to the SELECT before it, if there was one.
func (s *Sender) read(addr string, r *Request) (resp.Value, error) {
	l := s.links[addr]
	if r.DB != l.db {
		l.db = r.DB
		if err := l.Receive().Err; err != nil {
			return resp.Value{}, fmt.Errorf("SELECT %d: %w", r.DB, err)
		}
	}
	reply := l.Receive()
	if client.Broken(reply) {
		return resp.Value{}, reply.Err
	}
	return reply.Value, nil
}

func (s *Sender) drop(addr string) {
	s.links[addr].Close()
	delete(s.links, addr)
}
