// Package follow is import --follow: it copies a running Redis or Valkey into a cluster, and keeps
// the copy current until the user switches over. The source is a standalone server or a cluster.
// Each of its masters is a shard here, and shards do not wait for each other.
//
// Three goroutines copy a shard. One asks twice a second who is the master, and for its offset
// (source.go). One acts as that master's replica (link.go): it reads the link all the time and
// writes what comes into temporary files (spool.go), so a slow target never fills the source's
// output buffer. A snapshot and the stream behind it are a history. The third goroutine checks the
// snapshot, removes the target's keys of the shard's slots, loads the snapshot (snapshot.go), and
// applies the stream (stream.go) in batches, with one pipeline for each master (batch.go).
//
// All that is hard has one rule (doubt.go). A key is in doubt when a command for it has failed or
// has an unknown outcome, or cannot be run here. Such a key is fetched anew from the source, in one
// transaction with the source's offset. Until the stream reaches that offset the key is ahead.
// Commands for keys that are in doubt or ahead are skipped, which puts their other keys in doubt.
//
// The invariants:
//
//   - Each key of a shard's slots is in doubt, or is as the source had it at the applied offset, or
//     is ahead: as the source had it at a later offset under the present replication id. So keys
//     that are ahead are in doubt again when that id changes, or a flush removes them.
//   - No command of the stream is sent twice. One batch is answered before the next is sent.
//   - A shard writes only keys of the slots that it had at the start. Slots that move inside the
//     source end the import, since two streams have no common order.
//   - No key expires in the target, whose clock knows nothing of renewals that are still in the
//     stream: the source's DELs remove them. The pause is a lease (finish.go). If it has lapsed,
//     all shards load anew.
//   - The source counts the link as a replica. It is told what is applied with no key in doubt, so
//     WAIT counts only writes that are here. FAILOVER never picks the link (link.go), and it names
//     no port, so no Sentinel can promote it. Only a master that is shutting down is told what is
//     received, since it waits for equal offsets.
//   - Keys are removed only when a whole snapshot that replaces them has been checked, and not for
//     a source that seems to have lost its data.
//
// After a broken link or a failover, PSYNC continues the history at the present master. If that is
// refused, a new history begins. At the first interrupt each master is asked for its offset twice.
// The keys are equal if nobody has written between the two, the second is applied (finish.go), and
// no other server may be the master (rivals.go). ACL users are copied beside all that (users.go).
package follow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/target"
	"github.com/redoubtdb/redoubt/fsm/command"
)

const (
	// tick is how often goroutines look at what has changed without telling them.
	tick = 100 * time.Millisecond
	// A shard has caught up when it has applied what its master had caughtUpLag ago. It has fallen
	// behind again at behindLag.
	caughtUpLag = time.Second
	behindLag   = 10 * time.Second
)

// options are the command line.
type options struct {
	to, from        access.Access
	replace         bool
	skipUnsupported bool
	noUsers         bool
}

// migration is one run of the command.
type migration struct {
	*options
	target    *target.Cluster
	oneServer bool // the target has one address, so it may take a command over several slots
	mayEvict  bool // a node of the target has not told its policy
	table     *command.Table
	shards    []*shard
	lease     string // the name of the pause of expiry
	libraries libraries
	users     *users // nil with --no-users
	progress  *show.Progress

	written   atomic.Bool  // the target has been changed
	finishing atomic.Bool  // the user waits for the end
	commands  atomic.Int64 // of the streams, applied
	fetched   atomic.Int64 // keys that were in doubt
}

// run follows the source until interrupt ends, and then finishes.
func run(interrupt context.Context, o *options) error {
	m := &migration{options: o, progress: show.NewProgress()}
	defer m.progress.End()
	if err := m.prepare(interrupt); err != nil {
		return fmt.Errorf("nothing was loaded: %w", err)
	}
	m.say("Note: the source counts this program as a replica, in WAIT and min-replicas-to-write, " +
		"though it cannot be promoted")
	ctx, stop := context.WithCancelCause(context.WithoutCancel(interrupt))
	var workers sync.WaitGroup
	start := func(f func(context.Context) error) { workers.Go(func() { stop(f(ctx)) }) }
	start(m.keepLease)
	if m.users != nil {
		start(m.users.keep)
	}
	for _, s := range m.shards {
		start(s.watch)
		if s.seen.Load().nodes == nil {
			_ = s.findRival(ctx, false) // to learn which replicas can be asked
			start(s.watchPeers)
		}
		start(s.receive)
		start(s.apply)
	}
	m.report(ctx, interrupt)
	err := m.finish(ctx, interrupt)
	err = cmp.Or(context.Cause(ctx), err)
	stop(nil)
	workers.Wait()
	for _, s := range m.shards {
		if s.close(); err == nil {
			err = s.checkEnd()
		}
	}
	return m.conclude(context.WithoutCancel(interrupt), err)
}

