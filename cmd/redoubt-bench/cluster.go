package main

// Three masters with a replica each, beside a Valkey cluster that syncs every write.
//
// A SET of Redoubt is answered when two disks have it. A client of Valkey gets the same with
// WAITAOF 1 1 behind its write; without it, a failover loses writes. Both are measured, on the same
// nodes. The load is our own on all sides, since redis-benchmark sends no two commands in turn. The
// connections take the masters in turn. Each has one pipeline under way, with random keys of its
// master. One WAITAOF stands behind a whole pipeline, and counts as no request. Every reply is
// compared with the one that is due.

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

const (
	clusterTime = 2 * time.Second // of each sample at scale 1
	waitingName = valkeyName + " with WAITAOF"
)

func clusterPatterns() []pattern {
	return []pattern{
		{"set1", "SET 1 conn.", true, 1, 1, false},
		{"set50", "SET 50 conn.", true, 50, 1, false},
		{"set200", "SET 200 conn.", true, 200, 1, false},
		{"set50p16", "SET 50 conn., pipeline 16", true, 50, 16, false},
		{"get1", "GET 1 conn.", false, 1, 1, false},
		{"get50", "GET 50 conn.", false, 50, 1, false},
		{"get200", "GET 200 conn.", false, 200, 1, false},
		{"get50p16", "GET 50 conn., pipeline 16", false, 50, 16, false},
	}
}

// side is a cluster and how its clients write.
type side struct {
	*servers
	title string
	waits bool // WAITAOF 1 1 stands behind their writes
}

// takes reports whether a pattern is measured on this side. Reads wait for no disk. Valkey answers
// the WAITAOF of a lone connection once a second, which is a quirk and no measure.
func (s side) takes(p pattern) bool { return !s.waits || p.write && p.clients > 1 }

func (b *bench) cluster(ctx context.Context) error {
	keys := threeMasters().taggedKeys(b.scaled(usualKeys/keysPerTag, 10))
	var sides []side
	for _, sys := range b.systems {
		v, err := b.start(ctx, sys, threeMasters())
		if err != nil {
			return err
		}
		defer v.remove()
		if err := keys.fill(ctx, way{addrs: v.Addrs()[:v.masters]}); err != nil {
			return fmt.Errorf("%v: %w", v, err)
		}
		if v.redis {
			sides = append(sides, side{v, waitingName, true})
		}
		sides = append(sides, side{v, sys.name, false})
	}
	return b.compareSides(ctx, sides, keys)
}

// compareSides runs each pattern on the sides in turn. Every other round has the reverse order.
func (b *bench) compareSides(ctx context.Context, sides []side, keys taggedKeys) error {
	rate, p99 := compare("requests/s", thousands), compare("p99, ms", twoDigits)
	cpu := compare("CPU s per million requests, all nodes", twoDigits)
	for _, s := range sides { // the columns keep this order, whichever side is measured first
		rate.systems = append(rate.systems, s.title)
	}
	cpu.systems, p99.systems = rate.systems, rate.systems
	for round := range b.rounds {
		for _, p := range clusterPatterns() {
			for _, s := range sides {
				if !b.wants(p.id) || !s.takes(p) {
					continue
				}
				drive := func(b *bench, ctx context.Context, _ *servers, _ workload) (sample, error) {
					return s.run(ctx, keys, p, b.lasting(clusterTime))
				}
				got, err := b.sample(ctx, s.servers, workload{title: p.title, drive: drive})
				if err != nil {
					return fmt.Errorf("%s: %w", s.title, err)
				}
				rate.add(s.title, p.title, got.rate)
				cpu.add(s.title, p.title, got.cpu)
				p99.add(s.title, p.title, got.p99)
				b.note("round %d  %-26s %-20s %10s/s  %7.2f CPU s per million  p99 %.2f ms",
					round+1, p.title, s.title, thousands(got.rate), got.cpu, got.p99)
			}
		}
		slices.Reverse(sides)
	}
	pairs := [][2]string{
		{redoubtName, waitingName}, {redoubtName, valkeyName}, {otherName, waitingName},
		{otherName, valkeyName}, {redoubtName, otherName},
	}
	return cmp.Or(b.printTable(transposed(rate.tableWith(pairs))),
		b.printTable(transposed(cpu.tableWith(pairs))), b.printTable(transposed(p99.tableWith(nil))))
}

// run is a closed load with one connection for each client.
func (s side) run(
	ctx context.Context, keys taggedKeys, p pattern, d time.Duration,
) (sample, error) {
	last, replies := s.dialogue(p)
	connect := func(ctx context.Context, i int) (func() error, error) {
		own := keys.of(i % s.masters)
		w, err := openWire(ctx, s.Addr(i%s.masters), "")
		var buf []byte
		return func() error {
			buf = buf[:0]
			for range p.pipeline {
				buf = own[rand.IntN(len(own))].request(p.write)(buf, rand.IntN(keysPerTag))
			}
			buf = append(buf, last...)
			if err := w.exchange(buf, 0); err != nil {
				return err
			}
			return w.expect(replies)
		}, err
	}
	return p.during(ctx, connect, d)
}

// dialogue returns what a client sends behind a pipeline, and all replies that are due then.
func (s side) dialogue(p pattern) (last, replies []byte) {
	one := fmt.Sprintf("$%d\r\n%s\r\n", valueBytes, strings.Repeat("x", valueBytes))
	if p.write {
		one = "+OK\r\n"
	}
	replies = []byte(strings.Repeat(one, p.pipeline))
	if !s.waits {
		return nil, replies
	}
	return client.AppendCommand(nil, "WAITAOF", "1", "1", "0"),
		append(replies, "*2\r\n:1\r\n:1\r\n"...)
}
