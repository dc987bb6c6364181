package sweep

// Connections that send pipelines and look at replies no closer than they must: the sweep shares
// the processors with the servers, and some replies have thousands of elements.

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

const (
	replyTimeout    = time.Minute
	readBufferBytes = 16 << 10
)

var (
	errNonsense = errors.New("a reply that is not RESP2")
	errNoWork   = errors.New("a reply is 0, null or empty: the operation finds nothing to do")
)

// pipeline is commands that are sent in one piece.
type pipeline struct {
	text    []byte
	replies int
}

func (p *pipeline) add(commands ...template) {
	for _, words := range commands {
		p.text = client.AppendCommand(p.text, words...)
	}
	p.replies += len(commands)
}

type conn struct {
	net.Conn
	rd   *bufio.Reader
	last []byte // the last string that was a whole reply, if keeps is set
	// keeps says that such strings are wanted, and strict that replies must show some work.
	keeps, strict bool
}

// connect makes a connection that ends with ctx.
func (s Server) connect(ctx context.Context) (*conn, error) {
	nc, err := s.Dial(ctx)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = nc.Close() })
	return &conn{Conn: nc, rd: bufio.NewReaderSize(nc, readBufferBytes)}, nil
}

// do runs commands, and returns the last string among their replies.
func (c *conn) do(commands ...template) (string, error) {
	var p pipeline
	p.add(commands...)
	return c.text(p)
}

// text is do for a pipeline.
func (c *conn) text(p pipeline) (string, error) {
	c.keeps, c.last = true, nil
	defer func() { c.keeps = false }()
	err := c.exchange(p)
	return string(c.last), err
}

// exchange sends a pipeline while it reads the replies. After an error, such as an error reply at
// any depth, the connection is of no more use.
func (c *conn) exchange(p pipeline) error {
	if err := c.SetDeadline(time.Now().Add(replyTimeout)); err != nil || p.replies == 0 {
		return err
	}
	sent := make(chan error, 1)
	go func() {
		_, err := c.Write(p.text)
		sent <- err
	}()
	for range p.replies {
		if err := c.read(true); err != nil {
			_ = c.Close() // ends the sending
			return cmp.Or(err, <-sent)
		}
	}
	return <-sent
}

// read reads a whole reply, or an element of one.
func (c *conn) read(whole bool) error {
	line, err := c.rd.ReadSlice('\n')
	if err != nil || len(line) < 3 {
		return cmp.Or(err, errNonsense)
	}
	kind, text := line[0], line[1:len(line)-2]
	switch kind {
	case '+':
		return nil
	case '-':
		return errors.New(string(text))
	}
	n, err := strconv.Atoi(string(text))
	switch {
	case err != nil:
		return errNonsense
	case whole && c.strict && n <= 0:
		return fmt.Errorf("%w (%c%d)", errNoWork, kind, n)
	case kind == '$' && n >= 0:
		return c.readString(n, whole && c.keeps)
	}
	for ; kind == '*' && n > 0 && err == nil; n-- {
		err = c.read(false)
	}
	return err
}

func (c *conn) readString(length int, keep bool) (err error) {
	if keep {
		c.last = make([]byte, length)
		_, err = io.ReadFull(c.rd, c.last)
		length = 0
	}
	if err == nil {
		_, err = c.rd.Discard(length + len("\r\n"))
	}
	return err
}
