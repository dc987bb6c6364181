package replica

import (
	"bufio"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Connections for AppendEntries. They begin like all of the group's, and the one who has dialed
// says a byte that is no request of the library's (greeting). The other side's library sees nothing
// of that: its goroutine for the connection is in the stream's first Read, and serves the requests
// from there. It passes them to the filter, like all others, and answers them in their order.
//
// A build that does not know the greeting closes the connection. If it does so twice, since a
// member that stops closes its connections too, it gets the library's requests for oldPeerTime.

const (
	greeting      = 'E'
	oldPeerTime   = time.Minute
	entryBuffer   = 32 << 10  // bytes read at once by who gets entries
	answerBuffer  = 512       // by who gets answers
	keptBuffer    = 256 << 10 // bytes of memory that a connection keeps for what it sends next
	writeStep     = 256 << 10 // bytes written at once, each with a deadline of its own
	deadlineSlack = 4         // the part of a limit by which deadlines are set too late or too early
)

var errOldPeer = errors.New("the other member's build has no connections for entries")

// entryConn is such a connection at the side that asks. One goroutine sends, one reads.
type entryConn struct {
	net.Conn               // below the stream, which has deadlines for the library's requests
	stream   net.Conn      // which is closed
	limit    time.Duration // for a request, besides what its size needs
	in       *bufio.Reader
	out      []byte
	until    time.Time // the deadline for sending
}

// entryConns are those that nobody uses, and who has none.
type entryConns struct {
	mu   sync.Mutex // guards what follows
	idle map[string][]*entryConn
	old  map[string]time.Time // until when a peer gets the library's requests
}

// entryConn returns an idle connection to a peer, or a new one.
func (t *transport) entryConn(peer string) (*entryConn, error) {
	c, old := t.entryConns.take(peer)
	switch {
	case old || t.exposed.has(hazardOldBuild):
		return nil, errOldPeer
	case c != nil:
		return c, nil
	}
	c, err := t.dialEntries(peer)
	if errors.Is(err, io.EOF) {
		c, err = t.dialEntries(peer)
	}
	if errors.Is(err, io.EOF) {
		t.entryConns.noteOld(peer)
		return nil, errOldPeer
	}
	return c, err
}

// dialEntries makes a new connection. io.EOF: the peer has closed it at the greeting.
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
	return &entryConn{
		Conn: conn, stream: dialed, limit: limit, in: bufio.NewReaderSize(conn, answerBuffer),
	}, nil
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

func (e *entryConns) take(peer string) (c *entryConn, old bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if until, ok := e.old[peer]; ok {
		if time.Now().Before(until) {
			return nil, true
		}
		delete(e.old, peer)
	}
	if n := len(e.idle[peer]); n > 0 {
		c = e.idle[peer][n-1]
		e.idle[peer] = e.idle[peer][:n-1]
	}
	return c, false
}

func (e *entryConns) put(peer string, c *entryConn) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.idle == nil {
		e.idle = make(map[string][]*entryConn)
	}
	if len(e.idle[peer]) >= maxPool {
		_ = c.Close()
		return
	}
	e.idle[peer] = append(e.idle[peer], c)
}

func (e *entryConns) noteOld(peer string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.old == nil {
		e.old = make(map[string]time.Time)
	}
	e.old[peer] = time.Now().Add(oldPeerTime)
}

// send writes a request.
func (c *entryConn) send(req *raft.AppendEntriesRequest) error {
	b := appendRequest(c.out[:0], req)
	if c.out = b; cap(b) > keptBuffer {
		c.out = nil
	}
	for len(b) > 0 {
		if now := time.Now(); c.until.Sub(now) < c.limit {
			c.until = now.Add(c.limit + c.limit/deadlineSlack)
			if err := c.SetWriteDeadline(c.until); err != nil {
				return err
			}
		}
		n, err := c.Write(b[:min(len(b), writeStep)])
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

// ask sends a request and waits for its answer.
func (c *entryConn) ask(
	req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) (refused, err error) {
	if err := c.send(req); err != nil {
		return nil, err
	}
	if err := c.SetReadDeadline(time.Now().Add(c.allowed(requestBytes(req)))); err != nil {
		return nil, err
	}
	return readAnswer(c.in, resp)
}

// exchange makes one request, on a connection that nobody else uses meanwhile.
func (t *transport) exchange(
	id raft.ServerID, target raft.ServerAddress,
	req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	c, err := t.entryConn(string(target))
	if errors.Is(err, errOldPeer) {
		return t.NetworkTransport.AppendEntries(id, target, req, resp)
	}
	if err != nil {
		return err
	}
	refused, err := c.ask(req, resp)
	if err != nil {
		_ = c.Close()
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
