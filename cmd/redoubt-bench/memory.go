package main

// Memory is VmRSS of /proc, read when it has been calm for four seconds; first when the keys are
// written, and again when each has been written once more, because a collector of garbage and an
// append only file show themselves only then.

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

const (
	stringKeys     = 1_000_000
	collectionKeys = 500_000
	fewElements    = 10
	streamKeys     = 20_000
	streamEntries  = 100
)

// collection is a kind of value whose memory is measured.
type collection struct {
	id, title string // -only names the id
	keys      int    // at scale 1
	requests  int    // for each key
	request   request
}

// collections are small ones, since most are.
func collections() []collection {
	few := func(id, title, command string, e element) collection {
		return collection{id, title, collectionKeys, 1, func(b []byte, n int) []byte {
			return e.appendCommand(b, command, keyName(n), n%collectionKeys*fewElements, fewElements)
		}}
	}
	return []collection{
		few("hashes", "hashes of 10", "HSET", func(i int) []string {
			return []string{"field:" + strconv.Itoa(i%fewElements), fmt.Sprintf("value:%06d", i)}
		}),
		few("sets", "sets of 10", "SADD", members("member:%06d")),
		few("intsets", "sets of 10 integers", "SADD", members("%d")),
		few("zsets", "sorted sets of 10", "ZADD", func(i int) []string {
			return []string{strconv.Itoa(i % 1000), fmt.Sprintf("member:%06d", i)}
		}),
		few("lists", "lists of 10", "RPUSH", members("element:%06d")),
		{"streams", "streams of 100", streamKeys, streamEntries, func(b []byte, n int) []byte {
			return client.AppendCommand(b, "XADD", keyName(n/streamEntries), "*", "field",
				fmt.Sprintf("value:%06d", n%1_000_000))
		}},
	}
}

// valueKinds are what -only chooses from.
func valueKinds() []string {
	all := []string{"strings"}
	for _, kind := range collections() {
		all = append(all, kind.id)
	}
	return all
}

// memory tells by how much fresh nodes grow for a key: a group for strings, and a node alone for
// each kind of collection.
func (b *bench) memory(ctx context.Context) error {
	c := compare("resident bytes a key", thousands)
	if b.wants("strings") {
		n := b.scaled(stringKeys, 1)
		title := thousands(n) + " strings"
		if err := b.each(ctx, groupOfThree(), func(v *servers) error {
			fill := func() error { return v.fill(ctx, n) }
			return b.growth(ctx, v, c, n, fill, title, title+", all written again")
		}); err != nil {
			return err
		}
	}
	for _, kind := range collections() {
		if !b.wants(kind.id) {
			continue
		}
		n := b.scaled(kind.keys, 1)
		if err := b.each(ctx, shape{masters: 1}, func(v *servers) error {
			fill := func() error { return v.fillWith(ctx, n*kind.requests, kind.request) }
			return b.growth(ctx, v, c, n, fill, thousands(n)+" "+kind.title)
		}); err != nil {
			return err
		}
	}
	return b.printTable(transposed(c.table()))
}

// growth writes n keys once for each title, and notes what the master, and a replica if there is
// one, then occupy more than when they were empty.
func (b *bench) growth(
	ctx context.Context, v *servers, c *comparison, n int, fill func() error, titles ...string,
) error {
	empty, err := v.resident(ctx)
	if err != nil {
		return err
	}
	for _, title := range titles {
		if err := fill(); err != nil {
			return err
		}
		full, err := v.resident(ctx)
		if err != nil {
			return err
		}
		for i, role := range []string{"", ", replica"}[:len(full)] {
			c.add(v.name, title+role, float64(full[i]-empty[i])/float64(n))
			b.note("%s, %s: from %d to %d MiB", v.name, title+role, empty[i]>>20, full[i]>>20)
		}
	}
	return nil
}

// Memory counts as settled when it has moved by less than a hundredth for calmTime.
const (
	calmTime     = 4 * time.Second // Redoubt gives memory back after two
	calmInterval = 200 * time.Millisecond
	calmTimeout  = 20 * time.Second
)

// resident returns the bytes in RAM of the first two nodes, each when they have settled.
func (v *servers) resident(ctx context.Context) ([]int64, error) {
	sizes := make([]int64, min(2, v.Len()))
	for i := range sizes {
		var reference int64
		since, begin := time.Now(), time.Now()
		for time.Since(since) < calmTime && time.Since(begin) < calmTimeout {
			if err := pause(ctx, calmInterval); err != nil {
				return nil, err
			}
			var err error
			if sizes[i], err = statusBytes(v.Pid(i), "VmRSS"); err != nil {
				return nil, fmt.Errorf("memory of node %d: %w", i, err)
			}
			if max(sizes[i]-reference, reference-sizes[i]) > sizes[i]/100 {
				reference, since = sizes[i], time.Now()
			}
		}
	}
	return sizes, nil
}

// statusBytes reads a field of /proc/PID/status, in bytes.
func statusBytes(pid int, field string) (int64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	return parseStatus(string(text), field)
}

func parseStatus(text, field string) (int64, error) {
	var kB int64
	_, rest, _ := strings.Cut(text, "\n"+field+":")
	_, err := fmt.Sscanf(rest, "%d kB", &kB)
	return kB << 10, err
}
