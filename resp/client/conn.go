package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/tidwall/resp"
)

// Dial opens a connection to "host:port".
type Dial func(ctx context.Context, addr string) (net.Conn, error)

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

// Socket returns the connection, for a caller that has received all answers and goes on by itself.
func (c *Conn) Socket() net.Conn { return c.nc }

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
func (c *Conn) Do(words ...string) Reply { return c.Pipeline(words)[0] }

// Ask is Do for callers that only tell success from failure. An error reply is an error, which
// begins with the first two words of the command.
func (c *Conn) Ask(words ...string) (resp.Value, error) {
	switch r := c.Do(words...); {
	case Broken(r):
		return resp.Value{}, fmt.Errorf("%s: %w", words[0], r.Err)
	case r.Err != nil:
		name := strings.Join(words[:min(2, len(words))], " ")
		return resp.Value{}, fmt.Errorf("%s: %w", name, r.Err)
	default:
		return r.Value, nil
	}
}

// Text is like Ask, and returns the answer as a text.
func (c *Conn) Text(words ...string) (string, error) {
	v, err := c.Ask(words...)
	return v.String(), err
}

// Pipeline sends commands in one piece and waits for all answers. What Do says of a broken
// connection holds for each of them.
func (c *Conn) Pipeline(commands ...[]string) []Reply {
	var frame []byte
	for _, words := range commands {
		frame = AppendCommand(frame, words...)
	}
	if r := c.Send(frame, c.timeout); Broken(r) {
		return slices.Repeat([]Reply{r}, len(commands))
	}
	replies := make([]Reply, 0, len(commands))
	for range commands {
		r := c.Receive()
		if Broken(r) {
			return append(replies, slices.Repeat([]Reply{r}, len(commands)-len(replies))...)
		}
		replies = append(replies, r)
	}
	return replies
}

// AppendCommand appends a command as it is sent. A word that is neither a string nor bytes is
// written as fmt prints it.
func AppendCommand[Word any](b []byte, words ...Word) []byte {
	b = appendHead(b, '*', len(words))
	for _, word := range words {
		switch w := any(word).(type) {
		case []byte:
			b = AppendWord(b, w)
		case string:
			b = AppendWord(b, w)
		default:
			b = AppendWord(b, fmt.Sprint(w))
		}
	}
	return b
}

// AppendWord appends one word of a command.
func AppendWord[Word string | []byte](b []byte, w Word) []byte {
	return append(append(appendHead(b, '$', len(w)), w...), "\r\n"...)
}

func appendHead(b []byte, kind byte, length int) []byte {
	return append(strconv.AppendInt(append(b, kind), int64(length), 10), "\r\n"...)
}

// Send sends commands that AppendCommand has written, and does not wait: the caller calls Receive
// once for each. The limit covers the sending and all of those calls. If sending fails, the reply
// is Broken and stands for each command; otherwise it is empty.
func (c *Conn) Send(commands []byte, limit time.Duration) Reply {
	if err := c.nc.SetDeadline(time.Now().Add(limit)); err != nil {
		return Reply{Outcome: Failed, Err: &brokenError{err}}
	}
	if _, err := c.nc.Write(commands); err != nil {
		return Reply{Outcome: Unknown, Err: &brokenError{err}}
	}
	return Reply{}
}

// Receive waits for the next answer to what Send has sent.
func (c *Conn) Receive() Reply {
	v, _, err := c.rd.ReadValue()
	if err != nil {
		return Reply{Outcome: Unknown, Err: &brokenError{err}}
	}
	return judged(v)
}

// SendPing sends PING and does not wait. Next returns the answer, or the error; another goroutine
// may be waiting in it already.
func (c *Conn) SendPing() { _, _ = c.nc.Write([]byte("*1\r\n$4\r\nPING\r\n")) }

// Next waits for what the node sends without being asked.
func (c *Conn) Next(limit time.Duration) Reply {
	if err := c.nc.SetDeadline(time.Now().Add(limit)); err != nil {
		return Reply{Outcome: Unknown, Err: &brokenError{err}}
	}
	return c.Receive()
}
