package failover

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What CLUSTER HEALTH, CLUSTER INFO, CLUSTER NODES and the log say of outages.

// survey asks a host for CLUSTER HEALTH, which must answer in about a second.
func survey(t *testing.T, c *sim.Cluster, host int) *health.Survey {
	t.Helper()
	began, s := time.Now(), new(health.Survey)
	if err := json.Unmarshal([]byte(simtest.Do(t, c, host, "CLUSTER", "HEALTH")), s); err != nil {
		t.Fatal(err)
	}
	if took := time.Since(began); took > 1100*time.Millisecond {
		t.Errorf("CLUSTER HEALTH took %v", took)
	}
	return s
}

// awaitHealth waits until a host's survey, and what the host knows alone, have a verdict and a
// worst finding.
func awaitHealth(
	t *testing.T, c *sim.Cluster, host int, verdict health.Verdict, worst health.Code,
) (s *health.Survey) {
	t.Helper()
	first := func(findings []health.Finding) health.Code {
		return append(slices.Clone(findings), health.Finding{})[0].Code
	}
	var alone *health.Report
	if !sim.Until(time.Minute, func() bool {
		s, alone = survey(t, c, host), c.Node(host).Report()
		return s.Verdict == verdict && first(s.Findings) == worst &&
			alone.Verdict == verdict && first(alone.Findings) == worst
	}) {
		t.Fatalf("want %v with %q; the survey has %+v, the report %+v", verdict, worst, s.Findings,
			alone.Findings)
	}
	return s
}

// logOf restarts a host with a log of its own. The result returns the lines with findings that have
// been written since it was last called.
func logOf(t *testing.T, c *sim.Cluster, host int) (news func() []string) {
	logs, all := &simtest.LogBuffer{}, c.Log
	c.Log = slog.New(slog.NewTextHandler(logs, nil))
	simtest.RestartAs(t, c, host, 0)
	c.Log = all
	alarming := regexp.MustCompile(`(?m)^.*(level=(WARN|ERROR)| code=).*$`)
	read := len(logs.All())
	return func() []string {
		text := logs.All()[read:]
		read += len(text)
		return alarming.FindAllString(string(text), -1)
	}
}

// wantLine checks that there is exactly one line, which has some texts.
func wantLine(t *testing.T, lines []string, texts ...string) {
	t.Helper()
	if len(lines) != 1 || slices.ContainsFunc(texts, func(text string) bool {
		return !strings.Contains(lines[0], text)
	}) {
		t.Errorf("want one line with %q; the log has:\n%s", texts, strings.Join(lines, "\n"))
	}
}

func wantInfo(t *testing.T, c *sim.Cluster, host int, fields ...string) {
	t.Helper()
	info := simtest.Do(t, c, host, "CLUSTER", "INFO")
	for _, f := range fields {
		if !strings.Contains(info, f+"\r\n") {
			t.Errorf("CLUSTER INFO lacks %s:\n%s", f, info)
		}
	}
}

// Two of three machines die. The survivor says so everywhere, and in its log only once.
func TestHealthWithoutMajority(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		news := logOf(t, c, 0)
		awaitHealth(t, c, 0, health.Healthy, "")
		wantInfo(t, c, 0, "cluster_health:0", "cluster_metadata_has_leader:1", "cluster_node_ready:1")

		c.SilenceDeadHosts()
		c.Kill(1, 2)
		time.Sleep(90 * time.Second)
		s := awaitHealth(t, c, 0, health.Down, health.SlotsDown)
		if s.Slots.Down != sim.SlotCount || s.Settled || s.Node(s.Observer).Addr != c.Addr(0) {
			t.Errorf("%+v", s)
		}
		wantLine(t, news(), "level=ERROR", "Slots 0-16383 are down", c.Addr(1), c.Addr(2),
			"redoubt-cluster recover --addr "+c.Addr(0))
		wantInfo(t, c, 0, "cluster_health:2", "cluster_slots_down:16384", "cluster_nodes_down:2",
			"cluster_metadata_has_leader:0", "cluster_node_ready:1")
		if nodes := simtest.Do(t, c, 0, "CLUSTER", "NODES"); strings.Count(nodes, " disconnected") != 2 {
			t.Errorf("CLUSTER NODES:\n%s", nodes)
		}

		simtest.Start(t, c, 1, 2)
		awaitHealth(t, c, 0, health.Healthy, "")
		time.Sleep(10 * time.Second)
		wantLine(t, news(), "level=INFO", "over: ", "code=slots-down")
		if nodes := simtest.Do(t, c, 0, "CLUSTER", "NODES"); strings.Contains(nodes, "disconnected") {
			t.Errorf("CLUSTER NODES:\n%s", nodes)
		}
	})
}

