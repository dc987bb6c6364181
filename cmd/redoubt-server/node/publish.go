package node

import (
	"context"
	"encoding/binary"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/metaraft/topology"
	"github.com/redoubtdb/redoubt/resp/server"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// methodPublish is the call that carries messages to another node, which delivers them to its own
// subscribers. A node that does not know it has no subscribers.
const methodPublish = "publish"

// Limits of the queue for one node.
const (
	maxQueuedBytes  = 32 << 20
	maxCarriedBytes = 1 << 20 // in one call, unless it carries a single message
	unreachedPause  = 100 * time.Millisecond
)

// peers forwards the messages published here to the other nodes. Each node has a queue and, while
// the queue is not empty, a goroutine that makes one call at a time. So messages stay in order, and
// a slow or dead node delays no other. Messages that do not fit into the queue, or whose call
// fails, are lost to that node's subscribers.
//
// A failed call may still arrive when a broken link recovers, after newer calls have gone over
// another connection. So calls are numbered, and the receiver drops a call that arrives after a
// newer one (senders).
type peers struct {
	*process.Process
	topology *topology.Topology
	id       uint64 // of this process, for the numbers of its calls

	mu     sync.Mutex // guards queues, what they hold, calls and wanted
	queues map[string]*queue
	calls  uint64                       // so far
	wanted map[slotmap.NodeID]time.Time // until when nodes want all sharded messages

	silent silentNodes // see ask.go
}

var _ server.Peers = (*peers)(nil)

// queue has the messages that wait to be sent to one node, encoded by appendMessage.
type queue struct {
	messages [][]byte
	bytes    int
	sending  bool // a goroutine runs send for this queue
	failing  bool // the last call failed
	lost     int  // messages since the node was last reached
}

// Publish implements server.Peers.
func (p *peers) Publish(sharded bool, channel, message []byte) {
	m, self := p.topology.Map(), p.topology.Self()
	if len(m.Nodes()) < 2 {
		return
	}
	group, record := slotmap.GroupID(""), appendMessage(nil, sharded, channel, message)
	if sharded {
		group = m.Owner(slotmap.KeySlot(channel))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, n := range m.Nodes() {
		if n.ID != self && (!sharded || n.Group == group || p.wantsShards(n.ID)) {
			p.enqueue(m, n.ServerID(), record)
		}
	}
}

// methodWantShards asks for all sharded messages, for wantShardsTime. A node calls it each second
// while clients of its standalone ports listen to shard channels.
const (
	methodWantShards = "publish.want-shards"
	wantShardsTime   = 10 * time.Second
)

// WantShardMessages implements server.Peers.
func (p *peers) WantShardMessages(ctx context.Context) { p.Ask(ctx, methodWantShards, nil) }

func (p *peers) serveWantShards(_ context.Context, from bus.Identity, _ []byte) ([]byte, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.wanted, func(id slotmap.NodeID, _ time.Time) bool { return !p.wantsShards(id) })
	p.wanted[slotmap.NodeID(from.Node)] = time.Now().Add(wantShardsTime)
	return nil, nil
}

// wantsShards reports whether a node wants all sharded messages. The caller holds mu.
func (p *peers) wantsShards(id slotmap.NodeID) bool {
	until, asked := p.wanted[id]
	return asked && time.Now().Before(until)
}

// enqueue adds a message to a node's queue. The caller holds mu.
func (p *peers) enqueue(m *slotmap.Map, serverID string, record []byte) {
	q := p.queues[serverID]
	if q == nil {
		p.forgetFormer(m)
		q = &queue{}
		p.queues[serverID] = q
	}
	if q.bytes+len(record) > maxQueuedBytes {
		q.lost++
		return
	}
	q.messages, q.bytes = append(q.messages, record), q.bytes+len(record)
	if !q.sending {
		q.sending = true
		p.Background(func() { p.send(serverID, q) })
	}
}

// forgetFormer drops the queues of nodes that are in the map no more. The caller holds mu.
func (p *peers) forgetFormer(m *slotmap.Map) {
	for id, q := range p.queues {
		if !q.sending && m.ByServerID(id) == nil {
			delete(p.queues, id)
		}
	}
}

// send empties a queue.
func (p *peers) send(serverID string, q *queue) {
	for {
		body, count := p.take(q)
		if count == 0 {
			return
		}
		ctx, cancel := context.WithTimeout(p.Ctx, p.NodeTimeout())
		_, err := p.Bus.Call(ctx, serverID, methodPublish, body)
		cancel()
		if errors.Is(err, bus.ErrNoMethod) { // that node is starting, and has no subscribers
			err = nil
		}
		p.noteOutcome(serverID, q, count, err)
		if err != nil {
			process.Sleep(p.Ctx, unreachedPause)
		}
	}
}

// take removes the next messages from a queue and returns them as the body of a call. If count is 0
// it has cleared q.sending, and the caller must end.
func (p *peers) take(q *queue) (body []byte, count int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(q.messages) == 0 || p.Ctx.Err() != nil {
		q.sending = false
		return nil, 0
	}
	size := 0
	for _, record := range q.messages {
		if count > 0 && size+len(record) > maxCarriedBytes {
			break
		}
		size += len(record)
		count++
	}
	body = make([]byte, 0, size+maxNumberBytes)
	p.calls++
	body = callNumber{p.id, p.calls}.append(body)
	for i, record := range q.messages[:count] {
		body = append(body, record...)
		q.messages[i] = nil
	}
	q.messages, q.bytes = q.messages[count:], q.bytes-size
	return body, count
}

// noteOutcome notes what became of a call. The log has a line when messages begin to be lost, and
// one when they arrive again.
func (p *peers) noteOutcome(serverID string, q *queue, count int, err error) {
	p.mu.Lock()
	before, failing := q.lost, q.failing
	q.failing = err != nil
	if q.lost = 0; err != nil {
		q.lost = before + count
	}
	p.mu.Unlock()
	switch {
	case err != nil && !failing && p.Ctx.Err() == nil:
		level := slog.LevelWarn
		if errors.Is(err, bus.ErrNotSent) { // a node that is not reached has a line of its own
			level = LevelVerbose
		}
		p.Log.Log(p.Ctx, level, "published messages do not reach a node", "server", serverID,
			"error", err)
	case err == nil && before > 0:
		p.Log.Info("published messages reach a node again", "server", serverID, "lost", before)
	}
}

// handle lets s deliver what other nodes publish.
func (p *peers) handle(s *server.Server) {
	var known senders
	deliver := func(messages []byte) error {
		return eachMessage(messages, func(sharded bool, channel, message []byte) {
			s.Deliver(sharded, channel, message)
		})
	}
	p.Bus.Handle(methodWantShards, p.serveWantShards)
	p.Bus.Handle(methodPublish,
		func(ctx context.Context, from bus.Identity, body []byte) ([]byte, error) {
			return nil, known.take(ctx, from.ServerID(), body, deliver)
		})
}

// callNumber identifies a call by the sending process and a sequence number.
type callNumber struct{ process, call uint64 }

// numberKind is the first byte of a numbered call. A message begins with 0 or 1.
const (
	numberKind     = 2
	maxNumberBytes = 1 + 2*binary.MaxVarintLen64
)

func (n callNumber) append(b []byte) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(append(b, numberKind), n.process), n.call)
}

