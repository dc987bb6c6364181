package main

// Slots that move: how long it takes, and how long writers wait meanwhile.
//
// Rebalancing begins with three masters that have a million keys of 100 bytes, and a fourth without
// slots. The clock stops when the fourth has its share and all masters together have as many keys
// as before, so what a command left going on counts. Each number is of a fresh cluster. The writers
// send 4000 SETs in a second in all, follow MOVED and ASK, and count their latencies from when each
// was due, as the open load does.
//
// -what busyslots moves all slots of one master while a hundred clients write
// to nothing else, each as soon as it has its answer: so the rate is what the machine gives, and
// the longest wait is that of the hand-over, with the way to the new master.

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/resp/client"
)

const (
	moveKeys       = 1_000_000
	moveValueBytes = 100
	moveTimeout    = 10 * time.Minute
	moveCalm       = time.Second // for which keys are written to before they move

	rebalanceConns = 32
	rebalanceRate  = 4000 // writes in a second
	busyConns      = 100
)

// rebalance gives a fourth master its share of the keys of three, in each way that a system has.
func (b *bench) rebalance(ctx context.Context) error {
	n := b.scaled(moveKeys, 1000)
	for _, sys := range b.systems {
		err := b.rebalanceBy(ctx, sys, n, "redis-cli --cluster rebalance", rebalanceByClient)
		if err == nil && sys.name != redisName {
			err = b.rebalanceBy(ctx, sys, n, "CLUSTER REBALANCE", rebalanceByServer)
		}
		if err != nil {
			return err
		}
	}
	return b.print(nil, latencyTitles(thousands(n)+" keys, three masters to four",
		"without load, s", "with load, s")...)
}

// rebalanceBy measures one way without writers, and with them.
func (b *bench) rebalanceBy(
	ctx context.Context, sys system, n int, way string, begin func(context.Context, *servers) error,
) error {
	var times []string
	var seen latencies
	var name string
	for _, clients := range []int{0, rebalanceConns} {
		s := shape{masters: 4, empty: 1, cluster: true}
		err := b.with(ctx, sys, s, func(v *servers) (err error) {
			if err := v.fillSlots(ctx, n); err != nil {
				return err
			}
			name = v.name
			value := strings.Repeat("y", moveValueBytes)
			writers := v.writers(clients, rebalanceRate, func() []string {
				return []string{"SET", keyName(rand.IntN(n)), value}
			})
			seen, err = writers.during(ctx, func(ctx context.Context) error {
				if clients > 0 {
					_ = pause(ctx, b.lasting(moveCalm))
				}
				began := time.Now()
				if err := begin(ctx, v); err != nil {
					return err
				}
				err := v.awaitShares(ctx, n)
				times = append(times, twoDigits(time.Since(began).Seconds()))
				return err
			})
			return err
		})
		if err != nil {
			return fmt.Errorf("%s: %w", way, err)
		}
	}
	b.add(seen.row(name+", "+way, times...)...)
	return nil
}

func rebalanceByClient(ctx context.Context, v *servers) error {
	const tailBytes = 2000
	ctx, cancel := context.WithTimeout(ctx, moveTimeout)
	defer cancel()
	text, err := proc.CLICommand(ctx, "--cluster", "rebalance", v.Addr(0),
		"--cluster-use-empty-masters").CombinedOutput()
	if err != nil || bytes.Contains(text, []byte("ERR")) {
		return fmt.Errorf("redis-cli (%v): %s", err, text[max(0, len(text)-tailBytes):])
	}
	return nil
}

func rebalanceByServer(_ context.Context, v *servers) error {
	_, err := v.ask(0, "CLUSTER", "REBALANCE", "USE-EMPTY-MASTERS")
	return err
}

// awaitShares waits until the last master has about as many keys as the others, and all have n.
func (v *servers) awaitShares(ctx context.Context, n int) error {
	return v.awaitWithin(ctx, 0, moveTimeout, pollInterval, func() error {
		total, least := 0, n
		for i := range v.masters {
			size := v.Call(i, "DBSIZE").Value.Integer()
			total, least = total+size, min(least, size)
		}
		if least < n/(v.masters+1) || total != n {
			return fmt.Errorf("the smallest master has %d keys, and all have %d of %d", least, total, n)
		}
		return nil
	})
}

// fillSlots writes the keys 0 to n-1, each to the master that has its slot.
func (v *servers) fillSlots(ctx context.Context, n int) error {
	value := strings.Repeat("x", moveValueBytes)
	return together(ctx, v.masters-v.empty, func(ctx context.Context, i int) error {
		first, end := v.slots(i)
		return fillPart(ctx, v.Addr(i), 0, n, func(b []byte, k int) []byte {
			if key := keyName(k); first <= slotOf(key) && slotOf(key) < end {
				return client.AppendCommand(b, "SET", key, value)
			}
			return b
		})
	})
}

