package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
)

// WAIT answers when the replica's acknowledgement is there, and not at the next look.
func TestWaitAnswersAtOnce(t *testing.T) {
	simtest.Simulate(t, 3, 2, func(t *testing.T, c *sim.Cluster) {
		const trip = 2 * time.Millisecond
		master, replica := 0, 2 // host 1 is the witness: a write does not wait for the replica
		c.Net.Delay(c.Name(master), c.Name(replica), trip)
		c.Net.Delay(c.Name(replica), c.Name(master), trip)
		conn, err := client.Open(context.Background(), c.Dial, c.Addr(master), time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		key := sim.KeyOf(0)
		for range 100 {
			if r := conn.Do("SET", key, "x"); r.Err != nil {
				t.Fatal(r.Err)
			}
			began := time.Now()
			if r := conn.Do("WAIT", "1", "0"); r.Value.Integer() != 1 {
				t.Fatalf("%d replicas, %v", r.Value.Integer(), r.Err)
			}
			if took := time.Since(began); took > 2*trip {
				t.Fatalf("answered %v after the write; the replica's answer takes %v", took, 2*trip)
			}
		}
	})
}

// A client that waits for replicas of a master is told when that is no master any more, as by
// redis-server: nobody would ever answer it.
func TestWaitEndsWithTheMaster(t *testing.T) {
	simtest.Simulate(t, 3, 2, func(t *testing.T, c *sim.Cluster) {
		const master, replica, limit = 0, 2, 10 * time.Second // host 1 is the witness
		conn, err := client.Open(context.Background(), c.Dial, c.Addr(master), limit)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		defer failOverSoon(t, c, replica).Wait()
		if r := conn.Do("WAIT", "2", "0"); !strings.HasPrefix(r.Value.String(), "UNBLOCKED ") {
			t.Errorf("WAIT answered %q, %v", r.Value, r.Err)
		}
	})
}

// waitAOF returns the two numbers that WAITAOF answers, or its error.
func waitAOF(conn *client.Conn, args string) string {
	r := conn.Do(strings.Fields("WAITAOF " + args)...)
	if r.Err != nil {
		return r.Err.Error()
	}
	return fmt.Sprint(r.Value.Array()[0].Integer(), r.Value.Array()[1].Integer())
}

// The power fails everywhere right after WAITAOF has answered. Each of the two disks that it has
// counted has the writes: the group goes on with only one of them, and the witness.
func TestWaitAOFThenPowerFails(t *testing.T) {
	for _, policies := range [][]string{{"no", "no"}, {"everysec", "everysec"}, {"always", "no"}} {
		t.Run(strings.Join(policies, " and "), func(t *testing.T) {
			simtest.Simulate(t, 3, 2, func(t *testing.T, c *sim.Cluster) {
				c.Stop(0) // host 2 is its replica, host 1 the witness
				c.Hosts[0].Args = slices.Concat(c.Hosts[0].Args,
					[]string{"--appendfsync", policies[0]})
				simtest.Start(t, c, 0)
				for round := range 8 {
					waitAOFThenPowerFails(t, c, round/2%2*2)
				}
			}, "--appendfsync", policies[1])
		})
	}
}

func waitAOFThenPowerFails(t *testing.T, c *sim.Cluster, survivor int) {
	conn, want := simtest.ConnectTo(t, c, c.Master(0)), ""
	for range 20 {
		want = conn.Do("INCR", sim.KeyOf(0)).Value.String()
	}
	began := time.Now()
	if got := waitAOF(conn, "1 1 0"); got != "1 1" || time.Since(began) > 50*time.Millisecond {
		t.Fatalf("WAITAOF answers %s after %v", got, time.Since(began))
	}
	c.PowerCut()
	if err := errors.Join(c.Start(1), c.Start(survivor)); err != nil {
		t.Fatal(err)
	}
	var got client.Reply
	sim.Until(time.Minute, func() bool {
		got = c.Call(survivor, "GET", sim.KeyOf(0))
		return got.Err == nil
	})
	if got.Value.String() != want {
		t.Fatalf("host %d has %q (%v), want %s", survivor, got.Value, got.Err, want)
	}
	simtest.Start(t, c, 2-survivor)
}

// WAITAOF counts neither a witness nor a replica that is down, and ends with the master.
func TestWaitAOFForAReplica(t *testing.T) {
	simtest.Simulate(t, 3, 2, func(t *testing.T, c *sim.Cluster) {
		const master, replica = 0, 2
		conn := simtest.ConnectTo(t, c, master)
		want := func(args, reply string) {
			t.Helper()
			if got := waitAOF(conn, args); !strings.Contains(got, reply) {
				t.Fatalf("WAITAOF %s: %s, want %s", args, got, reply)
			}
		}
		c.Kill(replica)
		conn.Do("SET", sim.KeyOf(0), "x")
		want("1 0 10", "1 0")
		want("1 1 3000", "1 0")
		var later sync.WaitGroup
		defer later.Wait()
		later.Go(func() {
			time.Sleep(15 * time.Second) // the master's first request has timed out by then
			simtest.Start(t, c, replica)
		})
		want("1 1 0", "1 1")
		later.Wait()
		defer failOverSoon(t, c, replica).Wait()
		want("1 2 0", "UNBLOCKED")
	}, "--appendfsync", "no")
}

// A majority loses writes, and their master later leads again. It must not confirm them.
func TestWaitAOFAfterALoss(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		conn := simtest.ConnectTo(t, c, 0)
		for range 50 {
			conn.Do("INCR", "k")
		}
		c.Isolate(0)
		c.CutPower(1, 2)
		simtest.Restart(t, c, 1, 2)
		serves := func(h int) bool { return c.Call(h, "GET", "k").Err == nil }
		if !sim.Until(time.Minute, func() bool { return serves(1) || serves(2) }) {
			t.Fatal("no new master")
		}
		c.Net.HealAll()
		if !sim.Until(time.Minute, func() bool {
			c.Call(0, "CLUSTER", "FAILOVER")
			return serves(0)
		}) {
			t.Fatal("the first master does not lead again")
		}
		if c.Call(0, "GET", "k").Value.String() == "50" {
			t.Fatal("nothing was lost")
		}
		if got := waitAOF(conn, "1 2 0"); !strings.Contains(got, "UNBLOCKED") {
			t.Errorf("WAITAOF for lost writes: %s", got)
		}
		if got := waitAOF(simtest.ConnectTo(t, c, 0), "1 2 0"); got != "1 2" {
			t.Errorf("WAITAOF of another client: %s", got)
		}
	}, "--appendfsync", "no")
}

// failOverSoon sends CLUSTER FAILOVER in a second. A test must wait for the answer before it ends.
func failOverSoon(t *testing.T, c *sim.Cluster, replica int) (answer *sync.WaitGroup) {
	answer = &sync.WaitGroup{}
	answer.Go(func() {
		time.Sleep(time.Second)
		simtest.Do(t, c, replica, "CLUSTER", "FAILOVER")
	})
	return answer
}