// The metadata group loses its majority, while each data group keeps one. That is red from when a
// master dies, since the map goes on naming it.
func TestHealthWithoutMetadataMajority(t *testing.T) {
	simtest.Simulate(t, 9, 3, func(t *testing.T, c *sim.Cluster) {
		var dead []int // a voter of each group, none of which is a master
		for _, g := range c.Node(0).Map().Groups() {
			i := slices.IndexFunc(c.MetaVoters(), func(h int) bool { return sim.GroupOf(c, h) == g.ID })
			dead = append(dead, c.MetaVoters()[i])
		}
		last := dead[2]
		for _, h := range dead[:2] {
			if c.MasterOf(sim.GroupOf(c, h)) == h {
				simtest.HandOver(t, c, (h+3)%9)
			}
		}
		if c.MasterOf(sim.GroupOf(c, last)) != last {
			simtest.HandOver(t, c, last)
		}
		observer, group := (dead[0]+3)%9, sim.GroupOf(c, last)
		c.Kill(dead...)
		time.Sleep(10 * time.Second)
		s := awaitHealth(t, c, observer, health.Down, health.StaleMaster)
		g := s.Group(group)
		if leader := s.Node(g.Leader); leader == nil || !leader.Up || leader.Role != health.RoleMaster {
			t.Errorf("the group's real leader is not shown: %+v", g)
		}
		if s.Slots.Down != g.SlotCount || s.Metadata.VotersUp != 2 || s.Metadata.Leader != "" {
			t.Errorf("slots %+v, metadata group %+v", s.Slots, s.Metadata)
		}
		simtest.Start(t, c, dead...)
		awaitHealth(t, c, observer, health.Healthy, "")
	})
}

// A dead replica is one warning, and makes no other node unready. Quick restarts are quiet.
func TestHealthWithDeadReplica(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		news := logOf(t, c, 0)
		simtest.RestartAs(t, c, 1, 0)
		time.Sleep(10 * time.Second)
		if lines := news(); len(lines) > 0 {
			t.Errorf("a restart was logged: %q", lines)
		}
		c.Kill(5)
		time.Sleep(90 * time.Second)
		s := awaitHealth(t, c, 0, health.Degraded, health.NodeDown)
		if s.Settled || s.Slots.Served != sim.SlotCount {
			t.Errorf("%+v", s)
		}
		if !c.All(func(i int) bool { return c.Node(i).Report().Ready }) {
			t.Error("a node is not ready")
		}
		wantLine(t, news(), "level=WARN", "code=node-down", c.Addr(5))
		simtest.Start(t, c, 5)
		awaitHealth(t, c, 0, health.Healthy, "")
		time.Sleep(10 * time.Second)
		wantLine(t, news(), "over: ", "code=node-down")
		for _, text := range []string{c.Addr(5) + " has failed.", c.Addr(5) + " is back.",
			c.Addr(4) + " is master in place of " + c.Addr(1) + "."} {
			if events := c.Node(0).Events(); !slices.ContainsFunc(events,
				func(e health.Event) bool { return e.Text == text }) {
				t.Errorf("no event says %q: %+v", text, events)
			}
		}
	})
}

// Faults of one node show on that node, and in the survey of any other.
func TestHealthOfOneNode(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		news := logOf(t, c, 2)
		for code, set := range map[health.Code]func(on bool){
			health.DiskFull: c.Hosts[2].Full.Store,
			health.WrongClock: func(on bool) {
				c.SetClock(2, map[bool]time.Duration{true: time.Hour}[on])
			},
		} {
			set(true)
			s := awaitHealth(t, c, 2, health.Degraded, code)
			if other := survey(t, c, 0).Findings; len(other) != 1 || other[0].Text != s.Findings[0].Text {
				t.Errorf("another node finds %+v", other)
			}
			time.Sleep(time.Minute)
			wantLine(t, news(), "level=WARN", "code="+string(code), c.Addr(2))
			set(false)
			awaitHealth(t, c, 2, health.Healthy, "")
			time.Sleep(10 * time.Second)
			wantLine(t, news(), "over: ", "code="+string(code))
		}
	})
}

