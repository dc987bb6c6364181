package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"
)

// What commands take on a million keys or elements, and how long other clients of the node wait
// meanwhile.

const (
	longElements = 1_000_000
	longRepeats  = 1000
	longLimit    = 2 * time.Minute
	// longAfter is for how long others are still watched: replicas, and the collector, come later.
	longAfter = time.Second
)

// longCommand is one row of the table.
type longCommand struct {
	title   string
	repeats int
	words   func() []string
}

// longCommands are in an order in which none needs what one before it has deleted.
func longCommands(n int) []longCommand {
	fixed := func(title string, repeats int, words ...string) longCommand {
		return longCommand{title, repeats, func() []string { return words }}
	}
	return []longCommand{
		{"ZADD into a sorted set", longRepeats, func() []string {
			return []string{"ZADD", "{l}zset", strconv.Itoa(rand.IntN(n)), strconv.Itoa(rand.Int())}
		}},
		fixed("LRANGE of 10 in the middle", longRepeats,
			"LRANGE", "{l}list", strconv.Itoa(n/2), strconv.Itoa(n/2+9)),
		fixed("XRANGE of the last 10", longRepeats, "XRANGE", "{l}stream", strconv.Itoa(n-9), "+"),
		fixed("KEYS *", 1, "KEYS", "*"),
		fixed("SORT of a list", 1, "SORT", "{l}list"),
		fixed("SUNION of two sets", 1, "SUNION", "{l}set", "{l}other"),
		fixed("SUNIONSTORE of them", 1, "SUNIONSTORE", "{l}both", "{l}set", "{l}other"),
		fixed("DEL of that union", 1, "DEL", "{l}both"),
		fixed("FLUSHALL", 1, "FLUSHALL"),
	}
}

// measureLongCommands fills the systems one after the other.
func measureLongCommands(ctx context.Context, b *bench) error {
	n := b.scaled(longElements/elementsAtOnce, 1) * elementsAtOnce
	titles := []string{thousands(float64(n)) + " keys, or elements"}
	var rows [][]string
	for _, c := range longCommands(n) {
		rows = append(rows, []string{c.title})
	}
	for _, c := range b.contenders(b.startRedis) {
		titles = append(titles, c.name+", ms", "others wait, ms")
		if err := b.runLongCommands(ctx, c, n, rows); err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
	}
	return b.print(markdown(titles, rows))
}

// runLongCommands adds two cells to each row.
func (b *bench) runLongCommands(ctx context.Context, c contender, n int, rows [][]string) error {
	v, err := c.start(ctx, groupOfThree())
	if err != nil {
		return err
	}
	defer v.remove()
	if err := v.fillLong(ctx, n); err != nil {
		return fmt.Errorf("filling: %w", err)
	}
	for i, command := range longCommands(n) {
		others := otherLoad()
		others.begin(v)
		each, err := command.run(ctx, v.addrs[0])
		err = errors.Join(err, pause(ctx, b.lasting(longAfter)))
		others.end()
		if err := errors.Join(err, others.reason); err != nil {
			return fmt.Errorf("%s: %w", command.title, err)
		}
		if master, err := v.master(ctx); err != nil || master != 0 {
			return errors.Join(fmt.Errorf("%s has caused a failover", command.title), err)
		}
		rows[i] = append(rows[i], milliseconds(each), milliseconds(percentile(others.seen, 1)))
		b.note("%v", rows[i])
	}
	return nil
}

// run returns the mean of how long the command takes.
func (c longCommand) run(ctx context.Context, addr string) (time.Duration, error) {
	w, err := openWire(ctx, addr, longLimit, nil)
	if err != nil {
		return 0, err
	}
	defer w.close()
	began := time.Now()
	for range c.repeats {
		if _, err := w.nc.Write(appendCommand(nil, c.words()...)); err != nil {
			return 0, err
		}
		if err := w.skip(); err != nil {
			return 0, err
		}
	}
	return time.Since(began) / time.Duration(c.repeats), nil
}

// fillLong makes n keys, and the values of n elements that longCommands use.
func (v *servers) fillLong(ctx context.Context, n int) error {
	member := func(prefix string) func(i int) []string {
		return func(i int) []string { return []string{prefix + strconv.Itoa(i)} }
	}
	for _, value := range []struct {
		command, key string
		element      func(i int) []string
	}{
		{"SADD", "{l}set", member("a:")},
		{"SADD", "{l}other", member("b:")},
		{"RPUSH", "{l}list", func(int) []string { return []string{strconv.Itoa(rand.IntN(n))} }},
		{"ZADD", "{l}zset", func(i int) []string { return []string{strconv.Itoa(i), strconv.Itoa(i)} }},
	} {
		if err := v.fillValue(ctx, value.command, value.key, n, value.element); err != nil {
			return err
		}
	}
	// Ids must grow, so one connection adds them all.
	err := fillPart(ctx, v.addrs[0], 1, n+1, n, func(b []byte, i int) []byte {
		return appendCommand(b, "XADD", "{l}stream", strconv.Itoa(i), "field", "value")
	})
	if err != nil {
		return err
	}
	return v.fill(ctx, n)
}
