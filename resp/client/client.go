// Package client is the suite's RESP client: it never repeats a command that may have run, and it
// tells of each command whether it was done, certainly not done, or may have been. A Conn speaks
// with one node; a Cluster follows redirects.
package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"time"

	"github.com/tidwall/resp"
)

// Dial opens a connection to "host:port".
type Dial func(ctx context.Context, addr string) (net.Conn, error)

// Outcome says what is known of a command.
type Outcome uint8

const (
	// Done: the command was run and answered.
	Done Outcome = iota
	// Failed: the command certainly did not run and never will.
	Failed
	// Unknown: it may have run, may run later, or may never run.
	Unknown
)

func (o Outcome) String() string { return [...]string{"done", "failed", "unknown"}[o] }

// MarshalText writes the outcome into histories.
func (o Outcome) MarshalText() ([]byte, error) { return []byte(o.String()), nil }

// UnmarshalText reads what MarshalText has written.
func (o *Outcome) UnmarshalText(text []byte) error {
	for _, known := range []Outcome{Done, Failed, Unknown} {
		if known.String() == string(text) {
			*o = known
			return nil
		}
	}
	return fmt.Errorf("client: there is no outcome %q", text)
}

// Reply is an answer and what it says.
type Reply struct {
	Value   resp.Value
	Outcome Outcome
	Err     error // the error reply, or what went wrong on the way
}

// Nil reports whether the answer is the null reply.
func (r Reply) Nil() bool { return r.Outcome == Done && r.Value.IsNull() }

// definite has the prefixes of error replies which say that a command certainly did not run.
var definite = []string{
	"MOVED ", "ASK ", "CLUSTERDOWN", "TRYAGAIN", "CROSSSLOT", "LOADING", "READONLY", "EXECABORT",
	"ERR ", "WRONGTYPE", "NOAUTH", "WRONGPASS", "NOSCRIPT", "MASTERDOWN", "BUSY", "OOM", "MISCONF",
	"UNBLOCKED ", "NOGROUP ", "BUSYGROUP ", "NOTRUN ",
}

// Judge returns the outcome of a command that got this error reply.
func Judge(text string) Outcome {
	for _, prefix := range definite {
		if strings.HasPrefix(text, prefix) {
			return Failed
		}
	}
	return Unknown
}

// Conn is a connection to one node. It is used by one goroutine.
type Conn struct {
	nc      net.Conn
	rd      *resp.Reader
	timeout time.Duration
}

// Open connects; nothing is sent.
func Open(ctx context.Context, dial Dial, addr string, timeout time.Duration) (*Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	nc, err := dial(ctx, addr)
	if err != nil {
		return nil, fmt.Errorf("connecting to %s: %w", addr, err)
	}
	return &Conn{nc: nc, rd: resp.NewReader(nc), timeout: timeout}, nil
}

// Close ends the connection.
func (c *Conn) Close() { _ = c.nc.Close() }

// hasEnded reports whether the other end has closed a socket, and nothing is left to read.
func (c *Conn) hasEnded() (ended bool) {
	socket, ok := c.nc.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := socket.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) { // Go's sockets do not block
			n, _, err := syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK)
			ended = err == nil && n == 0 || errors.Is(err, syscall.ECONNRESET)
		})
	}
	return ended || err != nil
}

// Do sends one command and waits for its answer. If the reply is Broken the Conn must be closed.
func (c *Conn) Do(words ...string) Reply {
	args := make([]resp.Value, len(words))
	for i, w := range words {
		args[i] = resp.StringValue(w)
	}
	frame, err := resp.ArrayValue(args).MarshalRESP()
	if err != nil {
		return Reply{Outcome: Failed, Err: err}
	}
	if err := c.nc.SetDeadline(time.Now().Add(c.timeout)); err != nil {
		return Reply{Outcome: Failed, Err: &brokenError{err}}
	}
	if _, err := c.nc.Write(frame); err != nil {
		return Reply{Outcome: Unknown, Err: &brokenError{err}}
	}
	v, _, err := c.rd.ReadValue()
	if err != nil {
		return Reply{Outcome: Unknown, Err: &brokenError{err}}
	}
	return judged(v)
}

// brokenError is a fault of the connection.
type brokenError struct{ err error }

func (e *brokenError) Error() string { return "connection: " + e.err.Error() }
func (e *brokenError) Unwrap() error { return e.err }

// Broken reports whether the connection cannot be used any more.
func Broken(r Reply) bool {
	var b *brokenError
	return errors.As(r.Err, &b)
}

// Moved reads the address out of a MOVED or ASK reply.
func Moved(r Reply) (addr string, ok bool) {
	if r.Err == nil {
		return "", false
	}
	f := strings.Fields(r.Err.Error())
	if len(f) == 3 && (f[0] == "MOVED" || f[0] == "ASK") {
		return f[2], true
	}
	return "", false
}