// A master that refuses or holds up all writes is a finding for as long as it does, and a cache
// that evicts is none. Nodes stay ready and the cluster settled, so that it can be mended.
func TestHealthOfRefusingMaster(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		master := c.Master(0)
		admin := simtest.ConnectTo(t, c, master)
		send := func(line string) {
			if reply := admin.Do(strings.Fields(line)...); reply.Err != nil {
				t.Fatalf("%s: %v", line, reply.Err)
			}
		}
		worst := func() (code health.Code) {
			s := survey(t, c, (master+1)%3)
			if !s.Settled || !c.Node(master).Report().Ready {
				t.Errorf("not settled or not ready: %+v", s.Findings)
			}
			if s.Verdict != health.Healthy {
				code = s.Findings[0].Code
			}
			return code
		}
		fill := func() {
			for key := range 20 {
				send(fmt.Sprint("SETRANGE ", key, " 100000 x"))
			}
		}
		fill()
		awaitHealth(t, c, master, health.Healthy, "")
		for _, step := range []struct {
			line string
			want health.Code
		}{
			{"CONFIG SET maxmemory 4mb", health.OutOfMemory},
			{"CONFIG SET maxmemory-policy volatile-lru", health.OutOfMemory}, // no key has a TTL
			{"CONFIG SET maxmemory-policy allkeys-lru", ""},
			{"CONFIG SET maxclients 1", health.MaxClients},
			{"CONFIG SET maxclients 100", ""},
			{"CLIENT PAUSE 60000 WRITE", health.ClientsPaused},
			{"CLIENT UNPAUSE", ""},
		} {
			send(step.line)
			time.Sleep(5 * time.Second)
			if got := worst(); got != step.want {
				t.Errorf("after %s the worst finding is %q, want %q", step.line, got, step.want)
			}
		}
		fill()
		if c.Node(master).Report().Refusals.OOM {
			t.Error("a cache reports OOM right after a burst")
		}
		simtest.Await(t, "the replicas have the burst", func() bool {
			return survey(t, c, (master+1)%3).Settled
		})
		if got, evicted := worst(), c.Info(master, "evicted_keys", "INFO"); got != "" || evicted == "0" {
			t.Errorf("a cache that has evicted %s keys has the finding %q", evicted, got)
		}
	})
}

// A witness's slow disk delays no write, and is a finding all the same. One slow write is none.
func TestHealthOfSlowWitness(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		g := simtest.ShardWithoutMetaLeader(t, c)
		write := func(times int) {
			for range times {
				simtest.Do(t, c, g.Master, "SET", sim.KeyOf(g.Slot), "value")
				time.Sleep(time.Second)
			}
		}
		slow := func() bool {
			return slices.ContainsFunc(survey(t, c, g.Master).Findings, func(f health.Finding) bool {
				return f.Code == health.DiskSlow && strings.HasPrefix(f.Text, c.Addr(g.Witness))
			})
		}
		c.SlowDisk(g.Witness, 400*time.Millisecond)
		if write(1); slow() {
			t.Error("one write makes a slow disk")
		}
		if write(10); !slow() || survey(t, c, g.Master).Verdict != health.Degraded {
			t.Errorf("a slow witness: %+v", survey(t, c, g.Master).Findings)
		}
		c.SlowDisk(g.Witness, 0)
		if write(3); slow() {
			t.Error("the finding outlasts its cause")
		}
	})
}

// Settings that an operator may have chosen are noted, and leave the cluster healthy.
func TestHealthNotesSettings(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 1, "CONFIG", "SET", "appendfsync", "always") // holds from the next start
		simtest.Do(t, c, 2, "CONFIG", "SET", "notify-keyspace-events", "Ex", "slowlog-max-len", "1")
		s := awaitHealth(t, c, 0, health.Healthy, health.WeakFsync)
		if f := s.Findings; len(f) != 2 || len(f[0].Nodes) != 3 ||
			strings.Contains(f[1].Text, "slowlog") ||
			!strings.Contains(f[1].Text, `"xE" at `+c.Addr(2)) {
			t.Errorf("%+v", f)
		}
	}, "--appendonly", "yes", "--appendfsync", "everysec")
}

// The first node of an upgrade promises no rise of the level at any moment of its start.
func TestHealthInUpgrade(t *testing.T) {
	simtest.SimulateAs(t, slotmap.NewestLevel-1, 6, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.DelayLinks(c)
		c.Stop(0)
		c.Hosts[0].Newest = slotmap.NewestLevel
		if err := c.Start(0); err != nil {
			t.Fatal(err)
		}
		var said []string
		for range 2000 { // samples, a virtual millisecond apart
			if why := c.Node(0).Report().Replica("").Pending; strings.Contains(why, "level") {
				said = append(said, why)
			}
			time.Sleep(time.Millisecond)
		}
		if said = slices.Compact(said); len(said) != 1 || !strings.Contains(said[0], "not decided") {
			t.Errorf("of the level it says %q", said)
		}
		if s := awaitHealth(t, c, 0, health.Healthy, health.UpgradePending); !s.Settled {
			t.Errorf("it waits for %q", s.Unsettled)
		}
	})
}

// Settled is what a rolling restart waits for: when it holds, the next node may be killed, under
// load too.
func TestHealthInRollingRestart(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		defer simtest.KeepWriting(c)()
		for i := range c.Hosts {
			c.Kill(i)
			observer := (i + 1) % len(c.Hosts)
			time.Sleep(time.Duration(i) * 400 * time.Millisecond)
			if s := survey(t, c, observer); s.Settled {
				t.Errorf("settled without host %d", i)
			}
			simtest.Restart(t, c, i)
			simtest.Await(t, "settled", func() bool { return survey(t, c, observer).Settled })
			if why := c.Node(i).Unsettled(); why != "" {
				t.Errorf("settled, though host %d says: %s", i, why)
			}
		}
	})
}
