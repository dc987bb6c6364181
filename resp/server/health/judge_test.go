package health

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// world is a cluster whose nodes have reported. Node i has the port 7000+i.
type world struct {
	Observation
	t testing.TB
}

func id(i int) slotmap.NodeID       { return slotmap.NodeID(fmt.Sprintf("%040d", i)) }
func groupID(i int) slotmap.GroupID { return slotmap.GroupID(fmt.Sprintf("f%039d", i)) }

// newWorld makes a healthy cluster. Each word of layout is a node: its machine, and its zone after
// a slash. Node i is in group i%masters. A group of two has the node after its replica as witness.
// The first five nodes, or three, vote in the metadata group. Node 0 leads that, and observes.
func newWorld(t testing.TB, masters int, layout string) *world {
	w := &world{t: t, Observer: id(0), Reports: map[slotmap.NodeID]*Report{}}
	places := strings.Fields(layout)
	for i, place := range places {
		host, zone, _ := strings.Cut(place, "/")
		n := slotmap.Node{ID: id(i), Incarnation: "1", Host: host, Port: 7000 + i, BusPort: 17000 + i,
			Zone: zone}
		if g := (slotmap.Group{ID: groupID(i), Leader: n.ID}); i == 0 {
			w.Map = slotmap.NewMap("cluster", n, g)
		} else {
			w.change(slotmap.AddNode(n, g, nil, 0, 0))
		}
		if i >= masters {
			w.change(slotmap.MoveNode(n.ID, groupID(i%masters)))
		}
		w.Reports[n.ID] = &Report{ID: n.ID, Ready: true, Disk: Disk{FreeBytes: 1 << 40}}
	}
	var meta []Member
	for i := range places {
		meta = append(meta, Member{Node: id(i), Voter: i < 3 || i < 5 && len(places) >= 5})
	}
	w.found("", id(0), meta)
	for i := range masters {
		share := func(i int) uint16 { return uint16(slotmap.SlotCount * i / masters) }
		w.change(slotmap.AssignSlots(groupID(i), []slotmap.Range{{Start: share(i), End: share(i+1) - 1}}))
		var members []Member
		for _, node := range w.Map.Group(groupID(i)).Members {
			members = append(members, Member{Node: node, Voter: true})
		}
		if witness := id((i + masters + 1) % len(places)); len(members) == 2 && masters > 1 {
			w.change(slotmap.SetWitness(groupID(i), witness))
			members = append(members, Member{Node: witness, Voter: true, Witness: true})
		}
		w.found(groupID(i), id(i), members)
	}
	return w
}

func (w *world) change(c slotmap.Change) {
	w.t.Helper()
	m, err := w.Map.Apply(c)
	if err != nil {
		w.t.Fatal(err)
	}
	w.Map = m
}

// found gives each member's report the group.
func (w *world) found(group slotmap.GroupID, leader slotmap.NodeID, members []Member) {
	for i := range members {
		members[i].Up, members[i].CaughtUp = true, true
	}
	for _, m := range members {
		r := w.Reports[m.Node]
		r.Replicas = append(r.Replicas, Replica{Group: group, Leader: leader, Term: 1,
			Leading: m.Node == leader, Members: slices.Clone(members)})
	}
}

// elect lets the members of a group follow a node, or none if that is -1.
func (w *world) elect(group slotmap.GroupID, leader int) {
	for _, r := range w.Reports {
		if own := r.Replica(group); own != nil {
			own.Leader, own.Leading, own.Term = "", r.ID == id(leader), own.Term+1
			if leader >= 0 {
				own.Leader = id(leader)
			}
		}
	}
}

func (w *world) kill(nodes ...int) {
	for _, i := range nodes {
		delete(w.Reports, id(i))
		w.Silent = append(w.Silent, id(i))
	}
}

// keep leaves only these reports: the other nodes run release 0.2.0, or were not asked.
func (w *world) keep(nodes ...int) {
	for node := range w.Reports {
		if !slices.ContainsFunc(nodes, func(i int) bool { return id(i) == node }) {
			delete(w.Reports, node)
		}
	}
}

// own returns a node's member of its data group.
func (w *world) own(i int) *Replica { return w.Reports[id(i)].Replica(w.Map.Node(id(i)).Group) }

