package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How long it takes until a fourth master has its share of the keys of three, which clients write
// to meanwhile or not; and how long these clients wait.

const (
	rebalanceKeys  = 1_000_000
	rebalanceValue = 100 // bytes
	rebalanceConns = 32
	rebalanceRate  = 4000 // writes in a second, all connections together
	// rebalanceLimit is how long a cluster may take at scale 1.
	rebalanceLimit = 10 * time.Minute
)

// way is one way to move the slots.
type way struct {
	system contender
	name   string
	run    func(ctx context.Context, v *servers) error
}

func (b *bench) ways() (all []way) {
	for _, c := range b.contenders(b.startRedisCluster) {
		name := c.name
		if name == redisName {
			name = redisClusterName
		}
		all = append(all, way{c, name + ", redis-cli --cluster rebalance", rebalanceByClient})
		if c.name != redisName {
			all = append(all, way{c, name + ", CLUSTER REBALANCE", rebalanceByServer})
		}
	}
	return all
}

// measureRebalance measures each way with and without load, each time in a fresh cluster.
func measureRebalance(ctx context.Context, b *bench) error {
	n := b.scaled(rebalanceKeys, 1000)
	titles := append([]string{thousands(float64(n)) + " keys, three masters to four",
		"without load, s",
		"with load, s", "writes/s"}, percentileTitles()...)
	var rows [][]string
	for _, w := range b.ways() {
		row := []string{w.name}
		for _, loaded := range []bool{false, true} {
			took, l, err := b.rebalance(ctx, w, n, loaded)
			if err != nil {
				return fmt.Errorf("%s: %w", w.name, err)
			}
			row = append(row, fmt.Sprintf("%.2f", took.Seconds()))
			if loaded {
				row = append(row, thousands(float64(len(l.seen))/l.took.Seconds()))
				row = append(row, percentileCells(l.seen)...)
				if l.refused > 0 {
					row[0] += fmt.Sprintf(" (%d refused: %v)", l.refused, l.reason)
				}
			}
			b.note("%v", row)
		}
		rows = append(rows, row)
	}
	return b.print(markdown(titles, rows))
}

// rebalance measures one way once.
func (b *bench) rebalance(
	ctx context.Context, w way, n int, loaded bool,
) (took time.Duration, l *moveLoad, err error) {
	value := strings.Repeat("y", rebalanceValue)
	l = &moveLoad{clients: rebalanceConns, rate: rebalanceRate, request: func() []string {
		return []string{"SET", rebalanceKey(rand.IntN(n)), value}
	}}
	ctx, cancel := context.WithTimeout(ctx, rebalanceLimit)
	defer cancel()
	v, err := w.system.start(ctx, shape{masters: 4, empty: 1})
	if err != nil {
		return 0, l, err
	}
	defer v.remove()
	if err := v.fillSlots(ctx, n); err != nil {
		return 0, l, fmt.Errorf("filling: %w", err)
	}
	if loaded {
		l.begin(v)
		time.Sleep(b.lasting(time.Second))
	}
	began := time.Now()
	if err = w.run(ctx, v); err == nil {
		err = v.awaitShares(ctx, n)
	}
	took = time.Since(began)
	l.end()
	return took, l, err
}

// rebalanceByClient has redis-cli move the slots.
func rebalanceByClient(ctx context.Context, v *servers) error {
	text, err := exec.CommandContext(ctx, "redis-cli", "--cluster", "rebalance", v.addrs[0],
		"--cluster-use-empty-masters").CombinedOutput()
	if err != nil || strings.Contains(string(text), "ERR") {
		return fmt.Errorf("redis-cli: %w: %s", cmp.Or(err, errors.New("it failed")),
			text[max(0, len(text)-logTailBytes):])
	}
	return nil
}

// rebalanceByServer lets the cluster do it.
func rebalanceByServer(ctx context.Context, v *servers) error {
	_, err := ask(ctx, v.addrs[0], "CLUSTER", "REBALANCE", "USE-EMPTY-MASTERS")
	return err
}

// awaitShares waits until the last master has about as many keys as the others, and makes sure that
// there are as many as before.
func (v *servers) awaitShares(ctx context.Context, n int) error {
	return v.nodes[0].awaitWithin(ctx, rebalanceLimit, pollInterval, func() error {
		total, least := 0, n
		for _, addr := range v.addrs {
			text, err := ask(ctx, addr, "DBSIZE")
			if err != nil {
				return err
			}
			size, _ := strconv.Atoi(text)
			total, least = total+size, min(least, size)
		}
		if least < n/(v.shape.masters+1) || total != n {
			return fmt.Errorf("the smallest master has %d keys, and all have %d of %d", least,
				total, n)
		}
		return nil
	})
}

