package follow

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/load"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
)

const (
	leaseSeconds  = "60"
	renewInterval = 10 * time.Second
	// quietTime is how long nobody must write for the writers to count as paused.
	quietTime = 200 * time.Millisecond
	// finishPatience is how long the end waits for a shard that makes no progress.
	finishPatience = 10 * time.Second
	finishPoll     = 2 * time.Millisecond

	// writersStatus is the exit status if the source is still written to.
	writersStatus = 3
)

var (
	errWriters = errors.New("the source is still written to")
	errHangUp  = errors.New("it has got SIGHUP, as when its terminal closes, which is no order " +
		"to switch; nohup prevents that")
	errBehind = errors.New("it has not caught up")
	errLapsed = errors.New("the pause of expiry has lapsed, so keys may have expired early")
)

// takeLease pauses the target's expiry.
func (m *migration) takeLease(ctx context.Context) error {
	m.lease = "follow-" + rand.Text()
	return m.expiry(ctx, "PAUSE", m.lease, leaseSeconds)
}

// expiry sends a subcommand of EXPIRY. It tries again while the cluster lacks a leader.
func (m *migration) expiry(ctx context.Context, words ...string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, targetPatience)
	defer cancel()
	for {
		_, err = m.target.Ask(ctx, append([]string{"EXPIRY"}, words...)...)
		if err != nil && strings.Contains(err.Error(), "NOPAUSE") {
			return errLapsed
		}
		if err == nil || isFinal(err) || !pause(ctx, tick) {
			return err
		}
	}
}