func (w *world) migrate() {
	w.change(slotmap.BeginMigrations(slotmap.Migration{ID: "m1", From: groupID(0), To: groupID(1),
		Slots: []slotmap.Range{{Start: 0, End: 9}}}))
}

const (
	threeMachines = "a b c b c a"
	threeByThree  = "a b c b c a c a b"
)

type judgeCase struct {
	name      string
	masters   int
	layout    string
	happens   func(w *world)
	verdict   Verdict
	codes     string
	says      string // somewhere in the findings
	slotsDown int
	unsettled bool
}

func layoutCases() []judgeCase {
	return []judgeCase{
		{name: "three machines", masters: 3, layout: threeByThree},
		{name: "one master, two replicas", masters: 1, layout: "a b c"},
		{name: "one machine", masters: 3, layout: "a a a a a a", codes: "one-machine"},
		{name: "a single node", masters: 1, layout: "a", verdict: Degraded, codes: "no-spare-node",
			says: "add --addr a:7000 NEW-HOST:PORT --replica-of a:7000"},
		{name: "no witness", masters: 1, layout: "a b", verdict: Degraded, codes: "no-spare-node",
			says: "third node. redoubt-cluster add --addr a:7000 NEW-HOST:PORT --replica-of a:7000"},
		{name: "no replicas", masters: 3, layout: "a b c", verdict: Degraded, codes: "no-spare-node"},
		{name: "two machines", masters: 1, layout: "a b a", verdict: Degraded,
			codes: "no-spare-machine", says: "the group of a:7000 (machine a)"},
		{name: "a replica beside its master", masters: 3, layout: "a b c a c b", verdict: Degraded,
			codes: "no-spare-machine", says: "redoubt-cluster replace"},
		{name: "two voters in one of three zones", masters: 3, layout: "a/x b/y c/z d/x e/z f/y",
			verdict: Degraded, codes: "no-spare-machine", says: `(zone "x")`},
		{name: "two zones", masters: 1, layout: "a/x b/x c/y"},
	}
}

func outageCases() []judgeCase {
	twoOfThree := func(w *world) { w.kill(1, 2); w.elect("", -1); w.elect(groupID(0), -1) }
	metaLost := func(w *world) { w.kill(2, 3, 4); w.elect("", -1); w.elect(groupID(2), 5) }
	return []judgeCase{
		{name: "a replica is dead", masters: 1, layout: "a b c", happens: func(w *world) { w.kill(2) },
			verdict: Degraded, codes: "node-down no-spare-node", says: "No answer from c:7002",
			unsettled: true},
		{name: "placement is no advice while a node is down", masters: 1, layout: "a a a b c d",
			happens: func(w *world) { w.kill(5) }, verdict: Degraded, codes: "node-down",
			unsettled: true},
		{name: "two of three machines are dead", masters: 1, layout: "a b c", happens: twoOfThree,
			verdict: Down, codes: "slots-down no-metadata-leader node-down", slotsDown: 16384,
			says: "redoubt-cluster recover --addr a:7000", unsettled: true},
		{name: "a follower has yet to miss the dead majority", masters: 1, layout: "a b c",
			happens: func(w *world) { w.elect("", 1); w.elect(groupID(0), 1); w.kill(1, 2) },
			verdict: Down, codes: "slots-down no-metadata-leader node-down", slotsDown: 16384,
			unsettled: true},
		{name: "all are up, and nobody leads", masters: 1, layout: "a b c",
			happens: func(w *world) { w.elect(groupID(0), -1) }, verdict: Down, codes: "slots-down",
			says: "no master is elected", slotsDown: 16384, unsettled: true},
		{name: "the map keeps a dead master", masters: 3, layout: threeByThree, happens: metaLost,
			verdict: Down, codes: "stale-master no-metadata-leader node-down no-spare-node",
			says: "Slots 10922-16383", slotsDown: 5462, unsettled: true},
		{name: "the same, judged alone", masters: 3, layout: threeByThree,
			happens: func(w *world) { metaLost(w); w.keep(0) },
			verdict: Down, codes: "stale-master no-metadata-leader node-down no-spare-node",
			slotsDown: 5462, unsettled: true},
		{name: "no metadata leader, and the marks are stale", masters: 1, layout: "a b c",
			happens: func(w *world) { w.change(slotmap.SetHealth(id(1), true)); w.elect("", -1) },
			verdict: Degraded, codes: "no-metadata-leader", unsettled: true},
		{name: "a deposed leader does not know it", masters: 1, layout: "a b c",
			happens: func(w *world) {
				deposed := *w.own(0)
				w.elect(groupID(0), 1)
				*w.own(0) = deposed
				w.own(1).Leading = false // and the new one has not applied its first entry
			}, verdict: Down, codes: "slots-down", slotsDown: 16384, unsettled: true},
		{name: "slots have no owner", masters: 1, layout: "a b c", happens: func(w *world) {
			w.change(slotmap.UnassignSlots(groupID(0), []slotmap.Range{{Start: 5, End: 7}}, true))
		}, verdict: Down, codes: "slots-unassigned", says: "owner: 3"},
		{name: "followers are cut", masters: 1, layout: "a b c",
			happens: func(w *world) { w.own(1).Members[2].Unreachable = true }, verdict: Degraded,
			codes: "link-cut", says: "b:7001 does not reach c:7002", unsettled: true},
		{name: "slots wait for a moment", masters: 3, layout: threeByThree,
			happens: func(w *world) { w.own(1).Intent = Intent{groupID(0), 2, 900} }},
		{name: "slots wait for long", masters: 3, layout: threeByThree, happens: func(w *world) {
			w.own(1).Intent = Intent{groupID(0), 2, 7000}
			w.own(4).Intent = w.own(1).Intent
		}, verdict: Degraded, codes: "slots-pending",
			says: "b:7001 has waited for 7 s to hear from the group of a:7000"},
		{name: "expiry is paused", masters: 3, layout: threeByThree,
			happens: func(w *world) {
				w.Map, _ = w.Map.Apply(slotmap.RaiseLevel(slotmap.LevelThird, w.Map.Version))
				w.Map, _ = w.Map.Apply(slotmap.BeginPause(slotmap.Pause{Name: "copy", Seconds: 60}))
			}, codes: "expiry-paused", says: "because of the pause copy"},
	}
}

