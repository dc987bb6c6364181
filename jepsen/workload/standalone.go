package workload

import (
	"bytes"
	"context"
	"math/rand/v2"
	"net"
	"reflect"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// Standalone is how clients reach the standalone ports of a cluster. It reads along on their
// connections, and keeps the errors that such a port should not give. So it also sees those that a
// library hides, and those inside transactions and pipelines.
type Standalone struct {
	Addrs   []string
	Timeout time.Duration // for an answer

	dial client.Dial

	mu       sync.Mutex // guards what follows
	conns    map[*tapped]bool
	troubles []Trouble
	closed   bool
}

// Trouble is an error reply of a standalone port that lets its client feel the cluster.
type Trouble struct {
	Addr, Text string
	Sent, Came time.Time // Sent: when the client last wrote
}

// forbidden begins the errors that a standalone port never gives.
var forbidden = []string{
	"MOVED ", "ASK ", "TRYAGAIN", "CLUSTERDOWN", "LOADING", "READONLY", "UNBLOCKED", "MASTERDOWN",
}

// Forbidden reports whether no fault excuses the error.
func (t Trouble) Forbidden() bool {
	return slices.ContainsFunc(forbidden, func(p string) bool { return strings.HasPrefix(t.Text, p) })
}

// Indeterminate reports whether the error says that the command may have run.
func (t Trouble) Indeterminate() bool { return strings.HasPrefix(t.Text, indeterminate) }

// timedOut reports whether the error says that no master was found in time.
func (t Trouble) timedOut() bool { return strings.Contains(t.Text, "standalone-timeout") }

// NewStandalone returns the way to some standalone ports.
func NewStandalone(dial client.Dial, addrs []string, timeout time.Duration) *Standalone {
	return &Standalone{Addrs: addrs, Timeout: timeout, dial: dial, conns: make(map[*tapped]bool)}
}

// NewClient returns a client that begins at any port, and goes to another one after an error.
func (s *Standalone) NewClient(r *rand.Rand) *client.Cluster {
	addrs := slices.Clone(s.Addrs)
	r.Shuffle(len(addrs), reflect.Swapper(addrs))
	return client.NewCluster(s.Dial, addrs, s.Timeout)
}

// Dial is a client.Dial.
func (s *Standalone) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := s.dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		_ = conn.Close()
		return nil, net.ErrClosed
	}
	t := &tapped{Conn: conn, of: s, addr: addr}
	s.conns[t] = true
	if socket, ok := conn.(syscall.Conn); ok {
		return tappedSocket{t, socket}, nil
	}
	return t, nil
}

// TakeTroubles returns those that have come since the last call.
func (s *Standalone) TakeTroubles() (all []Trouble) {
	s.mu.Lock()
	defer s.mu.Unlock()
	all, s.troubles = s.troubles, nil
	return all
}

// Waiting lists the ports at which a client has been waiting for bytes since before some moment.
func (s *Standalone) Waiting(since time.Time) (addrs []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for t := range s.conns {
		if !t.reading.IsZero() && t.reading.Before(since) {
			addrs = append(addrs, t.addr)
		}
	}
	return addrs
}

// Close ends all connections, and refuses new ones.
func (s *Standalone) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for t := range s.conns {
		_ = t.Conn.Close()
	}
}

// maxTroubleBytes is how much of a line is kept.
const maxTroubleBytes = 300

// tapped is a connection whose replies are read along.
type tapped struct {
	net.Conn
	of   *Standalone
	addr string

	// Guarded by of.mu:
	sent    time.Time // of the last write
	unknown time.Time // of the last write that was answered INDETERMINATE
	reading time.Time // since when a Read waits; zero if none does
	line    []byte    // the beginning of the line that is being read
}

// tappedSocket lets clients find out that an idle socket has ended.
type tappedSocket struct {
	*tapped
	syscall.Conn
}

func (t *tapped) stamp(field *time.Time) {
	t.of.mu.Lock()
	defer t.of.mu.Unlock()
	*field = time.Now()
}

func (t *tapped) Write(b []byte) (int, error) {
	t.stamp(&t.sent)
	return t.Conn.Write(b)
}

// Read takes each line that begins with "-" for an error. No workload has a value that looks like
// one of those that are kept.
func (t *tapped) Read(b []byte) (int, error) {
	t.stamp(&t.reading)
	n, err := t.Conn.Read(b)
	t.of.mu.Lock()
	defer t.of.mu.Unlock()
	t.reading = time.Time{}
	for part := range bytes.Lines(b[:n]) {
		t.line = append(t.line, part[:min(len(part), maxTroubleBytes-len(t.line))]...)
		if part[len(part)-1] != '\n' {
			break
		}
		if text, isError := bytes.CutPrefix(bytes.TrimRight(t.line, "\r\n"), []byte("-")); isError {
			t.note(Trouble{Addr: t.addr, Text: string(text), Sent: t.sent, Came: time.Now()})
		}
		t.line = t.line[:0]
	}
	return n, err
}

// note keeps an error if it is a Trouble. The rest of a pipeline is refused behind INDETERMINATE,
// which is the same trouble.
func (t *tapped) note(e Trouble) {
	if e.Indeterminate() {
		t.unknown = t.sent
	}
	if e.Forbidden() || e.Indeterminate() || e.timedOut() && !t.unknown.Equal(t.sent) {
		t.of.troubles = append(t.of.troubles, e)
	}
}

func (t *tapped) Close() error {
	t.of.mu.Lock()
	delete(t.of.conns, t)
	t.of.mu.Unlock()
	return t.Conn.Close()
}
