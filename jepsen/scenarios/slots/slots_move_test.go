package slots

import (
	"context"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
)

// pair is two keys in different slots that are always counted up together.
type pair struct {
	a, b          string
	done, unknown atomic.Int64 // counts
	apart         atomic.Int64 // reads that found them different
	read          atomic.Int64
}

// use counts both keys up, or reads them, in one of several ways.
func (p *pair) use(conn *client.Conn) client.Reply {
	var r client.Reply
	switch rand.IntN(4) {
	case 0:
		conn.Pipeline([]string{"MULTI"}, []string{"INCR", p.a}, []string{"PING"},
			[]string{"INCR", p.b})
		r = conn.Do("EXEC")
	case 1:
		const script = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])"
		r = conn.Do("EVAL", script, "2", p.a, p.b)
	case 2:
		if r = conn.Do("WATCH", p.b); r.Outcome == client.Done {
			r = conn.Do("GET", p.a)
		}
		if r.Outcome != client.Done {
			conn.Do("UNWATCH")
			return r
		}
		next := strconv.Itoa(r.Value.Integer() + 1)
		conn.Pipeline([]string{"MULTI"}, []string{"MSET", p.a, next, p.b, next})
		r = conn.Do("EXEC")
	default:
		r = conn.Do("MGET", p.a, p.b)
		if both := r.Value.Array(); r.Outcome == client.Done {
			p.read.Add(1)
			if both[0].Integer() != both[1].Integer() {
				p.apart.Add(1)
			}
		}
		return r
	}
	switch {
	case r.Outcome == client.Unknown:
		p.unknown.Add(1)
	case r.Outcome == client.Done && !r.Nil():
		p.done.Add(1)
	}
	return r
}

// A command, a transaction and a script with keys in several slots do all or nothing, also while
// one of the slots goes to another master and comes back, and masters die.
func TestKeysInSeveralSlotsWhileOneMoves(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.DelayLinks(c)
		c.Pace.Set(time.Millisecond)
		const stays, moves = 0, 5000
		p := &pair{a: sim.KeyOf(stays), b: sim.KeyOf(moves)}
		simtest.Do(t, c, c.Master(stays), "MSET", p.a, "0", p.b, "0")
		ctx, stop := context.WithCancel(context.Background())
		var clients sync.WaitGroup
		for host := range 4 {
			clients.Go(func() {
				for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
					conn, err := client.Open(ctx, c.Dial, c.Addr(host), sim.TrafficTimeout)
					if err != nil {
						continue
					}
					for ctx.Err() == nil && p.use(conn).Outcome != client.Unknown {
						time.Sleep(time.Duration(1+rand.IntN(3)) * time.Millisecond)
					}
					conn.Close()
				}
			})
		}
		for i := range 4 {
			from, to := c.Master(moves), c.Master(stays)
			if from == to {
				to = c.Master(sim.SlotCount - 1)
			}
			simtest.Do(t, c, from, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", strconv.Itoa(moves),
				strconv.Itoa(moves), "NODE", string(c.Node(to).Self()))
			if i == 1 {
				time.Sleep(5 * time.Millisecond)
				c.Kill(from)
				time.Sleep(2 * time.Second)
				if err := c.Start(from); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(time.Second)
		}
		stop()
		clients.Wait()
		if err := c.Settle(time.Minute); err != nil {
			t.Error(err)
		}
		a, b := simtest.Do(t, c, c.Master(stays), "GET", p.a),
			simtest.Do(t, c, c.Master(moves), "GET", p.b)
		n, _ := strconv.ParseInt(a, 10, 64)
		done, unknown := p.done.Load(), p.unknown.Load()
		if a != b || n < done || n > done+unknown || p.apart.Load() > 0 {
			t.Errorf("%s and %s, %d counts acknowledged, %d unknown; they differed in %d reads", a,
				b,
				done, unknown, p.apart.Load())
		}
		if done < 100 || p.read.Load() < 100 {
			t.Errorf("only %d counts and %d reads", done, p.read.Load())
		}
		simtest.Verify(t, c)
	}, "--cluster-allow-cross-slot", "yes")
}
