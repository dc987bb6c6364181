package main

// What commands take on a million keys or elements, and how long other clients of the node wait
// meanwhile.
//
// -what long runs each once, and beside it 400 SETs a second to other keys, until a
// second after its answer. A failover, or a refused SET, ends the program with an error.

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

const (
	longElements = 1_000_000
	longRepeats  = 1000
	// longAfter is for how long others are still watched: replicas, and the collector, come later.
	longAfter = time.Second
)

// longCommand is one row of the table.
type longCommand struct {
	title   string
	repeats int
	words   func() []string
	beside  []string // a write, without its member, that one more client repeats meanwhile
}

// longCommands are in an order in which none needs what one before it has deleted.
func longCommands(n int) []longCommand {
	fixed := func(title string, repeats int, words ...string) longCommand {
		return longCommand{title, repeats, func() []string { return words }, nil}
	}
	busy := func(c longCommand, beside ...string) longCommand {
		c.beside = beside
		return c
	}
	return []longCommand{
		{"ZADD into a sorted set", longRepeats, func() []string {
			return []string{"ZADD", "{l}zset", strconv.Itoa(rand.IntN(n)), strconv.Itoa(rand.Int())}
		}, nil},
		fixed("LRANGE of 10 in the middle", longRepeats,
			"LRANGE", "{l}list", strconv.Itoa(n/2), strconv.Itoa(n/2+9)),
		fixed("XRANGE of the last 10", longRepeats, "XRANGE", "{l}stream", strconv.Itoa(n-9), "+"),
		fixed("KEYS *", 1, "KEYS", "*"),
		fixed("SORT of a list", 1, "SORT", "{l}list"),
		fixed("SORT, BY nosort", 1, "SORT", "{l}set", "BY", "nosort"),
		fixed("SUNION of two sets", 1, "SUNION", "{l}set", "{l}other"),
		fixed("SUNIONSTORE of them", 1, "SUNIONSTORE", "{l}both", "{l}set", "{l}other"),
		fixed("DEL of that union", 1, "DEL", "{l}both"),
		busy(fixed("SUNIONSTORE beside SADDs", 1, "SUNIONSTORE", "{l}both", "{l}set", "{l}other"),
			"SADD", "{l}set"),
		busy(fixed("ZREMRANGEBYRANK of half beside ZADDs", 1,
			"ZREMRANGEBYRANK", "{l}zset", "0", strconv.Itoa(n/2)), "ZADD", "{l}zset", "1"),
		fixed("LTRIM to half", 1, "LTRIM", "{l}list", "0", strconv.Itoa(n/2)),
		fixed("ZPOPMIN of the other half", 1, "ZPOPMIN", "{l}zset", strconv.Itoa(n/2)),
		fixed("SPOP of half", 1, "SPOP", "{l}other", strconv.Itoa(n/2)),
		fixed("FLUSHALL", 1, "FLUSHALL"),
	}
}

func (b *bench) long(ctx context.Context) error {
	n := b.scaled(longElements/elementsAtOnce, 1) * elementsAtOnce
	columns := [][]string{{thousands(n) + " keys, or elements"}}
	for _, c := range longCommands(n) {
		columns[0] = append(columns[0], c.title)
	}
	err := b.each(ctx, groupOfThree(), func(v *servers) error {
		if err := v.fillLong(ctx, n); err != nil {
			return err
		}
		takes, waits := []string{v.name + ", ms"}, []string{"others wait, ms"}
		for _, c := range longCommands(n) {
			var each time.Duration
			others, err := v.otherWriters().during(ctx, func(ctx context.Context) (err error) {
				each, err = c.runBeside(ctx, v)
				return cmp.Or(err, pause(ctx, b.lasting(longAfter)))
			})
			if err := cmp.Or(err, others.reason); err != nil {
				return fmt.Errorf("%s: %w", c.title, err)
			}
			if !v.leads(0) {
				return fmt.Errorf("%s has caused a failover", c.title)
			}
			longest := percentile(others.all, 1)
			takes, waits = append(takes, milliseconds(each)), append(waits, milliseconds(longest))
			b.note("%s, %s: %v, others wait %v", v.name, c.title, each, longest)
		}
		columns = append(columns, takes, waits)
		return nil
	})
	if err != nil {
		return err
	}
	return b.printTable(transposed(columns))
}

// runBeside is run while c.beside is written. Its waits do not count: it needs the command's key.
func (c longCommand) runBeside(ctx context.Context, v *servers) (each time.Duration, err error) {
	if c.beside == nil {
		return c.run(ctx, v.Addr(0))
	}
	write := func() []string { return append(slices.Clip(c.beside), strconv.Itoa(rand.Int())) }
	seen, err := v.writers(1, otherRate, write).during(ctx, func(ctx context.Context) (err error) {
		each, err = c.run(ctx, v.Addr(0))
		return err
	})
	return each, cmp.Or(err, seen.reason)
}

// run returns the mean of how long the command takes.
func (c longCommand) run(ctx context.Context, addr string) (time.Duration, error) {
	w, err := openWire(ctx, addr, "")
	began := time.Now()
	for i := 0; i < c.repeats && err == nil; i++ {
		err = w.exchange(client.AppendCommand(nil, c.words()...), 1)
	}
	return time.Since(began) / time.Duration(c.repeats), err
}

// fillLong makes n keys, and the values of n elements that longCommands use.
func (v *servers) fillLong(ctx context.Context, n int) error {
	for _, value := range []struct {
		command, key string
		element      element
	}{
		{"SADD", "{l}set", members("a:%d")},
		{"SADD", "{l}other", members("b:%d")},
		{"RPUSH", "{l}list", func(int) []string { return []string{strconv.Itoa(rand.IntN(n))} }},
		{"ZADD", "{l}zset", func(i int) []string { return []string{strconv.Itoa(i), strconv.Itoa(i)} }},
	} {
		if err := v.fillValue(ctx, value.command, value.key, n, value.element); err != nil {
			return err
		}
	}
	// Ids must grow, so one connection adds them all.
	if err := fillPart(ctx, v.Addr(0), 1, n+1, func(b []byte, i int) []byte {
		return client.AppendCommand(b, "XADD", "{l}stream", strconv.Itoa(i), "field", "value")
	}); err != nil {
		return err
	}
	return v.fill(ctx, n)
}
