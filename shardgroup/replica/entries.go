package replica

import (
	"bufio"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/resp/long"
)

// How AppendEntries travel. Nearly all that members say to each other is AppendEntries: entries,
// and heartbeats. The library looks up how to encode them field by field, each with its name, which
// took a twelfth of the processor time of a write and most of that of an idle cluster. So these
// requests have connections and an encoding of their own; everything else is the library's
// (docs/adr/0055). entries_wire.go has the encoding.
//
//  1. Such a connection begins like all of the group's. Then the side that has dialed sends a byte
//     that is no request of the library's (greeting). The other side answers with the same.
//  2. The leader sends one request and waits for its answer (exchange), or, once the peer keeps up,
//     sends the next one without waiting (pipeline).
//  3. The other side's library sees nothing of that: its goroutine for the connection is in the
//     stream's first Read, and serves the requests from there (serveEntries). It passes them to the
//     filter, like all others, and answers them in their order. Only the checks of a read
//     (round.go) it answers itself.
//
// A request does not time out while its bytes reach the peer and this member leads in its term
// (patientConn). Giving up would not free a narrow link: the kernel goes on sending what a
// closed connection holds, so each attempt would share the link with all earlier ones.

const (
	greeting      = 'E'
	entryBuffer   = 32 << 10  // bytes of the read buffer for requests
	answerBuffer  = 512       // bytes of the read buffer for answers
	keptBuffer    = 256 << 10 // bytes of memory that a connection keeps for what it sends next
	writeBytes    = 256 << 10 // bytes written at once, each with a deadline of its own
	deadlineSlack = 4         // a deadline may be off by 1/deadlineSlack, to be set less often
)

// entryConn is the leader's end of a connection for entries. One goroutine sends, one reads.
type entryConn struct {
	net.Conn               // the raw connection, without the stream's deadlines
	stream   net.Conn      // wraps Conn; used only to close it
	limit    time.Duration // for a request, besides what its size needs
	in       *bufio.Reader
	out      long.Parts
	dialed   time.Time
	until    time.Time // the deadline for sending

	term atomic.Uint64 // of the latest request
}

// entryConns pools idle connections.
type entryConns struct {
	mu   sync.Mutex // guards what follows
	idle map[string][]*entryConn
}

// entryConn returns an idle connection to a peer, or a new one.
func (t *transport) entryConn(peer string) (*entryConn, error) {
	if c := t.entryConns.take(peer); c != nil {
		return c, nil
	}
	return t.dialEntries(peer)
}

// dialAhead puts into the pool the connections that a leader needs for a peer: one for heartbeats,
// one for entries. A leader that began to dial when it is elected would hear from nobody for five
// round trips, and over long links step down before that. If a dial fails the leader repeats it.
func (t *transport) dialAhead(peer string) {
	const needed = 2
	var dials sync.WaitGroup
	for range needed - t.entryConns.fresh(peer) {
		dials.Go(func() {
			if c, err := t.dialEntries(peer); err == nil {
				t.entryConns.put(peer, c)
			}
		})
	}
	dials.Wait()
}

// dialEntries makes a new connection.
func (t *transport) dialEntries(peer string) (*entryConn, error) {
	limit := t.streams.limit
	dialed, err := t.streams.Dial(raft.ServerAddress(peer), limit)
	if err != nil {
		return nil, err
	}
	conn := dialed.(*stream).Conn
	if err := greet(conn, limit); err != nil {
		_ = dialed.Close()
		return nil, err
	}
	c := &entryConn{
		Conn: conn, stream: dialed, limit: limit, in: bufio.NewReaderSize(conn, answerBuffer),
		dialed: time.Now(),
	}
	if e, ok := conn.(patientConn); ok {
		e.FollowProgress(func() time.Duration {
			if !t.leads(c.term.Load(), peer) {
				return 0 // the rest of the request would only delay those of the next term
			}
			return c.limit
		})
	}
	return c, nil
}

// patientConn is a connection that can count its deadlines from when written bytes last
// reached the peer. Those of the bus can.
type patientConn interface {
	FollowProgress(limit func() time.Duration)
	Unacknowledged() bool
}

