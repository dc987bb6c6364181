package standalone

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/shardgroup/bus/memnet"
	"github.com/redoubtdb/redoubt/slotmap"
)

// oneGroup runs f on a cluster of one group with standalone ports: host 0 is the master, hosts 1
// and 2 are its replicas. The arguments are further directives.
func oneGroup(t *testing.T, f func(t *testing.T, c *sim.Cluster), args ...string) {
	t.Helper()
	simtest.Simulate(t, 3, 1, f, sim.Standalone(args...)...)
}

// threeGroups is oneGroup for the masters 0 to 2, which have the replicas 3 to 5.
func threeGroups(t *testing.T, f func(t *testing.T, c *sim.Cluster), args ...string) {
	t.Helper()
	simtest.Simulate(t, 6, 3, f, sim.Standalone(args...)...)
}

// keyAt returns a key that begins with name, and belongs to the group of a host.
func keyAt(c *sim.Cluster, host int, name string) string {
	for i := 0; ; i++ {
		key := name + strconv.Itoa(i)
		if c.Node(host).Map().Owner(slotmap.KeySlot([]byte(key))) == sim.GroupOf(c, host) {
			return key
		}
	}
}

// plain is a client without cluster support: one connection to a standalone port.
type plain struct {
	*client.Conn
	t *testing.T
}

// patience is how long a plain client waits for an answer. It exceeds standalone-timeout.
const patience = 2 * time.Minute

// connect opens a connection to a host's standalone port, which lasts as long as the test.
func connect(t *testing.T, c *sim.Cluster, host int) plain {
	t.Helper()
	conn, err := c.OpenStandalone(host, patience)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	return plain{conn, t}
}

// onClusterPort connects to a host's cluster port.
func onClusterPort(t *testing.T, c *sim.Cluster, host int) plain {
	t.Helper()
	return plain{simtest.ConnectTo(t, c, host), t}
}

// show writes a reply as scenarios compare it: OK, 3, nil, [a [b nil]], or -ERR and so on.
func show(r client.Reply) string {
	switch elements := r.Value.Array(); {
	case r.Err != nil:
		return "-" + r.Err.Error()
	case r.Value.IsNull():
		return "nil"
	case r.Value.Type() == '*':
		var shown []string
		for _, v := range elements {
			shown = append(shown, show(client.Reply{Value: v, Err: v.Error()}))
		}
		return fmt.Sprint(shown)
	}
	return r.Value.String()
}

// must runs a command and shows its reply. An error ends the test.
func (p plain) must(words ...string) string {
	p.t.Helper()
	r := p.Do(words...)
	if r.Err != nil {
		p.t.Fatalf("%.200s: %v", strings.Join(words, " "), r.Err)
	}
	return show(r)
}

// gets runs a command, and fails the test unless show gives want for its reply.
func (p plain) gets(want string, words ...string) {
	p.t.Helper()
	if got := show(p.Do(words...)); got != want {
		p.t.Errorf("%.200s: got %.200s, want %.200s", strings.Join(words, " "), got, want)
	}
}

// refused runs a command, and fails the test unless it gets an error with the text.
func (p plain) refused(text string, words ...string) {
	p.t.Helper()
	if r := p.Do(words...); r.Err == nil || !strings.Contains(r.Err.Error(), text) {
		p.t.Errorf("%.200s: got %.200s, want an error with %q", strings.Join(words, " "), show(r),
			text)
	}
}

// send sends a command so many times in one piece, and reads no reply.
func (p plain) send(times int, words ...string) {
	p.t.Helper()
	if r := p.Send(bytes.Repeat(client.AppendCommand(nil, words...), times), patience); r.Err != nil {
		p.t.Fatal(r.Err)
	}
}

// begin sends a command, and lets a tenth of a second pass. The reply is left to next.
func (p plain) begin(words ...string) {
	p.t.Helper()
	p.send(1, words...)
	time.Sleep(100 * time.Millisecond)
}

// next waits for a reply, or a message, and shows it.
func (p plain) next() string { return show(p.Next(patience)) }

// hears fails the test unless the next replies or messages are these.
func (p plain) hears(messages ...string) {
	p.t.Helper()
	for _, want := range messages {
		if got := p.next(); got != want {
			p.t.Errorf("heard %.200s, want %.200s", got, want)
			return
		}
	}
}

// hearsNothing fails the test if a subscriber gets a message within a second.
func (p plain) hearsNothing() {
	p.t.Helper()
	time.Sleep(time.Second)
	p.gets("[pong ]", "PING")
}

// takesAtMost fails the test if f takes longer.
func takesAtMost(t *testing.T, limit time.Duration, f func()) {
	t.Helper()
	began := time.Now()
	if f(); time.Since(began) > limit {
		t.Errorf("it has taken %v, more than %v", time.Since(began), limit)
	}
}

// tunnels returns those from one host to another. There must be one, so a client of the proxy has
// to have used a key of that leader.
func tunnels(t *testing.T, c *sim.Cluster, proxy, leader int) []memnet.Conn {
	t.Helper()
	found := c.Tunnels(proxy, leader)
	if len(found) == 0 {
		t.Fatalf("host %d has no tunnel to host %d", proxy, leader)
	}
	return found
}

// breakTunnels resets the tunnels from one host to another. What was on its way is lost. Raft's
// connections and calls go on.
func breakTunnels(t *testing.T, c *sim.Cluster, proxy, leader int) {
	t.Helper()
	for _, tunnel := range tunnels(t, c, proxy, leader) {
		tunnel.Reset()
	}
}

// loseReplies lets the present tunnels from one host to another carry requests, but nothing back.
// The proxy may give them up and open others, which work. To keep it from that, cut the link
// (c.Net.Cut).
func loseReplies(t *testing.T, c *sim.Cluster, proxy, leader int) {
	t.Helper()
	for _, tunnel := range tunnels(t, c, proxy, leader) {
		tunnel.Stall(false, true)
	}
}

// forwarded returns a host's counter of INFO forwarding.
func forwarded(c *sim.Cluster, host int, name string) int {
	n, _ := strconv.Atoi(c.Info(host, "forward_"+name, "INFO", "forwarding"))
	return n
}

// leaderOf waits until a host other than but leads the group of a key.
func leaderOf(t *testing.T, c *sim.Cluster, key string, but int) (host int) {
	t.Helper()
	simtest.Await(t, "a new master", func() bool {
		for _, host = range c.Running() {
			group := c.Node(host).Map().Owner(slotmap.KeySlot([]byte(key)))
			if host != but && c.LeadsGroup(host, group) {
				return true
			}
		}
		return false
	})
	return host
}

// moveSlot migrates the slot of a key from one master to another, and waits until that serves it.
func moveSlot(t *testing.T, c *sim.Cluster, key string, from, to int) {
	t.Helper()
	slot := slotmap.KeySlot([]byte(key))
	if err := c.Reshard(slot, from, to, simtest.Always); err != nil {
		t.Fatal(err)
	}
	simtest.Await(t, "the slot's hand-over", func() bool {
		return c.Node(from).Map().Owner(slot) == sim.GroupOf(c, to) &&
			c.Call(to, "EXISTS", key).Err == nil
	})
}

// delayAll gives every link a latency, so that faults meet requests on their way.
func delayAll(c *sim.Cluster, d time.Duration) {
	for i := range c.Hosts {
		for j := range c.Hosts {
			if i != j {
				c.Net.Delay(c.Name(i), c.Name(j), d)
			}
		}
	}
}