// keepLease renews the pause until ctx ends.
func (m *migration) keepLease(ctx context.Context) error {
	for pause(ctx, renewInterval) {
		err := m.expiry(ctx, "RENEW", m.lease, leaseSeconds)
		if errors.Is(err, errLapsed) && !m.finishing.Load() {
			m.say("The pause of expiry has lapsed, so keys may be missing: loading anew")
			m.abandon() // nothing counts as equal from here on
			err = m.takeLease(ctx)
			m.abandon() // nor does what was loaded meanwhile
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (m *migration) abandon() {
	for _, s := range m.shards {
		if h := s.latest.Load(); h != nil {
			h.abandoned.Store(true)
		}
	}
}

// finish returns nil if the target has all that the source has, and nobody writes there.
func (m *migration) finish(ctx, interrupt context.Context) error {
	if ctx.Err() != nil {
		return nil // the cause is reported
	}
	// The cause that signal.NotifyContext gives has no exported type.
	if strings.HasPrefix(context.Cause(interrupt).Error(), syscall.SIGHUP.String()) {
		return errHangUp
	}
	m.finishing.Store(true)
	defer time.AfterFunc(caughtUpLag, func() {
		text, _ := m.state()
		m.say("Not caught up yet: keep the writers paused, or end it with another Ctrl-C. %s", text)
	}).Stop()
	if err := m.inAllShards(ctx, (*shard).finish); err != nil {
		return err
	}
	return m.inAllShards(ctx, func(s *shard, ctx context.Context) error {
		return s.findRival(ctx, true)
	})
}

// inAllShards runs f for all at the same time, and returns the first error.
func (m *migration) inAllShards(ctx context.Context, f func(*shard, context.Context) error) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var shards sync.WaitGroup
	for _, s := range m.shards {
		shards.Go(func() {
			if err := f(s, ctx); err != nil {
				stop(err)
			}
		})
	}
	shards.Wait()
	return context.Cause(ctx)
}

// finish tries to drain the shard, through a failover of its master if need be.
func (s *shard) finish(ctx context.Context) error {
	for end := time.Now().Add(finishPatience); ; {
		h := s.latest.Load()
		if h == nil || h.abandoned.Load() || h.settled.Load() == nil {
			doing, _, _ := s.state()
			return fmt.Errorf("%w (%s)", errBehind, doing)
		}
		err := s.drain(ctx, h)
		if err == nil || errors.Is(err, errWriters) || errors.Is(err, errBehind) || isFinal(err) {
			return err
		}
		if time.Now().After(end) || !pause(ctx, tick) {
			return fmt.Errorf("%w: %w", errBehind, inSourceTerms(err))
		}
	}
}

// drain asks the master for its offset twice, and waits until the second is applied. Between the
// two the stream may have what the master does by itself: pings, and the deletions of expiry.
func (s *shard) drain(ctx context.Context, h *history) error {
	first, err := s.probe(ctx)
	if err != nil {
		return err
	}
	pause(ctx, quietTime)
	last, err := s.probe(ctx)
	if err != nil {
		return err
	}
	var before position
	for moved := time.Now(); ctx.Err() == nil; pause(ctx, finishPoll) {
		settled := *h.settled.Load() // before wrote and deleted, which are set earlier
		switch {
		case first.id != last.id || settled.id != last.id || h.abandoned.Load() || s.latest.Load() != h:
			return fmt.Errorf("the stream of %s has changed", last.addr)
		case h.wrote.Load() > first.offset,
			h.deleted.Load() > first.offset && last.changes > first.changes:
			return fmt.Errorf("%w, at %s", errWriters, last.addr)
		case settled.offset >= last.offset:
			s.drained, s.quietFrom = h, first.position
			return nil
		case settled != before:
			before, moved = settled, time.Now()
		case time.Since(moved) > finishPatience:
			return fmt.Errorf("%w: %s of the stream of %s are not applied", errBehind,
				show.Bytes(last.offset-settled.offset), last.addr)
		}
		text, _ := s.migration.state()
		s.progress.Say(text)
	}
	return ctx.Err()
}

// checkEnd returns an error if something has happened since drain, as other shards were waited for.
// The shard's goroutines have ended.
func (s *shard) checkEnd() error {
	switch h := s.latest.Load(); {
	case s.stoppedInDoubt || h.abandoned.Load() || h != s.drained ||
		s.seen.Load().id != s.quietFrom.id:
		return fmt.Errorf("%w with %s", errBehind, s.seen.Load().addr)
	case h.wrote.Load() > s.quietFrom.offset:
		return fmt.Errorf("%w, at %s", errWriters, s.seen.Load().addr)
	}
	return nil
}

// conclude gives the lease back, and says how the migration has ended.
func (m *migration) conclude(ctx context.Context, err error) error {
	expiring, cancel := context.WithTimeout(ctx, finishPatience)
	defer cancel()
	if err == nil { // RESUME would tell too, but not if it has to be repeated
		err = m.expiry(expiring, "RENEW", m.lease, leaseSeconds)
	}
	failed := m.expiry(expiring, "RESUME", m.lease)
	if failed != nil && !errors.Is(failed, errLapsed) {
		m.say("Keys expire again within %s seconds: %v", leaseSeconds, failed)
	}
	switch {
	case err != nil && !m.written.Load():
		return fmt.Errorf("nothing was loaded: %w", err)
	case err != nil:
		status := 1
		if errors.Is(err, errWriters) {
			status = writersStatus
		}
		return show.WithStatus(fmt.Errorf("%w.\nThe keys may differ from the source's. "+
			"To delete them and begin again, repeat the import with --replace", err), status)
	}
	but := ""
	if text := listLeftOut(m.shards...); text != "" {
		but = ", but for those that are left out (" + text + ")"
	}
	if m.mayEvict {
		but += ", unless the cluster has evicted some (maxmemory-policy)"
	}
	var masters []string
	for _, s := range m.shards {
		masters = append(masters, s.seen.Load().addr)
	}
	m.say("Applied %s, and fetched %s anew. Last followed: %s",
		show.Number(m.commands.Load(), "command"), show.Number(m.fetched.Load(), "key"),
		strings.Join(masters, ", "))
	if err := m.finishUsers(ctx); err != nil {
		return fmt.Errorf("the keys equal the source's%s, but the users do not: %w.\n"+
			"Make them with ACL SETUSER before you send the writers to the cluster", but, err)
	}
	login := ""
	if m.users != nil && m.users.keeps {
		login = ", but mind: " + load.DefaultStays
	}
	m.say("The keys equal the source's%s. Send the writers to the cluster%s", but, login)
	return nil
}