func upgradeCases() []judgeCase {
	return []judgeCase{
		{name: "the others are old", masters: 3, layout: threeByThree,
			happens: func(w *world) { w.Observer, w.Behind = id(4), []slotmap.NodeID{id(0)}; w.keep(4) },
			codes:   "upgrade-pending", says: "because of a:7000, and perhaps others"},
		{name: "an upgraded node catches up", masters: 3, layout: threeByThree,
			happens: func(w *world) {
				w.Observer = id(4)
				w.keep(4)
				w.Reports[id(4)].Ready, w.Reports[id(4)].NotReady = false, "it is starting"
			}, verdict: Degraded, codes: "group-pending", says: "c:7004: it is starting", unsettled: true},
		{name: "an old replica is behind", masters: 1, layout: "a b c", happens: func(w *world) {
			w.keep(0)
			w.own(0).Members[1].CaughtUp, w.own(0).Members[1].Lag = false, 900
		}, verdict: Degraded, codes: "group-pending", says: "b:7001: it is 900 entries", unsettled: true},
		{name: "ids become addresses", masters: 1, layout: "a b c",
			happens: func(w *world) { w.own(1).Pending = "the group's leader is " + string(id(2)) },
			verdict: Degraded, codes: "group-pending", says: "leader is c:7002", unsettled: true},
		{name: "a migration runs", masters: 3, layout: threeByThree,
			happens: func(w *world) { w.migrate(); w.own(1).Moving = true }},
		{name: "a migration is stuck", masters: 3, layout: threeByThree, happens: func(w *world) {
			w.migrate()
			w.Reports[id(1)].Migrations = []Migration{{ID: "m1", Problem: "no room"}}
		}, verdict: Degraded, codes: "migration-stuck", says: "b:7001 fails to fetch"},
	}
}

