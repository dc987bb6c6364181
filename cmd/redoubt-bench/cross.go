package main

// Work across masters, beside the same work inside one.
//
// Three masters have a replica each. 50 clients use the standalone port of the first replica, so
// both kinds of work are forwarded. A request names three keys, or the first two of those. Their
// hash tags belong to three masters, or all to the first. Each client has keys of its own, so no
// watched transaction fails, and the clients share only the key that is said to be shared. The
// load is closed. Every other round has the reverse order, so -rounds should be even.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

const crossingTime = 2 * time.Second // of each sample at scale 1

// crossing is one kind of work. In its commands A, B and C stand for a client's keys, S for one
// that all share and that has the hash tag of A, V for a value, and L for tenCalls.
type crossing struct {
	id, title string
	prepare   string
	// A client sends these pipelines in turn. A semicolon stands between two commands.
	pipelines []string
	requests  int // that all of them count as
}

const tenCalls = "for i = 0, 9 do redis.call('INCR', KEYS[i % 3 + 1]) end"

func crossings() []crossing {
	return []crossing{
		{"mget", "MGET", "MSET A V B V C V", []string{"MGET A B C"}, 1},
		{"mset", "MSET", "DEL A B C", []string{"MSET A V B V C V"}, 1},
		{"multi", "MULTI with a shared key", "DEL B C",
			[]string{"MULTI; INCR S; SET B V; SET C V; EXEC"}, 1},
		{"lmove", "LMOVE", "DEL A B; RPUSH A V V; RPUSH B V",
			[]string{"LMOVE A B LEFT RIGHT", "LMOVE B A LEFT RIGHT"}, 2},
		{"watch", "watched EXEC", "DEL A B C",
			[]string{"WATCH A", "MULTI; INCR A; INCR B; INCR C; EXEC"}, 1},
		{"script", "script of ten calls", "DEL A B C", []string{"EVAL L 3 A B C"}, 1},
	}
}

func crossingIDs() (ids []string) {
	for _, c := range crossings() {
		ids = append(ids, c.id)
	}
	return ids
}

// placement is the hash tags of the keys A, B and C.
type placement struct {
	name string
	tags [3]string
}

// placements has three different slots in both.
func (s shape) placements() []placement {
	one, three := placement{name: "one master"}, placement{name: "three masters"}
	first := s.taggedKeys(usualKeys / keysPerTag).of(0)
	for i := range one.tags {
		one.tags[i], three.tags[i] = first[i].name, s.ownTag(i)
	}
	return []placement{one, three}
}

func (b *bench) cross(ctx context.Context) error {
	s := threeMasters()
	s.standalone = true
	return b.each(ctx, s, func(v *servers) error { return b.comparePlacements(ctx, v) })
}

func (b *bench) comparePlacements(ctx context.Context, v *servers) error {
	// The standalone port serves once the cluster's level has risen.
	serves := func() error { return v.CallStandalone(v.masters, "DBSIZE").Err }
	if err := v.await(ctx, 0, serves); err != nil {
		return err
	}
	all := slices.DeleteFunc(crossings(), func(c crossing) bool { return !b.wants(c.id) })
	both := v.placements()
	rate := compare(v.String()+", requests/s", thousands)
	cpu := compare("CPU s per million requests, all servers", twoDigits)
	for round := range b.rounds {
		for _, c := range all {
			for _, p := range both {
				drive := func(b *bench, ctx context.Context, v *servers, _ workload) (sample, error) {
					return c.run(ctx, v.StandaloneAddr(v.masters), p, b.lasting(crossingTime))
				}
				got, err := b.sample(ctx, v, workload{title: c.title + ", " + p.name, drive: drive})
				if err != nil {
					return err
				}
				rate.add(p.name, c.title, got.rate)
				cpu.add(p.name, c.title, got.cpu)
				b.note("round %d  %-24s %-14s %10s/s  %7.2f CPU s per million  p99 %.2f ms",
					round+1, c.title, p.name, thousands(got.rate), got.cpu, got.p99)
			}
		}
		slices.Reverse(both)
	}
	return cmp.Or(b.printTable(transposed(rate.table())), b.printTable(transposed(cpu.table())))
}

// run is the closed load. A refusal is an error, and so is a transaction that has not run.
func (c crossing) run(
	ctx context.Context, addr string, p placement, d time.Duration,
) (sample, error) {
	ctx, hangUp := context.WithCancel(ctx)
	defer hangUp()
	wires := make([]*wire, loadConns)
	err := together(ctx, loadConns, func(_ context.Context, i int) (err error) {
		if wires[i], err = openWire(ctx, addr, ""); err != nil {
			return err
		}
		return wires[i].exchange(p.encode(c.prepare, i))
	})
	if err != nil {
		return sample{}, fmt.Errorf("preparing the keys: %w", err)
	}
	connect := func(_ context.Context, i int) (func() error, error) {
		requests, replies := make([][]byte, len(c.pipelines)), make([]int, len(c.pipelines))
		for n, text := range c.pipelines {
			requests[n], replies[n] = p.encode(text, i)
		}
		return func() error {
			for n := range requests {
				if err := wires[i].exchange(requests[n], replies[n]); err != nil {
					return errors.New(err.Error()) // no refusal: further replies have not been read
				}
			}
			return nil
		}, nil
	}
	return pattern{clients: loadConns, pipeline: c.requests}.during(ctx, connect, d)
}

// encode returns a pipeline with the keys of one client, and the number of its commands.
func (p placement) encode(pipeline string, conn int) (requests []byte, commands int) {
	own := strconv.Itoa(conn)
	meant := map[string]string{
		"A": p.tags[0] + own, "B": p.tags[1] + own, "C": p.tags[2] + own, "S": p.tags[0] + "shared",
		"V": strings.Repeat("x", valueBytes), "L": tenCalls,
	}
	for command := range strings.SplitSeq(pipeline, ";") {
		words := strings.Fields(command)
		for i, word := range words {
			words[i] = cmp.Or(meant[word], word)
		}
		requests, commands = client.AppendCommand(requests, words...), commands+1
	}
	return requests, commands
}
