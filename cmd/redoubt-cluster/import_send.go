package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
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
	lastMs int64  // of EXISTS: rdb.Value.LastMs
	unsure bool   // it was sent before, and may have run
}

// newRequest makes a request. Words are strings, bytes and integers.
func newRequest(db int, key []byte, words ...any) *request {
	return &request{
		db: db, slot: slotmap.KeySlot(key), key: string(key),
		text: client.AppendCommand(nil, words...),
	}
}

// answered handles the final answer to a request. An error ends the import.
type answered func(*request, resp.Value) error

// target is the cluster that keys are imported into.
type target struct {
	access *access

	mu     sync.Mutex // guards what is below
	seeds  []string   // nodes to ask
	owners [slotmap.SlotCount]string
	read   time.Time // when owners was last refreshed
}

// refresh reads the owners of the slots anew, unless another worker has done so just now.
func (t *target) refresh(ctx context.Context) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Since(t.read) < retryPause {
		return nil
	}
	var failed error
	for _, addr := range t.seeds {
		owners, all, err := t.access.slots(ctx, addr)
		if err != nil {
			failed = errors.Join(failed, err)
			continue
		}
		t.owners, t.read = owners, time.Now()
		for _, seed := range t.seeds {
			if !slices.Contains(all, seed) {
				all = append(all, seed)
			}
		}
		t.seeds = all
		return nil
	}
	return failed
}

// nodes returns the addresses of all known nodes.
func (t *target) nodes() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.seeds
}

func (t *target) owner(slot uint16) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.owners[slot]
}

// slots asks a node who has which slots, and which nodes there are.
func (a *access) slots(ctx context.Context, addr string) (
	owners [slotmap.SlotCount]string, all []string, err error,
) {
	c, err := a.dial(ctx, addr)
	if err != nil {
		return owners, nil, err
	}
	defer c.Close()
	reply, err := c.Ask("CLUSTER", "SLOTS")
	if fromStandalonePort(err) {
		for slot := range owners { // a standalone port takes all keys
			owners[slot] = addr
		}
		return owners, []string{addr}, nil
	}
	if err != nil {
		return owners, nil, err
	}
	host, _, _ := net.SplitHostPort(addr)
	for _, r := range reply.Array() {
		parts := r.Array()
		if len(parts) < 3 {
			return owners, nil, fmt.Errorf("CLUSTER SLOTS answers %s", reply)
		}
		for i, node := range parts[2:] {
			at := node.Array()
			if len(at) < 2 {
				return owners, nil, fmt.Errorf("CLUSTER SLOTS answers %s", reply)
			}
			name := at[0].String()
			if at[0].IsNull() || name == "" || name == "?" { // means the host that we asked
				name = host
			}
			node := net.JoinHostPort(name, strconv.Itoa(at[1].Integer()))
			if !slices.Contains(all, node) {
				all = append(all, node)
			}
			last := min(parts[1].Integer(), slotmap.SlotCount-1)
			// the first is the master
			for slot := parts[0].Integer(); i == 0 && slot <= last; slot++ {
				owners[slot] = node
			}
		}
	}
	return owners, all, nil
}

// isEmpty reports whether no master has any key.
func (t *target) isEmpty(ctx context.Context) (bool, error) {
	t.mu.Lock()
	masters := slices.Compact(slices.Sorted(slices.Values(t.owners[:])))
	t.mu.Unlock()
	for _, addr := range masters {
		if addr == "" {
			return false, errors.New("there are slots that no master has: " +
				"form the cluster first, or send a single node CLUSTER ADDSLOTSRANGE 0 16383")
		}
		c, err := t.access.dial(ctx, addr)
		if err != nil {
			return false, err
		}
		defer c.Close()
		keyspace, err := c.Text("INFO", "keyspace")
		if err != nil || strings.Contains(keyspace, "keys=") {
			return false, err
		}
	}
	return true, nil
}

// ask runs a command without keys on the first node that answers.
func (t *target) ask(ctx context.Context, words ...string) (resp.Value, error) {
	err := errors.New("no node answers")
	for _, addr := range t.nodes() {
		var c *client.Conn
		if c, err = t.access.dial(ctx, addr); err != nil {
			continue
		}
		defer c.Close()
		return c.Ask(words...)
	}
	return resp.Value{}, err
}

// hasDatabase returns an error unless the cluster accepts SELECT db.
func (t *target) hasDatabase(ctx context.Context, db int) error {
	_, err := t.ask(ctx, "SELECT", strconv.Itoa(db))
	if err != nil {
		return fmt.Errorf("the file has keys in database %d, which the cluster does not give: %w. "+
			"Start its nodes with --databases %d", db, err, db+1)
	}
	return nil
}

// sender sends requests of one goroutine.
type sender struct {
	target *target
	links  map[string]*link // by address
	out    []byte           // what is being sent; kept for its memory
}

func newSender(t *target) *sender { return &sender{target: t, links: map[string]*link{}} }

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
		if ctx.Err() != nil { // the import has ended: send nothing more
			return context.Cause(ctx)
		}
		left, cause, err := s.round(ctx, requests, answered)
		if err != nil || len(left) == 0 {
			return err
		}
		if len(left) < len(requests) {
			last = time.Now()
		}
		if time.Since(last) > retryTimeout {
			return fmt.Errorf("no success for %v: %w (if a group has no master, raft_pending in "+
				"INFO raft says so on its nodes: see \"A majority is lost\" in docs/runbook.md)",
				retryTimeout, cause)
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
// error that ends the import.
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
		c, err := s.target.access.dial(ctx, addr)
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
	if err := l.Send(s.out, retryTimeout).Err; err != nil {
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
