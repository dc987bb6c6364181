package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/tidwall/resp"
)

// callTimeout bounds one command.
const callTimeout = 15 * time.Second

// client is a connection to one node.
type client struct {
	nc net.Conn
	rd *resp.Reader
	wr *resp.Writer
}

// errPassword is returned when a node answers and wants a password that it was not given.
var errPassword = errors.New("it wants a password: " +
	"give the right one with -a, or in the environment as REDISCLI_AUTH")

// dial connects to node i and makes sure that it answers.
func (s *settings) dial(i int) (*client, error) {
	return s.access.dial(context.Background(), s.addr(i))
}

func (c *client) close() { _ = c.nc.Close() }

// do sends one command; an error reply is an error.
func (c *client) do(words ...string) (string, error) {
	v, err := c.ask(words...)
	return v.String(), err
}

// ask is like do, but returns the reply as a resp.Value.
func (c *client) ask(words ...string) (v resp.Value, err error) {
	if err := c.nc.SetDeadline(time.Now().Add(callTimeout)); err != nil {
		return v, err
	}
	args := make([]resp.Value, len(words))
	for i, w := range words {
		args[i] = resp.StringValue(w)
	}
	if err := c.wr.WriteArray(args); err != nil {
		return v, fmt.Errorf("sending %s: %w", words[0], err)
	}
	v, _, err = c.rd.ReadValue()
	if err != nil {
		return v, fmt.Errorf("reading the answer to %s: %w", words[0], err)
	}
	if v.Type() == resp.Error {
		name := strings.Join(words[:min(2, len(words))], " ")
		return resp.Value{}, fmt.Errorf("%s: %s", name, v.String())
	}
	return v, nil
}

// call runs one command on node i, over a new connection.
func (s *settings) call(i int, words ...string) (string, error) {
	c, err := s.dial(i)
	if err != nil {
		return "", err
	}
	defer c.close()
	return c.do(words...)
}

// callAny runs one command on the first node that answers.
func (s *settings) callAny(words ...string) (v resp.Value, err error) {
	for i := range s.count() {
		c, err := s.dial(i)
		if errors.Is(err, errPassword) {
			return v, err
		}
		if err == nil {
			defer c.close()
			return c.ask(words...)
		}
	}
	return v, fmt.Errorf("no node on %s answers: redoubt-cluster up starts them%s",
		portList(s.ports), s.others())
}

// infoField reads one field of CLUSTER INFO.
func infoField(info, name string) string {
	for line := range strings.SplitSeq(info, "\r\n") {
		if value, ok := strings.CutPrefix(line, name+":"); ok {
			return value
		}
	}
	return ""
}
