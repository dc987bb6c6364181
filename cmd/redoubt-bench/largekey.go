package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// How long commands wait while a slot with one very large hash moves to another master. The hash is
// written to all the time, so that it has changed again whenever it has been sent.

const (
	hashRate       = 3000 // writes to the hash in a second
	hashConns      = 50
	hashFields     = 10 // that each of them sets
	otherRate      = 400
	otherConns     = 20
	otherKeys      = 100_000
	elementsAtOnce = 100             // in one command, when a large value is made
	hashCalm       = 3 * time.Second // for which it is written to before it moves
	largeKeyLimit  = 5 * time.Minute
)

// hashSizes are how many fields the hashes have at scale 1.
func hashSizes() []int { return []int{1_000_000, 3_000_000} }

// measureLargeKey moves a hash of each size once, each in a fresh cluster of two masters.
func measureLargeKey(ctx context.Context, b *bench) error {
	var rows [][]string
	for _, size := range hashSizes() {
		for _, c := range b.contenders(b.startRedisCluster) {
			if c.name == redisName { // it moves a key in one piece, and stands still meanwhile
				continue
			}
			more, err := b.moveHash(ctx, c, b.scaled(size/elementsAtOnce, 1)*elementsAtOnce)
			if err != nil {
				return fmt.Errorf("%s: %w", c.name, err)
			}
			rows = append(rows, more...)
		}
	}
	return b.print(markdown(moveTitles("a hash changes its master"), rows))
}

// moveHash returns a row for the writes to the hash, and one for those to other keys, before the
// hash moves and while it does.
func (b *bench) moveHash(
	ctx context.Context, c contender, fields int,
) (rows [][]string, err error) {
	ctx, cancel := context.WithTimeout(ctx, largeKeyLimit)
	defer cancel()
	v, err := c.start(ctx, shape{masters: 2})
	if err != nil {
		return nil, err
	}
	defer v.remove()
	tag, err := ownTag(ctx, v.addrs[0])
	if err != nil {
		return nil, err
	}
	key := tag + "hash"
	if err := v.fillValue(ctx, "HSET", key, fields, hashField); err != nil {
		return nil, fmt.Errorf("filling: %w", err)
	}
	measure := func(when string, work func() error) error {
		loads := hashLoads(key, fields)
		for _, l := range loads {
			l.begin(v)
		}
		err := work()
		for i, what := range []string{"writes to it", "writes to other keys"} {
			l := loads[i]
			l.end()
			title := fmt.Sprintf("%s, %s fields: %s %s", c.name, thousands(float64(fields)), what, when)
			rows = append(rows, l.row(title))
			b.note("%v", rows[len(rows)-1])
		}
		return err
	}
	err = measure("before", func() error { return pause(ctx, b.lasting(hashCalm)) })
	if err != nil {
		return nil, err
	}
	err = measure("while it moves", func() error { return v.moveSlotOf(ctx, key, fields) })
	return rows, err
}

// hashField is the name and the value of a field.
func hashField(n int) []string {
	return []string{fmt.Sprintf("field:%08d", n), fmt.Sprintf("value:%08d", n)}
}

// fillValue gives a key the elements 0 to n-1 with a command that takes several.
func (v *servers) fillValue(
	ctx context.Context, command, key string, n int, element func(i int) []string,
) error {
	return fillWith(ctx, v.addrs[0], n/elementsAtOnce, func(b []byte, i int) []byte {
		words := []string{command, key}
		for j := range elementsAtOnce {
			words = append(words, element(i*elementsAtOnce+j)...)
		}
		return appendCommand(b, words...)
	})
}

// hashLoads are writes to fields that a hash has, and to other keys.
func hashLoads(key string, fields int) []*moveLoad {
	return []*moveLoad{
		{clients: hashConns, rate: hashRate, request: func() []string {
			words := []string{"HSET", key}
			for range hashFields {
				words = append(words, hashField(rand.IntN(fields))[0], strconv.Itoa(rand.Int()))
			}
			return words
		}},
		otherLoad(),
	}
}

// otherLoad is a few writes to small keys.
func otherLoad() *moveLoad {
	return &moveLoad{clients: otherConns, rate: otherRate, request: func() []string {
		return []string{"SET", "key:" + strconv.Itoa(rand.IntN(otherKeys)), "x"}
	}}
}

// moveSlotOf moves a hash from the first master to the second one, and makes sure that it arrives
// with all of its fields.
func (v *servers) moveSlotOf(ctx context.Context, key string, fields int) error {
	slot := int(slotmap.KeySlot([]byte(key)))
	if err := v.migrate(ctx, slot, slot); err != nil {
		return err
	}
	return v.nodes[0].awaitWithin(ctx, largeKeyLimit, pollInterval, func() error {
		n, err := ask(ctx, v.addrs[1], "HLEN", key)
		if err == nil && n != strconv.Itoa(fields) {
			err = fmt.Errorf("the hash has %s fields, and had %d", n, fields)
		}
		return err
	})
}
