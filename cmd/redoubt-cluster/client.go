package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/resp/client"
)

// callTimeout bounds one command.
const callTimeout = 15 * time.Second

// errPassword is returned when a node answers and wants a password that it was not given.
var errPassword = errors.New("it wants a password: " +
	"give the right one with -a, or in the environment as REDISCLI_AUTH")

// dial connects to node i and makes sure that it answers.
func (s *settings) dial(i int) (*client.Conn, error) {
	return s.access.dial(context.Background(), s.addr(i))
}

// call runs one command on node i, over a new connection.
func (s *settings) call(i int, words ...string) (string, error) {
	c, err := s.dial(i)
	if err != nil {
		return "", err
	}
	defer c.Close()
	return c.Text(words...)
}

// callAny runs one command on the first node that answers.
func (s *settings) callAny(words ...string) (v resp.Value, err error) {
	for i := range s.count() {
		c, err := s.dial(i)
		if errors.Is(err, errPassword) {
			return v, err
		}
		if err == nil {
			defer c.Close()
			return c.Ask(words...)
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
