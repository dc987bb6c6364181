package server

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/slotmap"
)

// TestMonitorIsRedis has a real redis-server and this one tell of the same commands.
func TestMonitorIsRedis(t *testing.T) {
	t.Parallel()
	lines := []string{
		"SET a b", "sEt Foo bar", `SET "k\"\\" "a\r\n\t\x07\x08\x0b\x0c\x00\xff\x7f z"`, "NOSUCH a",
		"GET", "LPUSH a 1",
		"MULTI", "SET a 1", "PING", "CLIENT ID", "GET a", "EXEC", "WATCH a", "SET a 2", "MULTI",
		"GET a", "EXEC",
		"MULTI", "NOSUCH", "EXEC", "EXEC", "MULTI", "GET a", "DISCARD", "MULTI", "CONFIG GET save",
		"CLIENT SETNAME q", "EXEC",
		"AUTH x", "AUTH default secret", "HELLO 3 AUTH default pw SETNAME u", "HELLO 2",
		"CONFIG GET save", "CLIENT LIST",
		"CLIENT ID", "INFO server", "COMMAND COUNT", "CLUSTER KEYSLOT x", "TIME", "WAIT 0 1",
		"READONLY", "GET a",
		"CLIENT REPLY OFF", "MULTI", "SET a 3", "SUBSCRIBE c", "UNSUBSCRIBE c", "EXEC",
		"MULTI", "SET a 4", "CLIENT REPLY ON", "EXEC",
		`EVAL "redis.call('SET', KEYS[1], 1); redis.pcall('GET'); ` +
			`return redis.pcall('INCR', KEYS[1], 2)" 1 a`,
		`EVAL_RO "return redis.call('get', KEYS[1])" 1 a`, "ECHO end",
	}
	toys := startToys(t, 1)
	if err := toys.nodes[0].AddSlots(t.Context(),
		[]slotmap.Range{{Start: 0, End: slotmap.SlotCount - 1}}); err != nil {
		t.Fatal(err)
	}
	want := monitored(t, redis.Redis7.StartCluster(t).Addr, lines)
	if got := monitored(t, toys.nodes[0].addr(), lines); got != want {
		t.Errorf("got\n%s\nRedis\n%s", got, want)
	}
}

// monitored returns what MONITOR prints while another client sends commands, up to one with "end".
func monitored(t *testing.T, addr string, lines []string) string {
	t.Helper()
	listener, client := dialReal(t, addr), dialReal(t, addr)
	read := bufio.NewReader(listener)
	_, _ = io.WriteString(listener, "MONITOR\r\n")
	if line, err := read.ReadString('\n'); err != nil || line != "+OK\r\n" {
		t.Fatalf("%q, %v", line, err)
	}
	go func() { _, _ = io.Copy(io.Discard, client) }()
	for _, line := range lines {
		_, _ = io.WriteString(client, line+"\r\n")
	}
	var out strings.Builder
	for !strings.Contains(out.String(), `"end"`) {
		line, err := read.ReadString('\n')
		if err != nil {
			t.Fatalf("%v after\n%s", err, out.String())
		}
		out.WriteString(line)
	}
	text := regexp.MustCompile(`(?m)^\+\d{10}\.\d{6} `).ReplaceAllString(out.String(), "TIME ")
	return strings.ReplaceAll(text, client.LocalAddr().String(), "CLIENT")
}

// realTimeout bounds a conversation over real sockets.
const realTimeout = 30 * time.Second

func dialReal(t *testing.T, addr string) net.Conn {
	t.Helper()
	nc, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = nc.Close() })
	_ = nc.SetDeadline(time.Now().Add(realTimeout))
	return nc
}

// A client that monitors gets its own replies in order, and no lines once it has stopped.
func TestMonitorOfOneself(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		m, c := f.dial(), f.dial()
		line := func(words ...string) string {
			return fmt.Sprintf("+946684800.000000 [0 pipe] \"%s\"|", strings.Join(words, `" "`))
		}
		m.want("+OK|", "MONITOR")
		m.want("", "MONITOR")
		m.want("+PONG|"+line("PING"), "PING")
		m.want("-"+errMonitorKeys+"|", "GET a")
		m.want("-"+errMonitorKeys+"|", "SET a 1")
		if got := c.do("CLIENT LIST ID 1"); !strings.Contains(got, " flags=O ") {
			t.Error(got)
		}
		c.want("+OK|", "SET a 1")
		if got := m.take(); got != line("SET", "a", "1") {
			t.Errorf("got %q", got)
		}
		m.want("", "CLIENT REPLY OFF")
		c.want("+OK|", "SET a 1")
		m.want("+OK|"+line("CLIENT", "REPLY", "ON"), "CLIENT REPLY ON")
		m.want("+PONG|"+line("PING")+"+RESET|$1|1|", "PING", "RESET", "GET a")
		m.want("+OK|+QUEUED|*1|-"+errMonitorInMulti+"|", "MULTI", "MONITOR", "EXEC")
		m.want("+OK|+OK|<closed>", "MONITOR", "QUIT")
		if c.do("GET a"); f.server.monitors.active.Load() {
			t.Error("somebody monitors still")
		}
	})
}
