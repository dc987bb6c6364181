package load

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

// request is a command about one key.
type request struct {
	db     int
	slot   uint16
	key    string
	text   []byte // as it is sent
	unsure bool   // it was sent before, and may have run

	want        *wanted // in the third pass: the key as the file has it
	answerBytes int     // the size of its answer, if that is known and may be large
}

// newRequest makes a request. Words are strings, bytes and integers.
func newRequest(db int, key []byte, words ...any) *request {
	return &request{
		db: db, slot: slotmap.KeySlot(key), key: string(key),
		text: client.AppendCommand(nil, words...),
	}
}

// answered handles the final answer to a request. An error ends the pass.
type answered func(*request, resp.Value) error

// sender sends requests of one goroutine.
type sender struct {
	target   *target
	patience time.Duration    // how long it tries without any progress
	links    map[string]*link // by address
	out      []byte           // what is being sent; kept for its memory
}

func newSender(t *target) *sender {
	return &sender{target: t, patience: retryTimeout, links: map[string]*link{}}
}

func (s *sender) close() {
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
func (l *link) checkDatabases(requests []*request) error {
	for _, r := range requests {
		if r.db <= l.highest {
			continue
		}
		if _, err := l.Ask("SELECT", strconv.Itoa(r.db)); err != nil {
			return fmt.Errorf("database %d: %w", r.db, err)
		}
		l.db, l.highest = r.db, r.db
	}
	return nil
}

// send sends requests, each to the master of its slot, until all have an answer that is final.
func (s *sender) send(ctx context.Context, requests []*request, answered answered) error {
	last := time.Now()
	for {
		if ctx.Err() != nil { // the pass has ended: send nothing more
			return context.Cause(ctx)
		}
		left, cause, err := s.round(ctx, requests, answered)
		if err != nil || len(left) == 0 {
			return err
		}
		if len(left) < len(requests) {
			last = time.Now()
		}
		if time.Since(last) > s.patience {
			return fmt.Errorf("no success in slot %d for %v: %w (redoubt-cluster status tells why)",
				left[0].slot, s.patience, cause)
		}
		requests = left
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(retryPause):
		}
		_ = s.target.refresh(ctx) // if no node answers, the next round fails too
	}
}

// round sends all requests once. It returns those that have to be sent again, and a reason; or an
// error that ends the pass.
func (s *sender) round(ctx context.Context, requests []*request, answered answered) (
	again []*request, cause, err error,
) {
	parts := map[string][]*request{}
	for _, r := range requests {
		owner := s.target.owner(r.slot)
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
					lost.unsure = true
				}
				again, cause = append(again, part[i:]...), received
				break
			}
			repeat, unsure := judge(answer)
			r.unsure = r.unsure || unsure
			if repeat {
				again, cause = append(again, r), errors.New(answer.String())
			} else if err = answered(r, answer); err != nil {
				s.close() // the connections still have unread answers
				return nil, nil, err
			}
		}
	}
	return again, cause, nil
}

// judge reports whether a request has to be sent again, and whether it may have run all the same.
func judge(answer resp.Value) (again, unsure bool) {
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
func (s *sender) write(ctx context.Context, addr string, requests []*request) error {
	if addr == "" {
		return errors.New("a slot has no master")
	}
	l := s.links[addr]
	if l == nil {
		c, err := s.target.access.Dial(ctx, addr)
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
		if r.db != db {
			db = r.db
			s.out = client.AppendCommand(s.out, "SELECT", strconv.Itoa(db))
		}
		s.out = append(s.out, r.text...)
	}
	if err := l.Send(s.out, s.patience).Err; err != nil {
		s.drop(addr)
		for _, r := range requests {
			r.unsure = true
		}
		return err
	}
	return nil
}

// read reads the answer to a request, and to the SELECT before it, if there was one.
func (s *sender) read(addr string, r *request) (resp.Value, error) {
	l := s.links[addr]
	if r.db != l.db {
		l.db = r.db
		if err := l.Receive().Err; err != nil {
			return resp.Value{}, fmt.Errorf("SELECT %d: %w", r.db, err)
		}
	}
	reply := l.Receive()
	if client.Broken(reply) {
		return resp.Value{}, reply.Err
	}
	return reply.Value, nil
}

func (s *sender) drop(addr string) {
	s.links[addr].Close()
	delete(s.links, addr)
}