func settingCases() []judgeCase {
	maxmemory := func(w *world, value string, nodes ...int) {
		for _, i := range nodes {
			w.Reports[id(i)].Settings.Keys = map[string]string{"maxmemory": value, "lfu-decay-time": "1"}
		}
	}
	return []judgeCase{
		{name: "a single server", masters: 1, layout: "a", codes: "single-server",
			happens: func(w *world) { w.Reports[id(0)].Settings.Single = true }},
		{name: "only a replica has no memory", masters: 1, layout: "a b c",
			happens: func(w *world) { w.Reports[id(1)].Refusals.OOM = true }},
		{name: "no memory by the limit of the process", masters: 1, layout: "a b c",
			happens: func(w *world) {
				w.Reports[id(0)].Refusals.OOM, w.Reports[id(0)].Limit.Short = true, true
			}, verdict: Degraded, codes: "out-of-memory memory-limit", says: "or raise the limit"},
		{name: "two passwords differ", masters: 1, layout: "a b c", happens: func(w *world) {
			w.Reports[id(1)].Settings.PasswordDiffers = true
			w.Reports[id(2)].Settings.PasswordDiffers = true
		}, codes: "password-differs", says: "configuration of b:7001, c:7002."},
		{name: "members differ", masters: 1, layout: "a b c",
			happens: func(w *world) { maxmemory(w, "0", 0, 1); maxmemory(w, "9", 2) },
			codes:   "directives-differ",
			says:    `: maxmemory is "0" at a:7000, "0" at b:7001, "9" at c:7002.`},
		{name: "groups and witnesses differ", masters: 3, layout: "a b c d e f",
			happens: func(w *world) { maxmemory(w, "0", 0, 3); maxmemory(w, "9", 1, 4, 2, 5) }},
		{name: "the master tells no directives, as release 0.3.0", masters: 1, layout: "a b c",
			happens: func(w *world) { maxmemory(w, "9", 1, 2) }},
	}
}

// faultCases has a case for each fault of one node.
func faultCases() (cases []judgeCase) {
	expires := func(days time.Duration) func(*Report, *Replica) {
		return func(r *Report, _ *Replica) {
			r.Certificates = []Certificate{{"tls-cert-file", r.Time.Add(days * 24 * time.Hour)}}
		}
	}
	for _, c := range []struct {
		code  Code
		fault func(r *Report, own *Replica)
	}{
		{DiskFull, func(r *Report, _ *Replica) { r.Disk = Disk{Full: true} }},
		{DiskLow, func(r *Report, _ *Replica) { r.Disk.FreeBytes = 100 << 20 }},
		{DiskLow, func(r *Report, _ *Replica) { r.Usage.MemoryBytes = r.Disk.FreeBytes }},
		{"", func(r *Report, _ *Replica) { r.Disk.FreeBytes = -1 }},
		{MemoryLimit, func(r *Report, _ *Replica) { r.Limit = Limit{Bytes: 1 << 30, Short: true} }},
		{MemoryLimit, func(r *Report, _ *Replica) { r.Limit.KeyBytes, r.Usage.MemoryBytes = 100, 91 }},
		{"", func(r *Report, _ *Replica) { r.Limit.KeyBytes, r.Usage.MemoryBytes = 100, 89 }},
		{DiskHangs, func(_ *Report, own *Replica) { own.Stalled = true }},
		{DiskSlow, func(_ *Report, own *Replica) { own.SlowMillis = 400 }},
		{OutOfMemory, func(r *Report, _ *Replica) { r.Refusals.OOM = true }},
		{ScriptBusy, func(r *Report, _ *Replica) { r.Refusals.Busy = true }},
		{ScriptBusy, func(r *Report, _ *Replica) { r.Refusals.ScriptMillis = 6000 }},
		{"", func(r *Report, _ *Replica) { r.Refusals.ScriptMillis = 900 }},
		{MaxClients, func(r *Report, _ *Replica) { r.Refusals.MaxClients = 10 }},
		{PortShut, func(r *Report, _ *Replica) { r.Refusals.ShutPort = 6379 }},
		{ClientsPaused, func(r *Report, _ *Replica) { r.Refusals.PauseMillis = 9000 }},
		{WeakFsync, func(r *Report, _ *Replica) { r.Settings.AppendFsync = "everysec" }},
		{"", func(r *Report, _ *Replica) { r.Settings.AppendFsync = "always" }},
		{PlainPortOpen, func(r *Report, _ *Replica) { r.Settings.OpenPorts = []int{7000, 6379} }},
		{SnapshotFailed, func(r *Report, _ *Replica) { r.Disk.SnapshotFailed = true }},
		{StoresSetAside, func(r *Report, _ *Replica) { r.Disk.SetAsideStores = 1 }},
		{CertificateEnds, expires(13)}, {CertificateEnds, expires(-1)}, {"", expires(15)},
		{MemberHeld, func(_ *Report, own *Replica) { own.Held = 7 }},
		{MembersDiffer, func(_ *Report, own *Replica) { own.Mismatches = 1 }},
		{CommandPanicked, func(_ *Report, own *Replica) { own.Panics = 1 }},
		{LogTimeAhead, func(_ *Report, own *Replica) { own.TimeAheadSeconds = 60 }},
		{Indeterminate, func(_ *Report, own *Replica) { own.Indeterminate = 2 }},
		{WrongClock, func(r *Report, own *Replica) {
			own.WrongClocks = map[slotmap.NodeID]float64{r.ID: -5}
		}},
	} {
		jc := judgeCase{name: "fault " + string(c.code), masters: 1, layout: "a b c",
			codes: string(c.code), happens: func(w *world) { c.fault(w.Reports[id(0)], w.own(0)) }}
		if c.code != "" {
			jc.verdict, jc.says = c.code.rule().Level.Verdict(), "a:7000 "
		}
		cases = append(cases, jc)
	}
	return cases
}

