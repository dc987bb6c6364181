package main

// Latencies at half of the peak rate: of SET and GET beside snapshots, and of each way to read.

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

const (
	latencyKeys   = 2_000_000
	quietTime     = 8 * time.Second
	saverInterval = 10 * time.Millisecond
	// savingTime is long enough for each node to collect its garbage several times. The slowest
	// writes fall into collections, so with one or none the 99.9th percentile is a matter of chance.
	savingTime = time.Minute
)

func (b *bench) latency(ctx context.Context) error {
	n := b.scaled(latencyKeys, 1)
	err := b.each(ctx, groupOfThree(), func(v *servers) error {
		if err := v.fill(ctx, n); err != nil {
			return err
		}
		if err := b.latencyOf(ctx, v, "SET", set(""), 150_000); err != nil {
			return err
		}
		return b.latencyOf(ctx, v, "GET", get(), 200_000)
	})
	titles := latencyTitles("latency at half of the peak, "+thousands(n)+" keys", "peak/s")
	return b.print(err, append(titles,
		"sent late, p99.9, ms", "stalls of the host", "p99.9 between them, ms", "snapshots")...)
}

// latencyOf finds a command's peak rate with so many requests, and loads the master at half of it:
// without snapshots, and with them.
func (b *bench) latencyOf(ctx context.Context, v *servers, name string, text []byte, n int) error {
	if !b.wants(strings.ToLower(name)) {
		return nil
	}
	// The last snapshot of the measurement before may still be going on.
	saved := func() error { return v.expect(0, "rdb_bgsave_in_progress", "0", "INFO", "persistence") }
	if err := v.await(ctx, 0, saved); err != nil {
		return err
	}
	peak, err := b.benchmark(ctx, v,
		workload{test: "-t " + name, clients: loadConns, pipeline: 1, requests: n})
	if err != nil {
		return err
	}
	t := traffic{addr: v.Addr(0), request: numbered(text), keys: v.keys}
	add := func(title string, seen latencies, snapshots string) {
		b.add(append(seen.row(v.name+", "+title, thousands(peak.rate)),
			milliseconds(percentile(seen.late, 0.999)), strconv.Itoa(len(seen.stalls)),
			milliseconds(percentile(seen.between, 0.999)), snapshots)...)
	}
	seen, err := openLoad(ctx, t, peak.rate/2, b.lasting(quietTime))
	if err != nil {
		return err
	}
	add(name, seen, "-")
	snapshots, err := whileSaving(ctx, t.addr, func(ctx context.Context) (err error) {
		seen, err = openLoad(ctx, t, peak.rate/2, b.lasting(savingTime))
		return err
	})
	if err != nil {
		return err
	}
	add(name+", snapshot going on", seen, strconv.Itoa(snapshots))
	return nil
}

// whileSaving keeps a snapshot going on while work does: as one ends it asks for the next. It
// returns how many have begun, and does not wait for the last.
func whileSaving(ctx context.Context, addr string, work func(context.Context) error) (int, error) {
	begun, first := 0, make(chan struct{})
	connect := func(ctx context.Context, _ int) (func() error, error) {
		c, err := client.Open(ctx, dialer(ctx), addr, replyTimeout)
		return func() error {
			r := c.Do("INFO", "persistence")
			if r.Err == nil && !strings.Contains(r.Value.String(), "rdb_bgsave_in_progress:1") {
				// redis-server refuses while it writes its append only file anew.
				if r = c.Do("BGSAVE"); r.Err == nil {
					if begun++; begun == 1 {
						close(first)
					}
				} else if !client.Broken(r) {
					r.Err = nil
				}
			}
			if r.Err != nil {
				return fmt.Errorf("looking after a snapshot: %w", r.Err)
			}
			return pause(ctx, saverInterval)
		}, err
	}
	_, err := load{clients: 1, connect: connect}.during(ctx, func(ctx context.Context) error {
		select { // short work could be over before the first one
		case <-first:
		case <-time.After(replyTimeout):
		case <-ctx.Done():
		}
		return work(ctx)
	})
	if err == nil && begun == 0 {
		err = errors.New("no snapshot has begun")
	}
	return begun, err
}

const (
	readPeakTime    = 4 * time.Second
	readLatencyTime = 6 * time.Second
)

// readKind is one way to read.
type readKind struct {
	title   string
	replica bool
	master  string // read-consistency
	follow  string // replica-read-consistency
}

func (v *servers) readKinds() []readKind {
	if v.redis {
		return []readKind{{title: "master"}, {title: "replica (asynchronous)", replica: true}}
	}
	return []readKind{
		{"master, lease", false, "lease", "linearizable"},
		{"master, quorum", false, "quorum", "linearizable"},
		{"replica, linearizable (master: lease)", true, "lease", "linearizable"},
		{"replica, linearizable (master: quorum)", true, "quorum", "linearizable"},
		{"replica, stale", true, "lease", "stale"},
	}
}

func (b *bench) reads(ctx context.Context) error {
	err := b.each(ctx, groupOfThree(), func(v *servers) error {
		if err := v.fill(ctx, v.keys); err != nil {
			return err
		}
		for _, k := range v.readKinds() {
			if err := b.read(ctx, v, k); err != nil {
				return fmt.Errorf("%s: %w", k.title, err)
			}
		}
		return nil
	})
	return b.print(err, latencyTitles(fmt.Sprintf("GET, %d connections", loadConns), "peak/s")...)
}

// read sets the nodes to one way of reading, and reads as fast as possible and at half of that.
func (b *bench) read(ctx context.Context, v *servers, k readKind) error {
	for i := 0; i < v.Len() && !v.redis; i++ {
		if _, err := v.ask(i, "CONFIG", "SET", "read-consistency", k.master,
			"replica-read-consistency", k.follow); err != nil {
			return err
		}
	}
	master, replica, err := v.firstGroup()
	if err != nil {
		return err
	}
	t := traffic{addr: v.Addr(master), request: numbered(get()), keys: v.keys}
	if k.replica {
		t.addr = v.Addr(replica)
	}
	if k.replica && v.cluster {
		t.prelude = "READONLY"
	}
	peak, err := closedLoad(ctx, t, b.lasting(readPeakTime))
	if err != nil {
		return err
	}
	seen, err := openLoad(ctx, t, peak.rate()/2, b.lasting(readLatencyTime))
	if err == nil {
		b.add(seen.row(v.name+", "+k.title, thousands(peak.rate()))...)
	}
	return err
}