// cutNumber takes the number of a call from its body; ok is false if it has none.
func cutNumber(body []byte) (n callNumber, rest []byte, ok bool) {
	if len(body) == 0 || body[0] != numberKind {
		return n, body, false
	}
	process, size := binary.Uvarint(body[1:])
	rest = body[1+max(size, 0):]
	call, more := binary.Uvarint(rest)
	if size <= 0 || more <= 0 {
		return n, body, false
	}
	return callNumber{process, call}, rest[more:], true
}

// senders are the nodes whose messages have come, with the latest call of each.
type senders struct {
	mu  sync.Mutex // guards all
	all map[string]*sender
}

type sender struct {
	lock   chan struct{} // guards the rest, and is held while messages are delivered
	last   callNumber
	former []uint64 // processes that ran on the node before, the latest last
}

// maxFormer is how many processes of a node are remembered.
const maxFormer = 8

// take delivers the messages of a call unless a newer one has come from the same node. A call that
// its sender has given up waits no longer, or such calls would pile up behind a slow delivery.
func (s *senders) take(
	ctx context.Context, from string, body []byte, deliver func(messages []byte) error,
) error {
	n, messages, ok := cutNumber(body)
	if !ok {
		return deliver(body)
	}
	s.mu.Lock()
	if s.all == nil {
		s.all = make(map[string]*sender)
	}
	if s.all[from] == nil {
		s.all[from] = &sender{lock: make(chan struct{}, 1), last: callNumber{process: n.process}}
	}
	one := s.all[from]
	s.mu.Unlock()
	if !one.acquire(ctx) {
		return ctx.Err()
	}
	defer func() { <-one.lock }()
	if !one.follows(n) {
		return nil
	}
	return deliver(messages)
}

// acquire takes the lock if it is free, or becomes free before ctx ends.
func (s *sender) acquire(ctx context.Context) bool {
	select {
	case s.lock <- struct{}{}:
		return true
	default:
	}
	select {
	case s.lock <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// follows notes a call, and reports whether it is newer than all before.
func (s *sender) follows(n callNumber) bool {
	switch {
	case n.process == s.last.process:
		if n.call <= s.last.call {
			return false
		}
	case slices.Contains(s.former, n.process):
		return false
	default:
		s.former = append(s.former, s.last.process)
		s.former = s.former[max(0, len(s.former)-maxFormer):]
	}
	s.last = n
	return true
}

// appendMessage appends a message: 1 if it is sharded and 0 otherwise, then channel and text, each
// after its length.
func appendMessage(b []byte, sharded bool, channel, text []byte) []byte {
	kind := byte(0)
	if sharded {
		kind = 1
	}
	b = append(b, kind)
	b = append(binary.AppendUvarint(b, uint64(len(channel))), channel...)
	return append(binary.AppendUvarint(b, uint64(len(text))), text...)
}

var errMessages = errors.New("malformed messages")

// eachMessage reads what appendMessage has written, once or several times.
func eachMessage(b []byte, deliver func(sharded bool, channel, text []byte)) error {
	field := func() (f []byte, ok bool) {
		n, size := binary.Uvarint(b)
		if size <= 0 || n > uint64(len(b)-size) {
			return nil, false
		}
		f, b = b[size:size+int(n)], b[size+int(n):]
		return f, true
	}
	for len(b) > 0 {
		kind := b[0]
		b = b[1:]
		channel, ok1 := field()
		text, ok2 := field()
		if kind > 1 || !ok1 || !ok2 {
			return errMessages
		}
		deliver(kind == 1, channel, text)
	}
	return nil
}
