package metaraft

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The controller runs on the metadata leader, for one term. It first commits an entry of that term,
// so that its map is current (prepare). Then it works in rounds, after each change of the map and
// at intervals. Each round gives Plan the map, the Raft configuration and each node's silence, and
// carries out the actions that Plan returns: mark nodes as failed or up, remove forgotten nodes,
// place witnesses (plan_witness.go), change the voters (plan_servers.go). Other goroutines raise
// the cluster's level (level.go), and check that this leader can be called (call_back.go).

// Limits of the controller. maxLag is how many entries a member may lack and still count as caught
// up.
const (
	actionTimeout  = 5 * time.Second
	controllerRest = 10 * time.Millisecond // between two rounds that found something to do
	maxLag         = 100                   // entries
)

// calmTime is how long nodes and their roles must be unchanged before a working witness is moved.
// This keeps a witness off a flapping machine, and off a node that has just given it up for
// REPLICATE. Slots do not count: they may be moving for hours.
const calmTime = 5 * time.Second

// supervise runs a controller while this member leads.
func (m *Member) supervise() {
	stop := func() {}
	defer func() { stop() }()
	for {
		select {
		case change, ok := <-m.replica.Leadership():
			stop()
			stop = func() {}
			if !ok {
				return
			}
			if change.Leader {
				stop = m.startController(change.Term)
			}
		case <-m.ctx.Done():
			return
		}
	}
}

// startController starts a controller; the function it returns stops it and waits.
func (m *Member) startController(term uint64) (stop func()) {
	ctx, cancel := context.WithCancel(m.ctx)
	c := &controller{m: m, since: map[string]time.Time{}, reachability: newReachability()}
	done := make(chan struct{})
	m.wg.Go(func() {
		defer close(done)
		m.log.Info("leading the metadata group", "term", term)
		c.run(ctx)
		c.wg.Wait()
	})
	return func() {
		cancel()
		<-done
	}
}

// controller is the metadata leader's activity during one term.
type controller struct {
	m            *Member
	since        map[string]time.Time // when this leader began to monitor each server
	reachability *reachability
	wg           sync.WaitGroup // the controller's background goroutines

	seen   *slotmap.Map // the first map with the present nodes and roles
	seenAt time.Time    // when a round first saw that map

	lastSuccessor string // see View

	leases map[slotmap.Pause]time.Time // when this leader first saw each renewal (pauses.go)
}

// run brings the map up to date, then looks after the cluster until its context ends.
func (c *controller) run(ctx context.Context) {
	for !c.prepare(ctx) {
		if !c.wait(ctx, controllerRest, nil) {
			return
		}
	}
	c.wg.Go(func() { c.raiseLevels(ctx) })
	c.wg.Go(func() { c.checkCallBacks(ctx) })
	for {
		changed := c.m.Changed()
		worked := c.round(ctx)
		pause := c.pause()
		if worked {
			pause, changed = controllerRest, nil
		}
		if !c.wait(ctx, pause, changed) {
			return
		}
	}
}

// prepare commits an entry of this term, so that everything committed before is applied here, and
// the first map if there is none.
func (c *controller) prepare(ctx context.Context) bool {
	if !c.commit(ctx, entry{}) {
		return false
	}
	if now, _ := c.m.machine.state(); now != nil {
		return true
	}
	first := c.m.opt.Known // only the founder can lead a group that has no map yet
	if first == nil {
		c.m.log.Error("leading the metadata group without a map")
		return false
	}
	return c.commit(ctx, entry{Genesis: first})
}

func (c *controller) commit(ctx context.Context, e entry) bool {
	ctx, cancel := context.WithTimeout(ctx, actionTimeout)
	defer cancel()
	_, err := c.m.propose(ctx, e, nil)
	return err == nil
}

// wait waits for the time or the channel, whichever is first; it returns false at the end of the
// context.
func (c *controller) wait(ctx context.Context, d time.Duration, changed <-chan struct{}) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-changed:
	case <-ctx.Done():
		return false
	}
	return true
}

// pause returns the time until the next round if the map does not change. While all nodes answer it
// is controllerCalmTicks ticks, aligned with the heartbeats. It is one tick while a node is silent
// or voters are missing, and minimal if voters are missing and a server has just been added: until
// that server votes, the group may depend on a single node.
func (c *controller) pause() time.Duration {
	tick, calm := c.tick(), controllerCalmTicks
	if now, _ := c.m.machine.state(); missingVoters(now, c.m.replica.Configuration()) > 0 {
		calm = 1
		for _, since := range c.since {
			if time.Since(since) < tick {
				return controllerRest
			}
		}
	}
	if slices.ContainsFunc(c.m.replica.Progress(), func(p replica.Peer) bool {
		return time.Since(p.LastContact) > 2*tick
	}) {
		return tick
	}
	return replica.UntilAligned(time.Duration(calm) * tick)
}

// tick is the interval between rounds while a node is silent.
func (c *controller) tick() time.Duration {
	return min(max(c.m.opt.NodeTimeout/controllerTicksPerLimit, minControllerTick), maxControllerTick)
}