// prepare checks both sides, and pauses the target's expiry.
func (m *migration) prepare(ctx context.Context) (err error) {
	if m.table, err = command.NewTable(command.Specs()); err != nil {
		return err
	}
	if err := m.checkTarget(ctx); err != nil {
		return err
	}
	if err := m.checkSource(ctx); err != nil {
		return err
	}
	if err := m.checkUsers(ctx); err != nil {
		return err
	}
	return m.takeLease(ctx)
}

// sourceRights are the ACL rules that the source's user needs, from Redis 7.0 on.
const sourceRights = "~* +@read +@connection +@transaction +psync +replconf +info +cluster " +
	"+function +acl|list"

func (m *migration) checkSource(ctx context.Context) error {
	switch err := m.findShards(ctx); {
	case target.IsRefused(err):
		return fmt.Errorf("the source: %w. Its user needs %s", err, sourceRights)
	case err != nil:
		return fmt.Errorf("the source: %w", inSourceTerms(err))
	}
	return nil
}

func (m *migration) checkTarget(ctx context.Context) (err error) {
	if m.target, err = target.Connect(ctx, &m.to); err != nil {
		return err
	}
	info, err := m.target.Ask(ctx, "INFO", "server")
	if err != nil {
		return err
	}
	if access.InfoField(info.String(), "redoubt_version") == "" {
		return errors.New("--addr names a Redis server, which follows another by itself: " +
			"send it REPLICAOF HOST PORT")
	}
	if err := m.target.Serves(ctx, target.AllSlots); err != nil {
		return err
	}
	if !m.replace && !m.target.IsEmpty(ctx) {
		return errors.New("the cluster has keys. --replace deletes all of them, in all databases, " +
			"also those that the source does not have")
	}
	m.oneServer = len(m.target.Masters(target.AllSlots)) == 1
	var addr string
	if addr, m.mayEvict = m.target.Evicting(ctx); addr != "" {
		// The stream would make an evicted key anew, with a part of its value.
		return fmt.Errorf("%s evicts keys, which would leave wrong values: send all nodes "+
			"CONFIG SET maxmemory-policy noeviction, and set it back after the switch", addr)
	}
	return nil
}

// say prints a line that stays.
func (m *migration) say(format string, args ...any) {
	m.progress.End()
	fmt.Println(show.Plain(fmt.Sprintf(format, args...)))
}

// report shows progress and lag until one of the contexts ends.
func (m *migration) report(ctx, interrupt context.Context) {
	for caughtUp := false; ctx.Err() == nil && pause(interrupt, tick); {
		text, lag := m.state()
		switch {
		case !caughtUp && lag < caughtUpLag:
			caughtUp = true
			m.say("Caught up. To switch: pause the writers, press Ctrl-C, and send them to the cluster")
		case caughtUp && lag > behindLag:
			caughtUp = false
			m.say("Behind the source again. %s", text)
		}
		m.progress.Say(text)
	}
}

// state describes all shards in one line, and returns the greatest lag.
func (m *migration) state() (text string, lag time.Duration) {
	var busy []string
	var behind int64
	for _, s := range m.shards {
		doing, bytes, age := s.state()
		if doing != "" {
			busy = append(busy, doing)
		}
		behind, lag = behind+bytes, max(lag, age)
	}
	if len(busy) > 0 {
		return strings.Join(busy, "; "), lag
	}
	text = "Following: lag " + show.Bytes(behind)
	if lag >= caughtUpLag && lag != forever {
		text += fmt.Sprint(" or ", lag.Round(time.Second))
	}
	return fmt.Sprintf("%s, %s applied, %s fetched anew", text,
		show.Number(m.commands.Load(), "command"), show.Number(m.fetched.Load(), "key")), lag
}

// pause waits, and reports whether ctx has not ended.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