// busySlots moves all slots of the first of two masters while all writes go to them, as fast as the
// machine takes them. The longest wait is that of the hand-over.
func (b *bench) busySlots(ctx context.Context) (err error) {
	n, calm := b.scaled(moveKeys, 1000), b.lasting(moveCalm)
	value := strings.Repeat("y", moveValueBytes)
	measure := func(v *servers) error {
		if err := v.fillSlots(ctx, n); err != nil {
			return err
		}
		first, end := v.slots(0)
		writers := v.writers(busyConns, 0, func() []string {
			for {
				if key := keyName(rand.IntN(n)); slotOf(key) < end {
					return []string{"SET", key, value}
				}
			}
		})
		seen, err := writers.during(ctx, func(ctx context.Context) error {
			_ = pause(ctx, calm)
			if err := v.migrate(ctx, first, end-1, n, "DBSIZE"); err != nil {
				return err
			}
			return pause(ctx, calm)
		})
		b.add(seen.row(v.name, twoDigits(seen.took.Seconds()))...)
		return err
	}
	for round := 0; round < b.rounds && err == nil; round++ {
		err = b.each(ctx, shape{masters: 2}, measure)
	}
	return b.print(err, latencyTitles("all writes go to slots that move", "s")...)
}

// migrate moves slots from the first master to the second, and waits until count says n there.
func (v *servers) migrate(ctx context.Context, first, last, n int, count ...string) error {
	to, err := v.ask(1, "CLUSTER", "MYID")
	if err != nil {
		return err
	}
	if _, err := v.ask(0, "CLUSTER", "MIGRATESLOTS",
		"SLOTSRANGE", strconv.Itoa(first), strconv.Itoa(last), "NODE", to); err != nil {
		return err
	}
	return v.awaitWithin(ctx, 1, moveTimeout, pollInterval, func() error {
		is, err := v.ask(1, count...)
		if err == nil && is != strconv.Itoa(n) {
			err = fmt.Errorf("%s of the new master is %s, not %d", count[0], is, n)
		}
		return err
	})
}

const (
	hashRate   = 3000 // writes to the hash in a second
	hashFields = 10   // that each of them sets
	hashCalm   = 3 * time.Second
	otherConns = 20
	otherRate  = 400
)

// otherWriters are a few writes to small keys.
func (v *servers) otherWriters() load {
	return v.writers(otherConns, otherRate, func() []string {
		return []string{"SET", "key:" + strconv.Itoa(rand.IntN(usualKeys)), "x"}
	})
}

// largeKey moves the slot of one very large hash. The hash is written to all the time, so that it
// has changed again whenever it has been sent.
func (b *bench) largeKey(ctx context.Context) error {
	for _, size := range []int{1_000_000, 3_000_000} {
		fields := b.scaled(size/elementsAtOnce, 1) * elementsAtOnce
		measure := func(v *servers) error { return b.moveHash(ctx, v, fields) }
		if err := b.each(ctx, shape{masters: 2}, measure); err != nil {
			return err
		}
	}
	return b.print(nil, latencyTitles("a hash changes its master", "s")...)
}

// moveHash adds a row for the writes to the hash and one for those to other keys, before the hash
// moves and while it does.
func (b *bench) moveHash(ctx context.Context, v *servers, fields int) error {
	key := v.ownTag(0) + "hash"
	field := func(i int) string { return fmt.Sprintf("field:%08d", i) }
	if err := v.fillValue(ctx, "HSET", key, fields, func(i int) []string {
		return []string{field(i), fmt.Sprintf("value:%08d", i)}
	}); err != nil {
		return err
	}
	writers := v.writers(loadConns, hashRate, func() []string {
		words := []string{"HSET", key}
		for range hashFields {
			words = append(words, field(rand.IntN(fields)), strconv.Itoa(rand.Int()))
		}
		return words
	})
	measure := func(when string, work func(context.Context) error) error {
		var others latencies
		seen, err := writers.during(ctx, func(ctx context.Context) (err error) {
			others, err = v.otherWriters().during(ctx, work)
			return err
		})
		title, took := v.name+", "+thousands(fields)+" fields: ", twoDigits(seen.took.Seconds())
		b.add(seen.row(title+"writes to it "+when, took)...)
		b.add(others.row(title+"writes to other keys "+when, took)...)
		return err
	}
	if err := measure("before", waiting(b.lasting(hashCalm))); err != nil {
		return err
	}
	return measure("while it moves", func(ctx context.Context) error {
		return v.migrate(ctx, slotOf(key), slotOf(key), fields, "HLEN", key)
	})
}
