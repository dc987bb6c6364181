package failover

import (
	"encoding/json"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/server/health"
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