// lost reports whether a request has failed with err because the network has lost its packets. If
// the peer is only slow to answer, its machine has acknowledged them. With a long deadline the
// kernel may give up first.
func (c *entryConn) lost(err error) bool {
	p, ok := c.Conn.(patientConn)
	return errors.Is(err, syscall.ETIMEDOUT) || ok && p.Unacknowledged()
}

// Close closes the connection.
func (c *entryConn) Close() error { return c.stream.Close() }

func greet(conn net.Conn, limit time.Duration) error {
	answer := []byte{greeting}
	if err := conn.SetDeadline(time.Now().Add(limit)); err != nil {
		return err
	}
	if _, err := conn.Write(answer); err != nil {
		return err
	}
	if _, err := io.ReadFull(conn, answer); err != nil {
		return err
	}
	return conn.SetDeadline(time.Time{})
}

func (e *entryConns) take(peer string) (c *entryConn) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if n := len(e.idle[peer]); n > 0 {
		c = e.idle[peer][n-1]
		e.idle[peer] = e.idle[peer][:n-1]
	}
	return c
}

func (e *entryConns) put(peer string, c *entryConn) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.idle == nil {
		e.idle = make(map[string][]*entryConn)
	}
	if len(e.idle[peer]) >= maxPool {
		_ = e.idle[peer][0].Close()
		e.idle[peer] = slices.Delete(e.idle[peer], 0, 1)
	}
	e.idle[peer] = append(e.idle[peer], c)
}

// fresh counts the idle connections to a peer that were dialed lately. Older ones may be dead.
func (e *entryConns) fresh(peer string) (n int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, c := range e.idle[peer] {
		if time.Since(c.dialed) < idleLimit {
			n++
		}
	}
	return n
}

// discard closes the idle connections to a peer. When one has failed the others are likely dead
// too, and each might take a time-out to show it.
func (e *entryConns) discard(peer string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, c := range e.idle[peer] {
		_ = c.Close()
	}
	delete(e.idle, peer)
}

// send writes a request.
func (c *entryConn) send(req *raft.AppendEntriesRequest) error {
	c.term.Store(req.Term)
	defer c.out.Reset(keptBuffer)
	encodeRequest(&c.out, req)
	for part := range c.out.All {
		if err := c.write(part); err != nil {
			return err
		}
	}
	return nil
}

func (c *entryConn) write(b []byte) error {
	for len(b) > 0 {
		if now := time.Now(); c.until.Sub(now) < c.limit {
			c.until = now.Add(c.limit + c.limit/deadlineSlack)
			if err := c.SetWriteDeadline(c.until); err != nil {
				return err
			}
		}
		n, err := c.Write(b[:min(len(b), writeBytes)])
		if err != nil {
			return err
		}
		b = b[n:]
	}
	return nil
}

// allowed is how long the answer to a request may take.
func (c *entryConn) allowed(bytes int) time.Duration {
	return c.limit + time.Duration(bytes)*time.Second/ackRate
}

// ask sends a request and waits for its answer. extra is added to each of its deadlines.
func (c *entryConn) ask(
	req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse, extra time.Duration,
) (refused, err error) {
	if extra > 0 {
		c.limit += extra
		defer func() { c.limit, c.until = c.limit-extra, time.Time{} }()
	}
	if err := c.send(req); err != nil {
		return nil, err
	}
	if err := c.SetReadDeadline(time.Now().Add(c.allowed(requestBytes(req)))); err != nil {
		return nil, err
	}
	return readAnswer(c.in, resp)
}

// exchange sends one request and waits for the answer, with exclusive use of a pooled connection.
func (t *transport) exchange(
	id raft.ServerID, target raft.ServerAddress,
	req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	if t.exposed.has(hazardHeartbeats) {
		return t.NetworkTransport.AppendEntries(id, target, req, resp)
	}
	var loss time.Duration
	if len(req.Entries) > 0 {
		defer func() { t.noteAttempt(string(id), req.Term, loss) }()
	}
	c, err := t.entryConn(string(target))
	if err != nil {
		return err
	}
	extensions, bytes, began := &t.streams.extensions, requestBytes(req), time.Now()
	extra := extensions.of(string(target), bytes)
	refused, err := c.ask(req, resp, extra)
	extensions.note(string(target), bytes, time.Since(began), err)
	if err != nil {
		if c.lost(err) { // a request that took longer than its limit was arriving at first
			loss = min(time.Since(began), c.limit+extra)
		}
		_ = c.Close()
		t.entryConns.discard(string(target))
		return err
	}
	t.entryConns.put(string(target), c)
	return refused
}

