package node

import (
	"cmp"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/metaraft/recovery"
	"github.com/redoubtdb/redoubt/metaraft/topology"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/resp/server"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How a node describes itself in a health.Report. Nothing here sends a message, and all of it works
// while the node starts.

// report is state with the counters of traffic, and with what a survey compares between nodes.
func (mo *monitor) report() *health.Report {
	r, cfg := mo.state(), mo.node.Config.Load()
	r.Settings.Keys = make(map[string]string, len(mo.aboutKeys))
	for _, name := range mo.aboutKeys {
		r.Settings.Keys[name], _ = cfg.Value(name)
	}
	if frontend := mo.node.frontend.Load(); frontend != nil {
		frontend.AddUsage(&r.Usage)
		r.Settings.PasswordTag = frontend.PasswordTag(mo.node.identity.Record().Key)
		crossed := mo.node.proxy.Stats()
		r.Usage.CrossBatches, r.Usage.CrossAborts = crossed.Batches, crossed.Aborts
	}
	if g := mo.node.shard.Member(); g != nil {
		commits := g.Commits()
		r.Usage.Commits, r.Usage.CommitMicros = int64(commits.Count), commits.Sum.Microseconds()
	}
	return r
}

// consoleURL returns where a browser finds this node's console, "" if it has none.
func consoleURL(me *slotmap.Node, cfg *config.Config) string {
	if cfg.Network.HTTPPort == 0 || me.ClientHost() == "" {
		return ""
	}
	host := cmp.Or(me.Hostname, me.ClientHost()) // a certificate is likelier to have the name
	u := url.URL{
		Scheme: "http", Host: net.JoinHostPort(host, strconv.Itoa(cfg.Network.HTTPPort)), Path: "/",
	}
	if cfg.TLS.Serves {
		u.Scheme = "https"
	}
	return u.String()
}

// state returns the part of a report that is judged.
func (mo *monitor) state() *health.Report {
	n := mo.node
	m, saves := n.topology.Map(), n.inspector.Persistence()
	r := &health.Report{
		ID: n.topology.Self(), Version: config.Version, Level: m.Level, MapVersion: m.Version,
		Time:          time.UnixMilli(n.Deps.Clock()).UTC(),
		UptimeSeconds: int64(time.Since(mo.started).Seconds()),
		Replicas:      mo.replicas(m), NotReady: mo.whyNotReady(m), Migrations: mo.migrations(m),
		Disk: health.Disk{
			FreeBytes: max(n.FreeSpace(), 0), LogBytes: saves.LogBytes, Full: saves.DiskFull,
			SnapshotFailed: saves.LastSaveFailed, SetAsideStores: saves.SetAsideStores,
		},
		Limit:    memoryLimit(&n.Config.Load().Memory),
		Settings: health.Settings{Single: n.Config.Load().Standalone.Alone, AppendFsync: n.AppendFsync},
	}
	if r.Ready = r.NotReady == ""; r.Ready {
		mo.wasReady.Store(true)
	}
	if r.Disk.FreeBytes > persistence.UnlimitedSpace/2 {
		r.Disk.FreeBytes = -1
	}
	if me := m.Node(r.ID); me != nil {
		r.Addr, r.Machine, r.Zone = me.ClientAddr(), me.ClientHost(), me.Zone
		r.Console = consoleURL(me, n.Config.Load())
	}
	if machine := n.shard.Machine(); machine != nil {
		r.Usage.Keys, r.Usage.MemoryBytes = machine.Keys(), machine.Bytes()
	}
	if g := n.shard.Member(); g != nil {
		_, age := g.RunningScript()
		r.Refusals.OOM = g.OOM() != ""
		r.Refusals.Busy, r.Refusals.ScriptMillis = g.Busy(), age.Milliseconds()
	}
	if frontend := n.frontend.Load(); frontend != nil {
		frontend.AddRefusals(&r.Refusals)
		r.Certificates, r.Settings.OpenPorts = frontend.CertificatesInUse(), frontend.OpenPlainPorts()
		r.Settings.PasswordDiffers = frontend.PasswordDiffers()
	}
	return r
}

func memoryLimit(m *config.Memory) health.Limit {
	l := health.Limit{Bytes: m.Limit.Bytes, Short: m.Limit.Short}
	if bytes, byLimit := m.KeysMax(); byLimit {
		l.KeyBytes = bytes
	}
	return l
}

// unknownOutcomes counts the requests that were answered INDETERMINATE.
func (mo *monitor) unknownOutcomes() int64 {
	if frontend := mo.node.frontend.Load(); frontend != nil {
		return frontend.UnknownOutcomes()
	}
	return 0
}

// replicas describes the node's members of Raft groups.
func (mo *monitor) replicas(m *slotmap.Map) []health.Replica {
	n := mo.node
	all, own := []health.Replica{mo.metaReplica(m, n.topology.MetaMember())}, n.topology.MyGroup(m)
	for _, g := range n.agent.RunningNow() {
		listed := m.Group(g.ID())
		switch {
		case listed == nil || listed.Generation != g.Generation():
		case g.Witness():
			if g.ID() != own {
				all = append(all, mo.replica(m, health.KindWitness, g.ID(), g.Replica()))
			}
		case g.ID() == own:
			all = append(all, mo.dataReplica(m, g))
		}
	}
	if g := m.Group(own); g != nil && n.shard.Member() == nil {
		closed := health.Replica{Kind: health.KindData, Group: own}
		if g.Recovery != nil {
			closed.Advice = recovery.Advice(m, g)
		}
		all = append(all, closed)
	}
	return all
}

func (mo *monitor) metaReplica(m *slotmap.Map, meta *metaraft.Member) health.Replica {
	r := health.Replica{Kind: health.KindMetadata}
	if meta != nil {
		r = mo.replica(m, health.KindMetadata, "", meta.Replica())
		r.Leader, r.Pending = slotmap.NodeOf(meta.HeardLeader()), meta.Pending()
		if w, ok := meta.Replica().Awaited(); ok {
			r.Advice = w.Describe(m.NameOf)
		}
	}
	r.Advice = cmp.Or(mo.node.admin.whole.Advice(), r.Advice)
	return r
}

func (mo *monitor) dataReplica(m *slotmap.Map, g *shardgroup.Group) health.Replica {
	r := mo.replica(m, health.KindData, g.ID(), g.Replica())
	r.Held, r.Mismatches, r.Panics = g.Held(), g.Comparisons().Mismatches, g.Panics()
	r.Leading = g.Leading() && r.Held == 0 && !mo.node.addresses.AwaitsPeer()
	r.TimeAheadSeconds, r.WrongClocks = g.TimeAhead().Seconds(), g.WrongClocks()
	r.Intent = mo.node.intent(g)
	r.Indeterminate = mo.unknownOutcomes() - mo.oldUnknown.Load()
	moves := slices.ContainsFunc(m.Migrations(), func(mi *slotmap.Migration) bool {
		return mi.Phase.Active() && (mi.From == g.ID() || mi.To == g.ID())
	})
	switch pending := mo.node.inspector.groupPending(); {
	case pending == keysOnTheirWay, pending == slotsNotServed && moves:
		r.Moving = true
	case pending == "" && mo.node.agent.IsRestarting():
		r.Pending = restartsMembers
	default:
		r.Pending = pending
	}
	// The finding has the usual advice for a lost majority, and redoubt-cluster recover follows it.
	advice, leaderless := strings.CutPrefix(r.Pending, noLeader)
	if leaderless && advice != ": "+recovery.Advice(m, m.Group(g.ID())) {
		r.Advice = strings.TrimLeft(advice, ":, ")
	}
	return r
}

// replica reads the Raft side of a member.
func (mo *monitor) replica(
	m *slotmap.Map, kind health.Kind, id slotmap.GroupID, r *replica.Replica,
) health.Replica {
	leader, term := r.Leader()
	out := health.Replica{
		Kind: kind, Group: id, Leader: slotmap.NodeOf(leader), Term: term,
		Leading: r.IsLeader() && kind != health.KindWitness, Stalled: r.Stalled(),
		CommitIndex: r.CommitIndex(), LastIndex: r.LastIndex(), AppliedIndex: r.AppliedIndex(),
		SlowMillis: r.SlowWrites().Milliseconds(),
	}
	progress := r.Progress()
	for _, s := range r.Configuration().Servers {
		member := health.Member{
			Node: slotmap.NodeOf(s.ID), Voter: s.Voter, Witness: slotmap.IsWitnessID(s.ID), Lag: -1,
			Lost: m.ByServerID(s.ID) == nil,
		}
		member.Unreachable = kind != health.KindMetadata && mo.node.agent.IsUnreachable(member.Node)
		if node := m.Node(member.Node); node != nil {
			member.Addr = node.ClientAddr()
		}
		if i := slices.IndexFunc(progress, func(p replica.Peer) bool { return p.ID == s.ID }); i >= 0 {
			p, limit := progress[i], mo.node.NodeTimeout()
			member.Up = time.Since(p.LastContact) < limit || time.Since(p.Delivery) < limit
			member.CaughtUp = member.Up && (p.RecentlyCaughtUp || p.Matched >= out.CommitIndex)
			member.Lag = max(int64(out.LastIndex)-int64(p.Matched), 0)
		} else if s.ID == leader && r.IsLeader() {
			member.Up, member.CaughtUp, member.Lag = true, true, 0
		}
		out.Members = append(out.Members, member)
	}
	return out
}

// migrations returns the progress of the migrations from and to the group that this node leads.
func (mo *monitor) migrations(m *slotmap.Map) (known []health.Migration) {
	for _, g := range m.Migrations() {
		if !g.Phase.Active() {
			continue
		}
		if p, ok := mo.node.admin.MigrationProgress(g.ID); ok {
			known = append(known, health.Migration{
				ID: g.ID, Slots: g.Slots, From: g.From, To: g.To, Phase: g.Phase, Paused: g.Paused,
				Keys: p.Keys, TotalKeys: p.Total, Bytes: p.Bytes, BytesPerSecond: p.Rate, Problem: p.Problem,
			})
		}
	}
	return known
}

// whyNotReady returns health.Report.NotReady. Nothing in it turns true because another node fails.
func (mo *monitor) whyNotReady(m *slotmap.Map) string {
	n := mo.node
	g := n.shard.Member()
	switch {
	case n.Loading() != server.Loaded:
		return "it is loading its keys"
	case n.frontend.Load() == nil:
		return "it is starting"
	case n.addresses.AwaitsPeer():
		return topology.WhyNoPeer
	case g == nil || g.ID() != n.topology.MyGroup(m):
		return "its group does not run"
	}
	r := g.Replica()
	own, _ := r.Configuration().Find(n.identity.Record().ServerID())
	switch {
	case g.Held() != 0:
		return "its member is held before an entry"
	case r.Stalled():
		return "it waits for its disk"
	case !own.Voter || r.Installing():
		return "it has yet to copy its group's data"
	case !r.Restored() || !g.HasCaughtUp() || r.Torn() || g.Lags() && g.Leader() != "":
		return "it has yet to catch up with its group"
	case !mo.wasReady.Load() && !mo.othersCaughtUp():
		return "it has yet to catch up as a witness, or in the metadata group"
	}
	return ""
}

// othersCaughtUp reports whether the node's witnesses and its member of the metadata group have
// caught up after a start. It does not wait long for a group without a leader.
func (mo *monitor) othersCaughtUp() bool {
	n := mo.node
	meta := n.topology.MetaMember()
	if meta == nil {
		return false
	}
	members := []*replica.Replica{meta.Replica()}
	for _, g := range n.agent.RunningNow() {
		if g.Witness() {
			members = append(members, g.Replica())
		}
	}
	return !slices.ContainsFunc(members, func(r *replica.Replica) bool {
		if leader, _ := r.Leader(); leader == "" {
			return time.Since(mo.started) < detectionTimeouts*n.NodeTimeout()
		}
		return !r.Restored() || r.Torn()
	})
}
