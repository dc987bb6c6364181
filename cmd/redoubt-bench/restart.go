package main

// Restarts begin with SIGKILL of what is restarted and end with the right answer to a GET; files
// are in the page cache. The log is kept whole by settings that forbid snapshots (above -n 3 that
// fails: a node takes one at 256 MiB of log), and behind the snapshot next to nothing of it stays.

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"syscall"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

const (
	restartKeys     = 1_000_000
	restartTimeout  = 3 * time.Minute
	restartInterval = 5 * time.Millisecond
)

// restart restarts a node alone, and a group of three.
func (b *bench) restart(ctx context.Context) error {
	n := b.scaled(restartKeys, 1)
	for _, replicas := range []int{0, 2} {
		// No node makes its log shorter by itself, and next to nothing of it stays behind a snapshot.
		s := shape{masters: 1, replicas: replicas,
			redisArgs:   []string{"--auto-aof-rewrite-percentage", "0"},
			redoubtArgs: []string{"--raft-snapshot-entries", "1000000000", "--raft-trailing-entries", "1"},
		}
		if err := b.each(ctx, s, func(v *servers) error { return b.restarts(ctx, v, n) }); err != nil {
			return err
		}
	}
	return b.print(nil, "restart with "+thousands(n)+" keys, until", "log alone, s", "snapshot, s")
}

// restarts fills the nodes, and restarts them from their logs and then from snapshots.
func (b *bench) restarts(ctx context.Context, v *servers, n int) error {
	if err := v.fill(ctx, n); err != nil {
		return err
	}
	if !v.redis {
		if err := v.expect(0, "raft_snapshot_index", "0", "INFO", "raft"); err != nil {
			return fmt.Errorf("the log is not alone: %w", err)
		}
	}
	allFromLog, oneFromLog, err := v.restartAllThenOne(ctx)
	if err != nil {
		return fmt.Errorf("from the log: %w", err)
	}
	for i := range v.Len() {
		// redis-server would still load its append only file, so that is turned off.
		if err := cmp.Or(v.last(ctx, i, []string{"SAVE"}).Err, v.configure(i, "no")); err != nil {
			return fmt.Errorf("a snapshot of node %d: %w", i, err)
		}
	}
	all, one, err := v.restartAllThenOne(ctx)
	if err != nil {
		return fmt.Errorf("from the snapshot: %w", err)
	}
	b.add(v.String()+", all killed: GET is answered", twoDigits(allFromLog), twoDigits(all))
	if v.replicas > 0 {
		b.add(v.String()+", a replica killed: it has caught up", twoDigits(oneFromLog), twoDigits(one))
	}
	return nil
}

// restartAllThenOne returns the seconds until some node answers for the last key after all were
// killed, and until a replica, if there is one, is linked to its master and does so itself.
func (v *servers) restartAllThenOne(ctx context.Context) (all, one float64, err error) {
	get := []string{"GET", keyName(v.keys - 1)}
	all, err = v.restartNodes(ctx, 0, v.Len(), func() (err error) {
		for i := range v.Len() {
			if err = whole(v.Call(i, get...)); err == nil {
				break
			}
		}
		return err
	})
	if err != nil || v.replicas == 0 {
		return all, 0, err
	}
	_, i, err := v.firstGroup()
	if err != nil {
		return 0, 0, err
	}
	one, err = v.restartNodes(ctx, i, i+1, func() error {
		if err := v.expect(i, "master_link_status", "up", "INFO", "replication"); err != nil {
			return err
		}
		return whole(v.last(ctx, i, []string{"READONLY"}, get)) // only a cluster needs the first
	})
	return all, one, err
}

// restartNodes kills the nodes from first to end-1 and starts them again. It returns the seconds
// from the start until done, when all has settled.
func (v *servers) restartNodes(
	ctx context.Context, first, end int, done func() error,
) (float64, error) {
	for i := first; i < end; i++ {
		if err := v.Signal(i, syscall.SIGKILL); err != nil {
			return 0, err
		}
	}
	begin := time.Now()
	for i := first; i < end; i++ {
		if err := v.Launch(i); err != nil {
			return 0, err
		}
	}
	if err := v.awaitWithin(ctx, first, restartTimeout, restartInterval, done); err != nil {
		return 0, err
	}
	took := time.Since(begin)
	return took.Seconds(), v.settle(ctx)
}

// last sends commands, which may take long, on one connection and returns the last reply.
func (v *servers) last(ctx context.Context, i int, commands ...[]string) client.Reply {
	c, err := client.Open(ctx, dialer(ctx), v.Addr(i), replyTimeout)
	if err != nil {
		return client.Reply{Err: err}
	}
	defer c.Close()
	return c.Pipeline(commands...)[len(commands)-1]
}

// whole makes sure that a reply is the value that fill wrote.
func whole(r client.Reply) error {
	if r.Err == nil && r.Value.String() != strings.Repeat("x", valueBytes) {
		return fmt.Errorf("a key has the value %q", r.Value)
	}
	return r.Err
}