// serveEntries answers the requests of a connection until it is closed.
func (t *transport) serveEntries(conn net.Conn) error {
	out := []byte{greeting}
	in := bufio.NewReaderSize(conn, entryBuffer)
	for {
		if _, err := conn.Write(out); err != nil {
			return err
		}
		req, err := readRequest(in)
		if err != nil {
			return err
		}
		if t.answersCheck(req) {
			resp := raft.AppendEntriesResponse{Term: req.Term, Success: true}
			out = appendAnswer(out[:0], raft.RPCResponse{Response: &resp})
			continue
		}
		answer := make(chan raft.RPCResponse, 1)
		select {
		case t.filter.entries <- raft.RPC{Command: req, RespChan: answer}:
		case <-t.done:
			return ErrClosed
		}
		select {
		case a := <-answer:
			out = appendAnswer(out[:0], a)
		case <-t.done:
			return ErrClosed
		}
	}
}

// pipelined is how many requests may be on their way to a peer.
const pipelined = 2

var errPipelineClosed = errors.New("the pipeline is closed")

// pipeline sends AppendEntries to one peer without waiting for the answers. The library's goroutine
// for the peer sends; another one reads the answers, records what they prove, and passes them on.
type pipeline struct {
	conn      *entryConn
	transport *transport
	peer      string
	underWay  chan struct{} // has a token for each request that is on its way
	out       chan raft.AppendFuture
	stop      chan struct{} // closed by Close
	broken    chan struct{} // closed when no answers come any more
	once      sync.Once
	told      atomic.Uint64 // the latest result of covered that the library has processed

	mu    sync.Mutex // guards what follows
	sent  []*sentEntries
	bytes int       // of their entries
	due   time.Time // when the next answer has to be there, if one is awaited
	alarm time.Time // the connection's deadline for reading
}

// sentEntries is a request in the pipeline and, later, its answer. It is a raft.AppendFuture.
type sentEntries struct {
	req     *raft.AppendEntriesRequest
	resp    *raft.AppendEntriesResponse
	started moment
	err     error
}

func (s *sentEntries) Start() time.Time                      { return s.started.at }
func (s *sentEntries) Request() *raft.AppendEntriesRequest   { return s.req }
func (s *sentEntries) Response() *raft.AppendEntriesResponse { return s.resp }
func (s *sentEntries) Error() error                          { return s.err }

// AppendEntriesPipeline opens a pipeline to a peer.
func (t *transport) AppendEntriesPipeline(
	_ raft.ServerID, target raft.ServerAddress,
) (raft.AppendPipeline, error) {
	conn, err := t.entryConn(string(target))
	if err != nil {
		return nil, err
	}
	p := &pipeline{
		conn: conn, transport: t, peer: string(target), underWay: make(chan struct{}, pipelined),
		out: make(chan raft.AppendFuture), stop: make(chan struct{}), broken: make(chan struct{}),
	}
	t.pipes.Go(p.forward)
	return p, nil
}

// AppendEntries sends entries without waiting for the answer. A request that says nothing new is
// delayed (awaitEntries); if new entries come the library sends them next, and this request is
// dropped. The library looks at the answers only where Consumer delivers them.
func (p *pipeline) AppendEntries(
	req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	p.transport.feeder.delayAndFill(p.peer, req)
	if err := p.transport.feeder.member.delayEntries(p.peer, req); err != nil {
		return nil, err
	}
	if err := p.transport.feeder.member.cutAtRemoval(p.peer, req); err != nil {
		return nil, err
	}
	if err := p.transport.maySend(req.Term); err != nil {
		return nil, err
	}
	p.transport.flusher.capCommit(req)
	p.transport.suspects.hideSkipped(req)
	if p.isRedundant(req) && !p.transport.awaitEntries(p.peer, req, p.broken) {
		return nil, nil
	}
	select {
	case p.underWay <- struct{}{}:
	case <-p.broken:
		return nil, errPipelineClosed
	case <-p.stop:
		return nil, errPipelineClosed
	}
	p.expectAnswer(&sentEntries{req: req, resp: resp, started: p.transport.evidence.start()})
	err := p.conn.send(req)
	if err != nil {
		p.transport.feeder.hurry()
	}
	return nil, err
}

