package operate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/slotmap"
)

// surveyOf makes a survey from a text. Groups are separated by "|", and begin with their masters. A
// node is its machine's letter and its port's digit, and that is its id too. Behind it may stand:
//
//	!  it is down      ?  it copies the data      <  it is leaving
//	'  it is another node at the same address     0  as a word: the group has no slots
func surveyOf(text string) *health.Survey {
	s := &health.Survey{Cluster: "ours", Slots: health.Slots{Unassigned: slotmap.SlotCount}}
	for i, part := range strings.Split(text, "|") {
		g := health.Group{ID: slotmap.GroupID(fmt.Sprint("g", i)), SlotCount: 1}
		for word := range strings.FieldsSeq(part) {
			if word == "0" {
				g.SlotCount = 0
				continue
			}
			has := func(mark string) bool { return strings.Contains(word, mark) }
			n := health.Node{ID: slotmap.NodeID(strings.TrimRight(word, "!?<")), Machine: word[:1],
				Addr: word[:1] + ":" + word[1:2], Group: g.ID, Role: health.RoleReplica,
				Up: !has("!"), Leaving: has("<"), Report: &health.Report{}}
			if len(g.Members) == 0 {
				n.Role = health.RoleMaster
				if n.Up {
					g.Leader = n.ID
				}
			}
			g.Members = append(g.Members, health.Member{Node: n.ID, Voter: !has("?"), Up: n.Up,
				CaughtUp: n.Up && !has("?")})
			s.Nodes = append(s.Nodes, n)
		}
		if g.Voters = len(g.Members); g.SlotCount > 0 {
			s.Slots = health.Slots{Served: slotmap.SlotCount}
		}
		s.Groups = append(s.Groups, g)
	}
	s.Observer = s.Nodes[slices.IndexFunc(s.Nodes, func(n health.Node) bool { return n.Up })].ID
	s.Metadata.Leader = s.Observer
	return s
}

// candidatesOf makes candidates of nodes as surveyOf writes them. Those that s lacks are fresh.
func candidatesOf(s *health.Survey, text string) (all []*candidate) {
	for word := range strings.FieldsSeq(text) {
		c := &candidate{id: slotmap.NodeID(word), addr: word[:1] + ":" + word[1:2], survey: s,
			place: place{machine: word[:1]}, host: word[:1], busPort: word[1:], fixed: true}
		if s.Node(c.id) == nil {
			c.survey = surveyOf(word + " 0")
			c.survey.Cluster = word
		}
		all = append(all, c)
	}
	return all
}

func nameOf(text string) nodeName {
	host, port, _ := strings.Cut(text, ":")
	return nodeName{text: text, hosts: []string{host}, port: port}
}

// outcome is a plan as a text, or its error.
func outcome(plan any, err error) string {
	if err != nil {
		return "error: " + err.Error()
	}
	return fmt.Sprint("plan: ", plan)
}

