package main

// -what families runs redis-benchmark's own tests in their order, since some read what
// those before have written, and commands of the families that it has no test for. Hand-overs of
// BLPOP are our own load: pairs of clients throw an element to each other, and each waits before
// the other throws. Their time includes the half second for which the last of each pair waits in
// vain, so the ratio counts, not the rates.

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"
)

const (
	familyRequests = 40_000
	subscribers    = 100
	places         = 10_000
	handOverTime   = 2 * time.Second
)

// familyWorkloads are the tests of redis-benchmark, and one for each family of commands that it
// leaves out. Some read what those before them have written.
func familyWorkloads() []workload {
	all := []workload{
		{id: "ping_inline"}, {id: "ping_mbulk"}, {id: "set"}, {id: "get"}, {id: "incr"},
		{id: "lpush"}, {id: "rpush"}, {id: "lpop"}, {id: "rpop"},
		{id: "sadd"}, {id: "hset"}, {id: "spop"},
		{id: "zadd"}, {id: "zrange", test: "ZRANGE myzset 100 109"}, {id: "zpopmin"},
		{id: "lrange_100"}, {id: "lrange_300"}, {id: "lrange_500"}, {id: "lrange_600"},
		{id: "mset"},
		{id: "xadd", test: "XADD stream * field value:__rand_int__"},
		{id: "xreadgroup", test: "XREADGROUP GROUP readers one COUNT 1 STREAMS stream >"},
		{id: "blpop", title: "BLPOP, hand-over", drive: (*bench).handOvers},
		{id: "pfadd", test: "PFADD counter element:__rand_int__"},
		{id: "geosearch", test: "GEOSEARCH places FROMLONLAT 10 50 BYRADIUS 100 km ASC"},
		{id: "publish", title: "PUBLISH to 100 subscribers", test: "PUBLISH channel message",
			drive: (*bench).withSubscribers},
		{id: "eval", test: "EVAL return(redis.call('SET',KEYS[1],ARGV[1])) 1 key:__rand_int__ value"},
	}
	for i := range all {
		w := &all[i]
		w.title, w.test = cmp.Or(w.title, strings.ToUpper(w.id)), cmp.Or(w.test, "-t "+w.id)
		w.clients, w.pipeline, w.requests = loadConns, 1, familyRequests
	}
	return all
}

func (b *bench) families(ctx context.Context) error {
	s := groupOfThree()
	s.redoubtArgs = []string{"--cluster-allow-cross-slot", "yes"} // for MSET
	r, err := b.inRounds(ctx, s, prepareFamilies, familyWorkloads())
	if err != nil {
		return err
	}
	return b.printTable(transposed(r.rate.table()))
}

// prepareFamilies makes what the tests read and do not write.
func prepareFamilies(ctx context.Context, v *servers) error {
	if _, err := v.ask(0, "XGROUP", "CREATE", "stream", "readers", "0", "MKSTREAM"); err != nil {
		return err
	}
	return v.fillValue(ctx, "GEOADD", "places", places, func(i int) []string {
		return []string{strconv.Itoa(i % 100), strconv.Itoa(i / 100 % 80), strconv.Itoa(i)}
	})
}

// withSubscribers runs a workload while clients listen to its channel.
func (b *bench) withSubscribers(ctx context.Context, v *servers, w workload) (sample, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for range subscribers {
		listener, err := openWire(ctx, v.Addr(0), "SUBSCRIBE channel")
		if err != nil {
			return sample{}, err
		}
		_ = listener.SetDeadline(time.Time{})
		go func() { _, _ = io.Copy(io.Discard, listener.rd) }() // until the connection is closed
	}
	return b.benchmark(ctx, v, w)
}

// handOvers lets pairs of clients throw an element to each other, each of which waits for it in
// BLPOP. What is caught counts.
func (b *bench) handOvers(ctx context.Context, v *servers, _ workload) (sample, error) {
	connect := func(ctx context.Context, i int) (func() error, error) {
		wait := fmt.Appendf(nil, "BLPOP {pair:%d}%d 0.5\r\n", i/2, i%2)
		throwAndWait := fmt.Appendf(nil, "RPUSH {pair:%d}%d x\r\n%s", i/2, 1-i%2, wait)
		w, err := openWire(ctx, v.Addr(0), "")
		holds := i%2 == 0
		return func() (err error) {
			if holds {
				err = w.exchange(throwAndWait, 2)
			} else {
				err = w.exchange(wait, 1)
			}
			holds = err == nil // otherwise the other one was not there yet, or has gone
			if err != nil && err != errNoElement {
				return fmt.Errorf("a hand-over: %v", err) // a refusal ends the load too
			}
			return err
		}, err
	}
	pairs := load{clients: loadConns, connect: connect}
	seen, err := pairs.during(ctx, waiting(b.lasting(handOverTime)))
	return seen.sample(), err
}