// fillSlots writes the keys 0 to n-1, each to the master that has its slot.
func (v *servers) fillSlots(ctx context.Context, n int) error {
	owners := v.shape.masters - v.shape.empty
	return together(ctx, owners, func(ctx context.Context, i int) error {
		w, err := openWire(ctx, v.addrs[i], fillLimit(n), nil)
		if err != nil {
			return err
		}
		defer w.close()
		first, end := v.shape.slots(i)
		var buf []byte
		sent := 0
		flush := func() error {
			if _, err := w.nc.Write(buf); err != nil {
				return err
			}
			for range sent {
				if err := w.skip(); err != nil {
					return fmt.Errorf("SET on %s: %w", v.addrs[i], err)
				}
			}
			buf, sent = buf[:0], 0
			return nil
		}
		value := strings.Repeat("x", rebalanceValue)
		for k := range n {
			key := rebalanceKey(k)
			if slot := int(slotmap.KeySlot([]byte(key))); slot < first || slot >= end {
				continue
			}
			buf = appendCommand(buf, "SET", key, value)
			if sent++; sent == fillBurst {
				if err := flush(); err != nil {
					return err
				}
			}
		}
		return flush()
	})
}

func rebalanceKey(n int) string { return fmt.Sprintf("key:%012d", n) }

// moveLoad is clients that write to a cluster at a fixed rate. A latency counts from when the write
// was due. Without a rate each write is due when the one before is answered.
type moveLoad struct {
	clients, rate int             // rate: writes in a second, all clients together
	request       func() []string // the next write, with one key behind the command's name

	stop chan struct{}
	wg   sync.WaitGroup
	took time.Duration

	mu      sync.Mutex      // guards the rest
	seen    []time.Duration // sorted in the end
	refused int
	reason  error // of one that was refused
}

func (l *moveLoad) begin(v *servers) {
	l.stop = make(chan struct{})
	began := time.Now()
	for i := range l.clients {
		l.wg.Go(func() { l.write(v, i, began) })
	}
	l.wg.Go(func() {
		<-l.stop
		l.took = time.Since(began)
	})
}

func (l *moveLoad) end() {
	if l.stop == nil {
		return
	}
	close(l.stop)
	l.wg.Wait()
	slices.Sort(l.seen)
}

// row is what the load has seen, when it has ended.
func (l *moveLoad) row(title string) []string {
	if l.refused > 0 {
		title += fmt.Sprintf(" (%d refused: %v)", l.refused, l.reason)
	}
	took := l.took.Seconds()
	cells := []string{title, fmt.Sprintf("%.1f", took), thousands(float64(len(l.seen)) / took)}
	return append(cells, percentileCells(l.seen)...)
}

// moveTitles are those of such rows.
func moveTitles(first string) []string {
	return append([]string{first, "s", "writes/s"}, percentileTitles()...)
}

// write is one client.
func (l *moveLoad) write(v *servers, id int, began time.Time) {
	c := &router{Cluster: client.NewCluster(dial, v.addrs[:1], askTimeout), addrs: v.addrs}
	defer c.Close()
	for i := range v.shape.masters - v.shape.empty {
		for first, end := v.shape.slots(i); first < end; first++ {
			c.at[first] = uint8(i)
		}
	}
	var gap time.Duration
	if l.rate > 0 {
		gap = time.Second * time.Duration(l.clients) / time.Duration(l.rate)
	}
	var seen []time.Duration
	for due := began.Add(gap * time.Duration(id) / time.Duration(l.clients)); ; due = due.Add(gap) {
		if gap == 0 {
			due = time.Now()
		}
		select {
		case <-l.stop:
			l.mu.Lock()
			defer l.mu.Unlock()
			l.seen = append(l.seen, seen...)
			return
		case <-time.After(time.Until(due)):
		}
		if r := c.write(l.request()); r.Err != nil {
			l.mu.Lock()
			l.refused, l.reason = l.refused+1, r.Err
			l.mu.Unlock()
			continue
		}
		seen = append(seen, time.Since(due))
	}
}

// router is a client that remembers where each slot is. Its table has no pointers: the collector
// would look through those of all clients, and their waiting would count as the servers'.
type router struct {
	*client.Cluster
	addrs []string
	at    [slotmap.SlotCount]uint8 // of addrs
}

// maxRedirections is how often a write may be sent on.
const maxRedirections = 16

// write writes a key wherever it is; a key that has moved ahead of its slot is written there.
func (c *router) write(words []string) (r client.Reply) {
	slot := slotmap.KeySlot([]byte(words[1]))
	addr, asking := c.addrs[c.at[slot]], false
	for range maxRedirections {
		conn, err := c.Open(context.Background(), addr)
		if err != nil {
			return client.Reply{Err: err}
		}
		if asking {
			conn.Do("ASKING")
		}
		r = conn.Do(words...)
		next, moved := client.Moved(r)
		if client.Broken(r) {
			c.Drop(conn)
		}
		if !moved {
			return r
		}
		addr, asking = next, strings.HasPrefix(r.Err.Error(), "ASK")
		if i := slices.Index(c.addrs, addr); i >= 0 && !asking {
			c.at[slot] = uint8(i)
		}
	}
	return r
}
