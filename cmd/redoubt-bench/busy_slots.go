package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// How long writes wait when the slots move that all of them go to, as fast as the machine takes
// them. The longest wait is that of the hand-over.

const (
	busyKeys  = 1_000_000 // of which half stand in the slots that move
	busyConns = 100
	busyCalm  = time.Second // for which they are written to before they move, and after it
)

// measureBusySlots moves all slots of the first of two masters, in a fresh cluster for each round.
func measureBusySlots(ctx context.Context, b *bench) error {
	var rows [][]string
	for range b.rounds {
		for _, c := range b.contenders(b.startRedisCluster) {
			if c.name == redisName { // it has no command that moves slots
				continue
			}
			l, err := b.moveBusySlots(ctx, c, b.scaled(busyKeys, 1000))
			if err != nil {
				return fmt.Errorf("%s: %w", c.name, err)
			}
			rows = append(rows, l.row(c.name))
			b.note("%v", rows[len(rows)-1])
		}
	}
	return b.print(markdown(moveTitles("all writes go to slots that move"), rows))
}

func (b *bench) moveBusySlots(ctx context.Context, c contender, n int) (*moveLoad, error) {
	ctx, cancel := context.WithTimeout(ctx, rebalanceLimit)
	defer cancel()
	v, err := c.start(ctx, shape{masters: 2})
	if err != nil {
		return nil, err
	}
	defer v.remove()
	if err := v.fillSlots(ctx, n); err != nil {
		return nil, fmt.Errorf("filling: %w", err)
	}
	first, end := v.shape.slots(0)
	value := strings.Repeat("y", rebalanceValue)
	l := &moveLoad{clients: busyConns, request: func() []string {
		for {
			if key := rebalanceKey(rand.IntN(n)); int(slotmap.KeySlot([]byte(key))) < end {
				return []string{"SET", key, value}
			}
		}
	}}
	l.begin(v)
	defer l.end()
	if err := pause(ctx, b.lasting(busyCalm)); err != nil {
		return nil, err
	}
	if err := v.migrate(ctx, first, end-1); err != nil {
		return nil, err
	}
	err = v.nodes[1].awaitWithin(ctx, rebalanceLimit, pollInterval, func() error {
		size, err := ask(ctx, v.addrs[1], "DBSIZE")
		if err == nil && size != strconv.Itoa(n) {
			err = fmt.Errorf("the new master has %s keys of %d", size, n)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return l, pause(ctx, b.lasting(busyCalm))
}

// migrate lets slots move from the first master to the second one.
func (v *servers) migrate(ctx context.Context, first, last int) error {
	to, err := ask(ctx, v.addrs[1], "CLUSTER", "MYID")
	if err == nil {
		_, err = ask(ctx, v.addrs[0], "CLUSTER", "MIGRATESLOTS",
			"SLOTSRANGE", strconv.Itoa(first), strconv.Itoa(last), "NODE", to)
	}
	return err
}
