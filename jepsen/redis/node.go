package redis

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/cmd/form"
)

const (
	replyTimeout = 10 * time.Second
	agreeTimeout = 30 * time.Second
	agreePause   = 20 * time.Millisecond
)

// Node is a redis-server in cluster mode with a connection to it, whose replies are compared byte
// by byte.
type Node struct {
	ID   string
	Port int

	t    *testing.T
	conn net.Conn
	read *bufio.Reader
}

// StartNode starts one without slots.
func StartNode(t *testing.T, options ...string) *Node {
	t.Helper()
	return startNode(t, installed(t), options)
}

// StartNode is the function StartNode for this server.
func (n Newer) StartNode(t *testing.T, options ...string) *Node {
	t.Helper()
	return startNode(t, n.Path(t, "redis-server"), options)
}

func startNode(t *testing.T, program string, options []string) *Node {
	t.Helper()
	server := start(t, program, append([]string{
		"--bind", "127.0.0.1", "--save", "", "--cluster-enabled", "yes",
		"--cluster-node-timeout", "2000", "--cluster-require-full-coverage", "no",
		"--enable-debug-command", "yes",
		"--slowlog-log-slower-than", "-1",
	}, options...))
	conn, err := net.Dial("tcp", server.Addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	n := &Node{t: t, Port: server.Port, conn: conn, read: bufio.NewReader(conn)}
	n.ID = n.Bulk("CLUSTER", "MYID")
	return n
}

// until polls for a condition.
func (n *Node) until(limit time.Duration, what string, done func() bool) {
	n.t.Helper()
	for end := time.Now().Add(limit); !done(); time.Sleep(agreePause) {
		if time.Now().After(end) {
			n.t.Fatalf("redis-server: not within %v: %s", limit, what)
		}
	}
}

// Ask sends a command and returns the raw reply, line ends written as "|".
func (n *Node) Ask(args ...string) string {
	n.t.Helper()
	request := fmt.Sprintf("*%d\r\n", len(args))
	for _, a := range args {
		request += fmt.Sprintf("$%d\r\n%s\r\n", len(a), a)
	}
	_ = n.conn.SetDeadline(time.Now().Add(replyTimeout))
	if _, err := io.WriteString(n.conn, request); err != nil {
		n.t.Fatal(err)
	}
	var raw strings.Builder
	n.copyReply(&raw)
	return strings.ReplaceAll(raw.String(), "\r\n", "|")
}

// copyReply copies one reply, with all that is nested in it.
func (n *Node) copyReply(raw *strings.Builder) {
	line, err := n.read.ReadString('\n')
	if err != nil {
		n.t.Fatal(err)
	}
	raw.WriteString(line)
	size, _ := strconv.Atoi(strings.TrimSpace(line[1:]))
	switch line[0] {
	case '$', '=':
		if size >= 0 {
			body := make([]byte, size+2)
			if _, err := io.ReadFull(n.read, body); err != nil {
				n.t.Fatal(err)
			}
			raw.Write(body)
		}
	case '%':
		size *= 2
		fallthrough
	case '*', '~', '>':
		for range size {
			n.copyReply(raw)
		}
	}
}

// Bulk asks for a bulk string and returns its content.
func (n *Node) Bulk(args ...string) string {
	n.t.Helper()
	_, content, _ := strings.Cut(n.Ask(args...), "|")
	return strings.TrimSuffix(content, "|")
}

// call returns the content of a bulk reply, "" for a status, and an error for an error reply.
func (n *Node) call(args []string) (string, error) {
	head, content, _ := strings.Cut(n.Ask(args...), "|")
	if head[0] == '-' {
		return "", fmt.Errorf("redis-server: %q: %s", args, head)
	}
	return strings.ReplaceAll(strings.TrimSuffix(content, "|"), "|", "\r\n"), nil
}

// Shards are two masters with all slots, and a replica of the first. One, Two and Replica began
// with the config epochs 1, 2 and 3.
type Shards struct{ One, Replica, Two *Node }

// StartShards starts three nodes, and returns once all of them agree and the replica is in step.
func StartShards(t *testing.T) Shards {
	t.Helper()
	if testing.Short() {
		t.Skip("a real cluster takes ten seconds to agree")
	}
	c := Shards{StartNode(t), StartNode(t), StartNode(t)}
	all := []*Node{c.One, c.Two, c.Replica}
	plan := form.Plan{
		Nodes: len(all), Masters: 2,
		Call:    func(i int, words ...string) (string, error) { return all[i].call(words) },
		Address: func(i int) []string { return []string{"127.0.0.1", strconv.Itoa(all[i].Port)} },
		Await: func(i int, f func() error) error {
			all[i].until(agreeTimeout, "the nodes know each other", func() bool { return f() == nil })
			return nil
		},
	}
	if err := plan.Make(); err != nil {
		t.Fatal(err)
	}
	for _, n := range all {
		n.until(agreeTimeout, "all nodes agree", func() bool {
			nodes := n.Bulk("CLUSTER", "NODES")
			return strings.Contains(nodes, "slave "+c.One.ID) &&
				strings.Count(nodes, " connected") == 3 && strings.Contains(nodes, " 0-8191") &&
				strings.Contains(nodes, " 8192-16383") &&
				!strings.Contains(n.Ask("CLUSTER", "SHARDS"), "loading")
		})
	}
	return c
}