func TestPlanCreate(t *testing.T) {
	for _, c := range []struct {
		cluster, named string
		masters        int
		want           string
	}{
		{"a1 0", "a1 a2 b1 b2", 2, "plan: [[a2 b2] [b1 a1]]"},
		{"a1 0 | a2 0", "a1 a2 b1 b2", 2, "plan: [[a2 b2] [b1 a1]]"},
		{"a1 b1 0 | a2 0 | b2 0", "a1 a2 b1 b2", 2, "plan: [[a2 b2] [b1 a1]]"},
		{"a1 a2 0 | b1 0 | b2 0", "a1 a2 b1 b2", 2, "repeat it as it was"},
		{"a1 0 | c1 0", "a1 b1", 1, "belongs to another cluster, with the node at c:1"},
		{"a1 b1 | a2 b2", "a1 a2 b1 b2", 2, "plan: []"},
		{"a1 b1 | a2 b2 | c1", "a1 a2 b1 b2", 2, "plan: []"}, // it has grown since
		{"a1 b1 | a2 b2", "a1 a2 b1 b2", 1, "with 2 masters and not 1"},
		{"a1 b1", "a1 b1 c1", 1, "c:1 is not in it"},
	} {
		s := surveyOf(c.cluster)
		all := candidatesOf(s, c.named)
		groups, err := planCreate(all[0], all, c.masters, true)
		var ids [][]slotmap.NodeID
		for _, g := range groups {
			ids = append(ids, idsOf(g))
		}
		if got := outcome(ids, err); !strings.Contains(got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

func TestAddressesThatOthersCannotUse(t *testing.T) {
	for _, c := range []struct{ first, second, want string }{
		{"127.0.0.1:1", "127.0.0.2:1", ""},
		{"192.0.2.1:1", "192.0.2.1:2", ""},
		{"127.0.0.1:1", "192.0.2.1:1", "announces the address 127.0.0.1"},
		{"192.0.2.1:1", "[::1]:1", "announces the address ::1"},
		{"192.0.2.1:1", "192.0.2.1:1", "both announce 192.0.2.1:1"},
	} {
		all := candidatesOf(surveyOf("a1 0"), "a1 b1")
		all[0].host, all[0].busPort, _ = net.SplitHostPort(c.first)
		all[1].host, all[1].busPort, _ = net.SplitHostPort(c.second)
		if err := checkJoiners(all[0], all); !fits(err, c.want) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestPlanRemoval(t *testing.T) {
	for _, c := range []struct {
		cluster, victim string
		alone           bool
		want            string
	}{
		{"a1 b1 c1", "c1", false, "plan: [c1]"},
		{"a1 b1 c1!", "c1", false, "plan: [c1]"},
		{"a1 b1 c1!", "b1", false, "would have no majority"},
		{"a1 b1 c1! | d1 0", "b1", false, "plan: [b1]"}, // d1 can be the witness
		{"a1 b1 c1", "a1", false, "only master with slots"},
		{"a1 b1 c1 | d1 0", "a1", false, "only master with slots"},
		{"a1 b1 c1", "a1", true, "plan: [a1]"},
		{"a1 b1 | c1 d1", "a1", false, "plan: [b1 a1] whole"},
		{"a1< b1 | c1 d1", "a1", false, "plan: [a1]"}, // FORGET has begun: its group stays
		{"a1 | b1 | c1", "a1", true, "no other node that is up has the keys"},
		{"a1 b1? | c1 d1", "a1", true, "no other node that is up has the keys"},
		{"a1 b1! | c1 d1", "a1", true, "no other node that is up has the keys"},
		{"a1 b1! | c1", "c1", false, "the group of a:1 would have no majority"}, // c1 is its witness
		{"a1 | b1 | c1! 0", "b1", false, "the metadata group would have no majority"},
		{"a1 b1 | c1! d1! 0", "c1", false, "plan: [d1 c1] whole"},
		{"a1 b1 | c1 d1 a2", "b1", false, "plan: [b1] and d1 comes"},
		{"a1 b1 | c1 a2 a3", "b1", false, "plan: [b1]."},
		{"a1 b1 | c1 d1 e1!", "b1", false, "plan: [b1]."},
	} {
		s := surveyOf(c.cluster)
		plan, err := planRemoval(s, s.Node(slotmap.NodeID(c.victim)), c.alone)
		var ids []slotmap.NodeID
		for _, n := range plan.out {
			ids = append(ids, n.ID)
		}
		text := fmt.Sprint(ids)
		if plan.whole {
			text += " whole"
		}
		if plan.substitute != nil {
			text += fmt.Sprintf(" and %s comes", plan.substitute.ID)
		}
		if got := outcome(text+".", err); !strings.Contains(got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

func TestPlanReplacement(t *testing.T) {
	for _, c := range []struct{ cluster, old, new, want string }{
		{"a1 b1 c1!", "c:1", "d1", "plan: [c1>d1@g0]"},
		// A machine, and the stages at which the command may have been interrupted.
		{"a1 c1! | b1 c2!", "c", "d1 d2", "plan: [c1>d1@g0 c2>d2@g1]"},
		{"a1 c1! | b1 c2! | d1 0", "c", "d1 d2", "plan: [c1>d1@g0 c2>d2@g1]"},
		{"a1 c1! | b1 c2! d1? | d2 0", "c", "d1 d2", "plan: [c2>d1@g1 c1>d2@g0]"},
		{"a1 d1 | b1 c2!< d2", "c", "d1 d2", "plan: [c2>d2@g1]"},
		{"a1 d1 | b1 d2", "c", "d1 d2", "plan: []"},
		// A machine that was installed anew.
		{"a1 b1 c1!", "c", "c1'", "plan: [c1>c1'@g0]"},
		{"a1 b1 c1! c1'", "c:1", "c1'", "plan: [c1>c1'@g0]"},
		{"a1 b1 c1'", "c:1", "c1'", "plan: []"},
		// New nodes on the machines of other members.
		{"a1 c1! | b1 c2!", "c", "a2 b2", "plan: [c1>b2@g0 c2>a2@g1]"},
		// A spare node, such as the witness of a master with one replica.
		{"a1 b1 | c1! 0", "c", "d1", "plan: [c1>d1@]"},
		{"a1 b1 | d1 0", "c", "d1", "plan: []"},

		{"a1 b1 c1!", "e", "d1", "no node of the cluster has"},
		{"a1 c1! | b1 c2!", "c", "d1", "2 nodes to replace, and the command line has 1 new node"},
		{"a1 b1 c1!", "c", "d1 d2", "1 node to replace, and the command line has 2 new nodes"},
		{"a1 c1! | b1 d1", "c", "d1", "1 node to replace, and the command line has 0 new nodes"},
		{"a1 b1 c1! c1'", "c:1", "d1", "fits several nodes"},
		{"a1 b1 | c1! d1! 0", "c", "e1", "neither slots nor a master"},
		// A new node that may have been a member all along.
		{"a1 b1 | c1 d1", "a:1", "b1", "only one with its keys"},
		{"a1 b1 c1", "a:1", "b1", "plan: [a1>b1@g0]"},
		{"a1 b1 c1!", "b:1", "a1", "would have no majority"},
		{"a1 b1? | c1 d1", "a:1", "b1", "plan: [a1>b1@g0]"},
		{"b1 a1< | c1 d1", "a:1", "b1", "plan: [a1>b1@g0]"},
	} {
		s := surveyOf(c.cluster)
		plan, err := planReplacement(s, nameOf(c.old), candidatesOf(s, c.new))
		var lines []string
		for _, next := range plan {
			lines = append(lines, fmt.Sprintf("%s>%s@%s", next.old.ID, next.new.id, next.group))
		}
		if got := outcome(lines, err); !strings.Contains(got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

// The port of a node that was removed may be another member's by now, with the only copy of keys.
func TestAMemberIsNeverDiscarded(t *testing.T) {
	var discarded []string
	o := Operator{Access: &access.Access{}, Out: io.Discard, survey: surveyOf("a1 b1 | c1"),
		Discard: func(_ context.Context, addr string) (bool, error) {
			discarded = append(discarded, addr)
			return true, nil
		}}
	err := errors.Join(o.removedAlready(t.Context(), "c:1"), o.removedAlready(t.Context(), "c:2"),
		o.sayForgotten(t.Context(), &health.Node{ID: "b1'", Addr: "b:1"}))
	o.survey = surveyOf("d1 0") // the removed node itself has answered
	err = errors.Join(err, o.removedAlready(t.Context(), "d:1"))
	if err != nil || !slices.Equal(discarded, []string{"c:2", "d:1"}) {
		t.Errorf("discarded %v: %v", discarded, err)
	}
}

func TestPlanMasters(t *testing.T) {
	for cluster, want := range map[string]string{
		"a1 b1 | b2 c1 | c2 a2":           "[]",
		"a1 b1 | b2 c1 | a2 c2":           "[c2]",
		"a1 b1 | b2 c1 | a2 c2!":          "[b1 c1]",
		"a1 b1? | b2 c1 | a2 c2!":         "[]",
		"a1 b1 | a2 b2 0":                 "[]",
		"a1 a2 | a3 a4":                   "[]",
		"a1 b1 c1 | a2 b2 c2 | a3 b3 c3 ": "[b1 c2]",
	} {
		var got []slotmap.NodeID
		for _, n := range planMasters(surveyOf(cluster), nil) {
			got = append(got, n.ID)
		}
		if fmt.Sprint(got) != want {
			t.Errorf("%s: %v", cluster, got)
		}
	}
}

func TestLostMajorityIsToldFromAnElection(t *testing.T) {
	for cluster, want := range map[string]string{
		"a1 b1 c1!": "", "a1! b1 c1": "has no leader", "a1! b1 c1!": "redoubt-cluster recover",
		"a1 | b1! 0": "",
	} {
		if err := checkLeaders(surveyOf(cluster)); !fits(err, want) {
			t.Errorf("%s: %v", cluster, err)
		}
	}
	// remove would take a master that has just died for one whose group is to be drained.
	s := surveyOf("a1 b1 c1 | a2! b2 c2")
	if s.Groups[1].Leader = "a2"; !fits(checkLeaders(s), "has no leader") {
		t.Error("a dead master counts as a leader")
	}
}

// A port that was mistyped must not name a node by its id: remove deletes what it finds.
func TestHowNodesAreNamed(t *testing.T) {
	nodes := []health.Node{
		{ID: "70aa17cbccdb", Addr: "127.0.0.1:7001", TLSAddr: "127.0.0.1:8001"},
		{ID: "7000ffaa1234", Addr: "[::2]:7002"},
		{ID: "abcdef01", Addr: "127.0.0.3:7003"}, {ID: "abcdef02", Addr: "127.0.0.4:7003"},
	}
	for text, want := range map[string]int{
		"7001": 1, "8001": 1, "70aa17": 1, "7000ffaa": 1, "7": 0, "7000": 0, "70aa": 0, "70aa18": 0,
		"7003": 2, "abcdef": 2, "127.0.0.4:7003": 1, "localhost:7001": 1, "[::2]:7002": 1,
		"::2:7002": 1, "127.0.0.3": 0, "": 0,
	} {
		if got := parseName(t.Context(), text, false).among(nodes); len(got) != want {
			t.Errorf("%q fits %d nodes", text, len(got))
		}
	}
	for _, machine := range []string{"127.0.0.3", "localhost", "::2", "[::2]"} {
		name := parseName(t.Context(), machine, true)
		if got := name.among(nodes); len(got) != 1 || !name.isMachine() {
			t.Errorf("%q fits %d nodes", machine, len(got))
		}
	}
}