func TestJudge(t *testing.T) {
	found := map[Code]bool{}
	cases := slices.Concat(layoutCases(), outageCases(), upgradeCases(), settingCases(), faultCases())
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t, c.masters, c.layout)
			if c.happens != nil {
				c.happens(w)
			}
			before, _ := json.Marshal(w.Reports)
			s := Judge(w.Observation)
			var codes []string
			for _, f := range s.Findings {
				codes, found[f.Code] = append(codes, string(f.Code)), true
				if f.Level != Note && f.Next == "" {
					t.Errorf("%s has no next step", f.Code)
				}
			}
			if all := fmt.Sprint(s.Findings); s.Verdict != c.verdict ||
				strings.Join(codes, " ") != c.codes || !strings.Contains(all, c.says) {
				t.Errorf("%v: %s\nwant %v, %q, and %q", s.Verdict, all, c.verdict, c.codes, c.says)
			}
			if s.Slots.Down != c.slotsDown || s.Settled == c.unsettled ||
				s.Slots.Served+s.Slots.Down+s.Slots.Unassigned != slotmap.SlotCount {
				t.Errorf("slots: %+v; unsettled: %q", s.Slots, s.Unsettled)
			}
			if after, _ := json.Marshal(w.Reports); string(after) != string(before) {
				t.Error("the reports were changed")
			}
		})
	}
	for _, rule := range Rules() {
		if !found[rule.Code] {
			t.Errorf("no case finds %s", rule.Code)
		}
	}
}

// A survey shows who really leads, whatever the map says.
func TestSurveyShowsTheRealMaster(t *testing.T) {
	w := newWorld(t, 3, threeMachines)
	w.elect(groupID(1), 4)
	w.Reports[id(4)].Usage.Keys = 42
	s := Judge(w.Observation)
	g := s.Groups[1]
	var members []string
	for _, m := range g.Members {
		members = append(members, m.Addr)
	}
	if g.Leader != id(4) || g.Keys != 42 || strings.Join(members, " ") != "c:7004 b:7001 a:7005" {
		t.Errorf("%+v", g)
	}
	if s.Node(id(4)).Role != RoleMaster || s.Node(id(1)).Role != RoleReplica {
		t.Errorf("%+v", s.Nodes)
	}
}

// Whatever a node announces is one word of a suggested command.
func TestCommandsQuoteAddresses(t *testing.T) {
	for _, host := range []string{"::1", "a;b", "$(a)'b"} {
		w := newWorld(t, 1, host)
		line := Judge(w.Observation).Findings[0].Command
		args, _ := strings.CutPrefix(line, "redoubt-cluster ")
		out, err := exec.Command("sh", "-c", "set -- "+args+`; printf %s "$3"`).Output()
		if want := w.Map.Node(id(0)).ClientAddr(); err != nil || string(out) != want {
			t.Errorf("%s gives the address %q (%v), want %q", line, out, err, want)
		}
	}
}

// BenchmarkJudgeAlone is what each node does once a second.
func BenchmarkJudgeAlone(b *testing.B) {
	for _, masters := range []int{3, 33} {
		w := newWorld(b, masters, strings.Repeat("a b c ", masters))
		w.keep(0)
		b.Run(fmt.Sprint(3*masters, "-nodes"), func(b *testing.B) {
			for b.Loop() {
				Judge(w.Observation)
			}
		})
	}
}