// round plans and acts. It returns true if it did something, so that there may be more to do.
func (c *controller) round(ctx context.Context) (worked bool) {
	now := time.Now()
	v := c.view(ctx, now)
	actions := append(c.lapsedPauses(v.Map, now), Plan(v)...)
	if len(actions) > 0 {
		defer c.keepAsking(ctx)()
	}
	for _, a := range actions {
		if a.Kind == ActTransfer {
			c.lastSuccessor = a.Server
		}
		err := c.act(ctx, a)
		if slotmap.ErrorCode(err) != "" { // the map has changed since the plan was made
			c.m.log.Debug("controller", append(a.logFields(), "refused", err)...)
			continue
		}
		if err != nil {
			if ctx.Err() == nil {
				c.m.log.Warn("controller", append(a.logFields(), "error", err)...)
			}
			return false
		}
		c.m.log.Info("controller", a.logFields()...)
		worked = true
	}
	return worked
}

// logFields describes an action for the log.
func (a Action) logFields() []any {
	if a.Kind != ActChange {
		return []any{"action", a.Kind, "server", a.Server}
	}
	fields := []any{"change", a.Change.Kind, "node", a.Change.ID}
	switch a.Change.Kind {
	case slotmap.KindSetHealth:
		return append(fields, "failed", a.Change.Failed)
	case slotmap.KindSetDiskHangs:
		return append(fields, "hangs", a.Change.DiskHangs)
	case slotmap.KindLapsePause:
		return []any{"change", a.Change.Kind, "pause", a.Change.Pause.Name}
	case slotmap.KindSetWitness:
		return append(fields, "of", a.Change.Group)
	}
	return fields
}

// act carries out one action.
func (c *controller) act(ctx context.Context, a Action) error {
	ctx, cancel := context.WithTimeout(ctx, actionTimeout)
	defer cancel()
	r := c.m.replica
	switch a.Kind {
	case ActChange:
		_, err := c.m.proposeAtLevel(ctx, a.Change)
		return err
	case ActLearn:
		return r.AddLearner(a.Server)
	case ActPromote:
		return r.Promote(ctx, a.Server)
	case ActDemote:
		return r.Demote(ctx, a.Server)
	case ActRemove:
		return r.Remove(ctx, a.Server)
	case ActTransfer:
		return r.Transfer(ctx, a.Server)
	}
	return errors.ErrUnsupported
}

// view is what this leader sees now.
func (c *controller) view(ctx context.Context, now time.Time) View {
	current, _ := c.m.machine.state()
	if c.seen == nil || !sameMembership(c.seen, current) {
		c.seen, c.seenAt = current, now
	}
	v := View{
		Map: current, Config: c.m.replica.Configuration(), Self: c.m.opt.Self,
		Health: map[slotmap.NodeID]Health{}, Limit: c.m.opt.NodeTimeout,
		Calm: now.Sub(c.seenAt) >= calmTime, LastSuccessor: c.lastSuccessor,
	}
	progress, peers := c.m.replica.Progress(), map[string]replica.Peer{}
	for _, p := range progress {
		peers[p.ID] = p
		if p.TooSlow {
			v.SlowLearners++
		}
	}
	c.askOthers(ctx, now, progress)
	for _, s := range v.Config.Servers {
		if n := current.ByServerID(s.ID); n != nil && s.ID != v.Self {
			v.Health[n.ID] = c.health(now, s.ID, peers[s.ID].LastContact)
		}
	}
	maps.DeleteFunc(c.since, func(id string, _ time.Time) bool {
		_, in := v.Config.Find(id)
		return !in
	})
	commit := c.m.replica.CommitIndex()
	v.Ready = func(serverID string) bool {
		p := peers[serverID]
		return p.Matched+maxLag >= commit && !p.TooSlow &&
			!p.LastContact.IsZero() && now.Sub(p.LastContact) <= v.Limit
	}
	return v
}

// health returns a server's Health. Silence counts at the earliest from when this leader began to
// monitor the server, so a new leader waits a full time-out before it marks a node as failed.
func (c *controller) health(now time.Time, serverID string, lastContact time.Time) Health {
	since, known := c.since[serverID]
	if !known {
		since = now
		c.since[serverID] = now
	}
	reached := c.reachability.last(serverID)
	unheard := min(now.Sub(since), now.Sub(lastContact)) > slotmap.LastingSilence*c.m.opt.NodeTimeout
	stalled := reached.stalled && reached.at.After(lastContact)
	if reached.at.After(lastContact) {
		lastContact = reached.at
	}
	heard := !lastContact.IsZero()
	if heard && lastContact.After(since) {
		since = lastContact
	}
	return Health{Silence: now.Sub(since), Heard: heard, Stalled: stalled, OutOfContact: unheard}
}

// sameMembership reports whether two maps have the same nodes, in the same roles.
func sameMembership(a, b *slotmap.Map) bool {
	return slices.Equal(a.Nodes(), b.Nodes()) && // a change copies the nodes that it touches
		slices.EqualFunc(a.Groups(), b.Groups(), func(x, y *slotmap.Group) bool {
			return x.ID == y.ID && x.Generation == y.Generation && x.Term == y.Term &&
				x.Witness == y.Witness && slices.Equal(x.Former, y.Former)
		})
}
