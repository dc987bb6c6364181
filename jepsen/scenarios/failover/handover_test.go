package failover

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
)

// Client libraries repeat a command three or four times before they give the error to the
// application. So a planned failover must not cost a client more than a pause and a redirection.
func TestFailoverIsOnlyAPause(t *testing.T) {
	simtest.Simulate(t, 3, 2, func(t *testing.T, c *sim.Cluster) {
		const trip = 5 * time.Millisecond
		for i := range 3 {
			for j := range 3 {
				if i != j {
					c.Net.Delay(c.Name(i), c.Name(j), trip)
				}
			}
		}
		stop, done := make(chan struct{}), make(chan struct{})
		for _, words := range [][]string{{"INCR", sim.KeyOf(0)}, {"GET", sim.KeyOf(0)}} {
			go func() {
				defer func() { done <- struct{}{} }()
				repeat(t, c, stop, words)
			}()
		}
		for i := range 20 {
			time.Sleep(time.Second)
			simtest.Do(t, c, []int{2, 0}[i%2], "CLUSTER", "FAILOVER") // host 1 is the witness
		}
		close(stop)
		<-done
		<-done
	})
}

// repeat makes a command again and again, where it is sent to; any other error is a fault.
func repeat(t *testing.T, c *sim.Cluster, stop chan struct{}, words []string) {
	conns := make(map[string]*client.Conn)
	defer func() {
		for _, conn := range conns {
			conn.Close()
		}
	}()
	for at := c.Addr(0); ; {
		select {
		case <-stop:
			return
		case <-time.After(time.Millisecond):
		}
		if conns[at] == nil {
			conn, err := client.Open(context.Background(), c.Dial, at, time.Minute)
			if err != nil {
				t.Error(err)
				return
			}
			conns[at] = conn
		}
		r := conns[at].Do(words...)
		if r.Err == nil {
			continue
		}
		to, moved := strings.CutPrefix(r.Err.Error(), "MOVED ")
		if !moved {
			t.Errorf("%s: %v", words[0], r.Err)
			continue
		}
		at = to[strings.Index(to, " ")+1:]
	}
}

// A master that is stopped redirects its clients before it goes: who only finds a closed port asks
// there again and again, for half a second with some libraries.
func TestStoppedMasterRedirects(t *testing.T) {
	simtest.Simulate(t, 3, 2, func(t *testing.T, c *sim.Cluster) {
		conn, err := client.Open(context.Background(), c.Dial, c.Addr(0), time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		go c.Stop(0)
		for {
			r := conn.Do("INCR", sim.KeyOf(0))
			if _, moved := client.Moved(r); moved {
				break
			}
			if r.Err != nil {
				t.Fatal(r.Err)
			}
			time.Sleep(20 * time.Millisecond)
		}
		sim.Until(time.Minute, func() bool { return c.Node(0) == nil })
	})
}

// The connection between a master and its replica is bad for a moment, just as CLUSTER FAILOVER is
// sent to the replica: the master tries once more.
func TestFailoverOverABadLink(t *testing.T) {
	for after := time.Duration(0); after < 30*time.Millisecond; after += 3 * time.Millisecond {
		simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
			for _, p := range [][2]int{{0, 3}, {3, 0}} {
				c.Net.Delay(c.Name(p[0]), c.Name(p[1]), 5*time.Millisecond)
			}
			time.Sleep(time.Second)
			go func() {
				time.Sleep(after)
				c.Net.CutBoth(c.Name(0), c.Name(3))
				time.Sleep(700 * time.Millisecond)
				c.Net.HealAll()
			}()
			simtest.Do(t, c, 3, "CLUSTER", "FAILOVER")
		})
	}
}

// A replica has deposed its master and is cut off before it gets any vote. The master is elected
// again, and CLUSTER FAILOVER says OK only if the replica has taken over after all.
func TestFailoverThatLosesTheElection(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		others := []int{0, 1, 2, 4, 5}
		for _, i := range others {
			c.Net.Delay(c.Name(i), c.Name(3), 20*time.Millisecond)
		}
		answer := make(chan client.Reply, 1)
		go func() { answer <- c.Call(3, "CLUSTER", "FAILOVER") }()
		// Until looks too seldom: the cut has to come before the votes, which take 20 ms.
		for began := time.Now(); !c.Node(0).Leaderless(); time.Sleep(time.Millisecond) {
			if time.Since(began) > time.Second {
				t.Fatal("the master is not deposed")
			}
		}
		for _, i := range others {
			c.Net.CutBoth(c.Name(i), c.Name(3))
		}
		if !sim.Until(10*time.Second, func() bool { return c.Master(0) == 0 }) {
			t.Fatal("the master is not elected again")
		}
		c.Net.HealAll()
		if reply := <-answer; reply.Err == nil && c.Master(0) != 3 {
			t.Errorf("OK, and host %d is the master", c.Master(0))
		}
	})
}