// isRedundant reports whether the peer has and knows everything that a request tells it.
func (p *pipeline) isRedundant(req *raft.AppendEntriesRequest) bool {
	last := req.PrevLogEntry
	return len(req.Entries) == 0 && p.told.Load() >= last && req.LeaderCommitIndex >= last
}

// expectAnswer records a request that is about to be sent, and when its answer is due. It does not
// extend the read deadline for each request: when the deadline passes, overdue checks p.due.
func (p *pipeline) expectAnswer(s *sentEntries) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sent = append(p.sent, s)
	p.bytes += requestBytes(s.req)
	p.due = s.started.at.Add(p.conn.allowed(p.bytes))
	if p.alarm.IsZero() || p.due.Before(p.alarm) {
		p.alarm = p.due
		_ = p.conn.SetReadDeadline(p.alarm)
	}
}

// overdue reports whether an answer is overdue after the connection's deadline has passed, and sets
// the next one if not.
func (p *pipeline) overdue() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.sent) > 0 && !time.Now().Before(p.due) {
		return true
	}
	p.alarm = time.Time{} // none, as long as nothing is awaited
	if len(p.sent) > 0 {
		p.alarm = p.due
	}
	_ = p.conn.SetReadDeadline(p.alarm)
	return false
}

// answered takes out the request that was sent first. nil: there is none.
func (p *pipeline) answered() *sentEntries {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.sent) == 0 {
		return nil
	}
	s := p.sent[0]
	p.sent = slices.Delete(p.sent, 0, 1)
	p.bytes -= requestBytes(s.req)
	p.due = time.Now().Add(p.conn.allowed(p.bytes)) // counted from the last progress
	<-p.underWay
	return s
}

// next waits for the next answer and returns its request, with an error if the connection has
// failed. It returns nil if the connection has ended and no request is outstanding.
func (p *pipeline) next() *sentEntries {
	_, err := p.conn.in.Peek(1)
	for errors.Is(err, os.ErrDeadlineExceeded) && !p.overdue() {
		_, err = p.conn.in.Peek(1)
	}
	var resp raft.AppendEntriesResponse
	var refused error
	if err == nil {
		refused, err = readAnswer(p.conn.in, &resp)
	}
	s := p.answered()
	if err != nil || s == nil {
		_ = p.conn.Close()
		p.stopSending()
		p.transport.feeder.hurry()
	}
	if s != nil {
		*s.resp = resp
		s.err = errors.Join(refused, err)
	}
	return s
}

// stopSending makes AppendEntries fail rather than wait.
func (p *pipeline) stopSending() {
	select {
	case <-p.broken:
	default:
		close(p.broken)
	}
}

// Consumer delivers the answers.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.out }

// Close ends the pipeline.
func (p *pipeline) Close() error {
	p.once.Do(func() { close(p.stop) })
	return p.conn.Close()
}

// forward records each answer and passes it to the library. After the first failure the library
// stops receiving answers, but may go on sending for a while. forward keeps reading them: otherwise
// the sender would block for ever, and the peer would never get an entry again.
func (p *pipeline) forward() {
	out := p.out       // nil once the library has stopped receiving
	var learned uint64 // covered of the previous answer
	for s := p.next(); s != nil; s = p.next() {
		p.conclude(s)
		if out == nil {
			continue
		}
		select {
		case out <- s: // so the library has processed the previous answer
			p.told.Store(learned)
			learned = covered(s)
		case <-p.stop:
			return
		}
		if !p.transport.exposed.has(hazardLostAnswers) && (s.err != nil || !s.resp.Success) {
			out = nil
		}
	}
}

func (p *pipeline) conclude(s *sentEntries) {
	if s.err != nil {
		p.transport.feeder.hurry()
		return
	}
	p.transport.conclude(p.peer, s.req, s.resp, s.started, true)
}

// covered returns the index up to which the answer proves that the peer has the log and knows it to
// be committed.
func covered(s *sentEntries) uint64 {
	if s.err != nil || !s.resp.Success {
		return 0
	}
	return min(s.req.LeaderCommitIndex, s.req.PrevLogEntry+uint64(len(s.req.Entries)))
}
