package proc

import (
	"bufio"
	"bytes"
	"fmt"
	"net"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/shardgroup/migrate"
)

// Kill -9 at the steps of a migration. The servers are built with the tag failpoints: each tells
// the test of each step, and waits for it (cmd/redoubt-server/failpoints.go). In a round the first
// slots go from one group to another, under a load on all types. The test holds one step, kills the
// victim, and lets the step go on. The next round moves the slots back.

const (
	// movingSlots is how many slots, from 0 on, have the keys and move in each round.
	movingSlots = 3
	// reshardSlots is how many slots redis-cli is told to move. It does not wait for a slot to
	// arrive unless very many are on their way, and it must still be at work at the last step.
	reshardSlots = 4000
	// roundLimit bounds each wait of a round.
	roundLimit = 2 * time.Minute
)

// victim is who is killed.
type victim string

const (
	sourceLeader   victim = "source"
	targetLeader   victim = "target"
	metadataLeader victim = "metadata"
	reshardClient  victim = "redis-cli"
)

// round is one migration with one kill.
type round struct {
	victim victim
	step   migrate.Step
}

// rounds are every victim at every step in the long form, and otherwise a few.
func rounds() (all []round) {
	if !tier.Long() {
		return []round{
			{sourceLeader, migrate.StepReleased},
			{targetLeader, migrate.StepFinished},
			{metadataLeader, migrate.StepFinish},
			{reshardClient, migrate.StepStaged},
		}
	}
	for _, v := range []victim{sourceLeader, targetLeader, metadataLeader, reshardClient} {
		for _, step := range migrate.Steps() {
			all = append(all, round{v, step})
		}
	}
	return all
}

// Whoever is killed at whichever step, the slots arrive, one group serves them, and no write is
// lost or doubled.
func TestKillsDuringMigrations(t *testing.T) {
	tier.Need(t, "redis-cli")
	m := startMigrations(t)
	for _, r := range rounds() {
		if !t.Run(string(r.victim)+"/"+string(r.step), func(t *testing.T) { m.play(t, r) }) {
			return // the next round needs a whole cluster
		}
	}
	for _, l := range m.loads { // later migrations have not harmed the keys of earlier rounds
		if a := l.Check(); len(a.Wrong) > 0 {
			t.Errorf("%d writes are wrong in the end, among them %s", len(a.Wrong), a.Wrong[0])
		}
	}
}

// migrations is the cluster of the test. A group is known by the node that was its first master.
type migrations struct {
	*Cluster
	ids      []string // by node
	groups   []int    // by node
	from, to int      // the groups of this round
	keys     int      // that all rounds have left
	trap     atomic.Pointer[trap]
}

// trap asks for a step to be held when a member of a group takes it. The group matters: the last
// steps of the round before may come late, but they come from the other group.
type trap struct {
	step    migrate.Step
	group   int
	reached chan heldStep
}

// heldStep is a node that waits at a step until conn is closed.
type heldStep struct {
	node int
	conn net.Conn
}

func startMigrations(t *testing.T) *migrations {
	server, err := Build(t.TempDir(), "-tags", "failpoints")
	if err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	t.Cleanup(func() {
		listener.Close()
		serving.Wait()
	})
	t.Setenv("REDOUBT_TEST_FAILPOINTS", listener.Addr().String())
	m := &migrations{Cluster: clusterOf(t, server, 6, 1), from: 0, to: 1}
	for i := range m.Len() {
		m.ids = append(m.ids, id(t, m.Cluster, i))
	}
	m.findGroups(t)
	serving.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			serving.Go(func() { m.serveStep(conn) })
		}
	})
	return m
}

// findGroups reads who is in a group with whom. redis-cli has put nodes 0 to 2 into different ones.
func (m *migrations) findGroups(t *testing.T) {
	masters := make([]string, m.Len())
	for line := range strings.Lines(must(t, m.Cluster, 0, "CLUSTER", "NODES")) {
		fields := strings.Fields(line)
		node, master := fields[0], fields[3]
		if master == "-" {
			master = node
		}
		masters[slices.Index(m.ids, node)] = master
	}
	for _, master := range masters {
		m.groups = append(m.groups, slices.Index(masters, master))
	}
}

// serveStep hears of one step, and lets the node go on unless the trap is set for it.
func (m *migrations) serveStep(conn net.Conn) {
	line, _ := bufio.NewReader(conn).ReadString('\n')
	port, step, _ := strings.Cut(strings.TrimSpace(line), " ")
	node := slices.Index(m.Addrs(), net.JoinHostPort("127.0.0.1", port))
	trap := m.trap.Load()
	if trap != nil && node >= 0 && string(trap.step) == step && trap.group == m.groups[node] &&
		m.trap.CompareAndSwap(trap, nil) {
		trap.reached <- heldStep{node, conn}
		return
	}
	conn.Close()
}

// groupTaking returns the group whose leader takes a step.
func (m *migrations) groupTaking(step migrate.Step) int {
	switch step {
	case migrate.StepRead, migrate.StepAnswer, migrate.StepRelease, migrate.StepReleased,
		migrate.StepCounted, migrate.StepDelete, migrate.StepDeleted:
		return m.from
	}
	return m.to
}

// play is one round.
func (m *migrations) play(t *testing.T, r round) {
	load := StartLoad(m.Cluster, 0, clientTimeout)
	for slot := range movingSlots {
		load.AddAllTypes(fmt.Sprintf("%s%d:", tagOf(slot), len(m.loads)))
	}
	await(t, load, 100)
	trap := &trap{step: r.step, group: m.groupTaking(r.step), reached: make(chan heldStep, 1)}
	m.trap.Store(trap)
	if r.victim == reshardClient {
		m.killClient(t, trap)
	} else {
		m.killNode(t, trap, r.victim)
	}
	await(t, load, 100)
	settle(t, m.Cluster)
	m.keys += audit(t, load).Keys
	m.poll(t, m.wrongOwner)
	m.poll(t, m.wrongKeyCount)
	m.poll(t, m.wrongForCheck)
	m.verify(t)
	m.from, m.to = m.to, m.from
}

// awaitStep returns when a node waits at the step of the trap.
func (m *migrations) awaitStep(t *testing.T, trap *trap) heldStep {
	t.Helper()
	select {
	case held := <-trap.reached:
		t.Logf("node %d waits at: %s", held.node, trap.step)
		return held
	case <-time.After(roundLimit):
		t.Fatalf("the step did not come: %s\n%s", trap.step, m.describe())
		return heldStep{}
	}
}

// killNode begins a migration and kills a leader at the step. The slots must arrive without it.
func (m *migrations) killNode(t *testing.T, trap *trap, v victim) {
	m.migrate(t)
	held := m.awaitStep(t, trap)
	defer held.conn.Close()
	dead := m.nodeOf(t, v, held.node)
	if err := m.Signal(dead, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	t.Logf("node %d is killed", dead)
	held.conn.Close()
	m.poll(t, m.wrongOwner)
	if err := m.Launch(dead); err != nil {
		t.Fatal(err)
	}
	if err := m.AwaitPing(dead, roundLimit); err != nil {
		t.Fatal(err)
	}
}

// migrate sends MIGRATESLOTS, again if an election was in its way.
func (m *migrations) migrate(t *testing.T) {
	m.poll(t, func() string {
		r := m.Call(m.leaderOf(t, m.from), "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE",
			"0", strconv.Itoa(movingSlots-1), "NODE", m.ids[m.leaderOf(t, m.to)])
		if r.Outcome == client.Done || m.trap.Load() == nil {
			return ""
		}
		return fmt.Sprint("MIGRATESLOTS: ", r.Err)
	})
}

// nodeOf returns the node that is the victim now, while another one or itself waits at a step.
func (m *migrations) nodeOf(t *testing.T, v victim, waiting int) (node int) {
	if v == metadataLeader {
		const uninvolved = 2 // a node of the third group
		m.poll(t, func() string {
			node = slices.Index(m.ids, m.Info(uninvolved, "raft_meta_leader", "INFO", "raft"))
			if node < 0 {
				return "the metadata group has no leader"
			}
			return ""
		})
		return node
	}
	group := m.from
	if v == targetLeader {
		group = m.to
	}
	if m.groups[waiting] == group {
		return waiting
	}
	return m.leaderOf(t, group)
}

// leaderOf waits until a group has a master, and returns it.
func (m *migrations) leaderOf(t *testing.T, group int) (node int) {
	m.poll(t, func() string {
		for node = range m.Len() {
			if m.groups[node] == group &&
				strings.HasPrefix(m.Call(node, "ROLE").Value.String(), "[master") {
				return ""
			}
		}
		return fmt.Sprintf("group %d has no master", group)
	})
	return node
}

// reshard is redis-cli's arguments for moving the first n slots of the source.
func (m *migrations) reshard(t *testing.T, n int) []string {
	return []string{
		"--cluster", "reshard", m.Addr(0), "--cluster-from", m.ids[m.leaderOf(t, m.from)],
		"--cluster-to", m.ids[m.leaderOf(t, m.to)], "--cluster-slots", strconv.Itoa(n), "--cluster-yes",
	}
}

// killClient begins a reshard and kills redis-cli at the step. Then it does what an operator would:
// fix, and a reshard of the slots with keys that are left.
func (m *migrations) killClient(t *testing.T, trap *trap) {
	var out bytes.Buffer
	cmd := exec.CommandContext(t.Context(), "redis-cli", m.reshard(t, reshardSlots)...)
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	held := m.awaitStep(t, trap)
	check(t, cmd.Process.Kill())
	err := cmd.Wait()
	held.conn.Close()
	if cmd.ProcessState.Exited() {
		t.Fatalf("redis-cli had ended before the step: %v\n%s", err, out.Bytes()[max(0, out.Len()-500):])
	}
	t.Logf("redis-cli is killed at its slot %d", strings.Count(out.String(), "\nMoving slot "))
	m.poll(t, func() string {
		if out, err := m.CLI("--cluster", "fix", m.Addr(0)); err != nil {
			return fmt.Sprintf("fix: %v\n%s", err, out)
		}
		left := 0
		for slot := range movingSlots {
			if slices.Contains(m.serving(slot), m.from) {
				left++
			}
		}
		if left > 0 {
			out, err := m.CLI(m.reshard(t, left)...)
			return fmt.Sprintf("%d slots were left; reshard: %v\n%s", left, err, out)
		}
		return m.wrongForCheck()
	})
}

// serving returns the group of each node that answers a read of a slot.
func (m *migrations) serving(slot int) (groups []int) {
	for i := range m.Len() {
		if m.Running(i) && m.Call(i, "EXISTS", tagOf(slot)).Outcome == client.Done {
			groups = append(groups, m.groups[i])
		}
	}
	return groups
}

// wrongOwner says which slot is not served by one node of the target alone, "" if there is none.
func (m *migrations) wrongOwner() string {
	for slot := range movingSlots {
		if groups := m.serving(slot); !slices.Equal(groups, []int{m.to}) {
			return fmt.Sprintf("slot %d is served by the groups %v, want %d", slot, groups, m.to)
		}
	}
	return ""
}

// wrongKeyCount says which node has too many keys or too few: the target's members have them all.
func (m *migrations) wrongKeyCount() string {
	for i := range m.Len() {
		want := 0
		if m.groups[i] == m.to {
			want = m.keys
		}
		if r := m.Call(i, "DBSIZE"); r.Err != nil || r.Value.Integer() != want {
			return fmt.Sprintf("node %d has %s keys, want %d (%v)", i, r.Value.String(), want, r.Err)
		}
	}
	return ""
}

// wrongForCheck says what redis-cli --cluster check objects to.
func (m *migrations) wrongForCheck() string {
	out, err := m.CLI("--cluster", "check", m.Addr(0))
	if err != nil || !strings.Contains(out, agreed) || !strings.Contains(out, covered) {
		return fmt.Sprintf("check: %v\n%s", err, out)
	}
	return ""
}

// verify waits until CLUSTER VERIFY has compared all members. A difference fails the test at once.
func (m *migrations) verify(t *testing.T) {
	m.poll(t, func() string {
		out, _ := m.CLI(at(m.Cluster, 0, "CLUSTER", "VERIFY")...)
		if strings.HasPrefix(out, "different") {
			t.Fatal(out)
		}
		if !strings.HasPrefix(out, "same") {
			return "CLUSTER VERIFY: " + out
		}
		return ""
	})
}

// poll waits until wrong returns "", and fails the test with its last text if it never does.
func (m *migrations) poll(t *testing.T, wrong func() string) {
	t.Helper()
	var text string
	if !Until(roundLimit, func() bool { text = wrong(); return text == "" }) {
		t.Fatalf("after %v: %s\n%s", roundLimit, text, m.describe())
	}
}

// describe shows the nodes and the migrations, for the report of a failure.
func (m *migrations) describe() string {
	return m.Call(2, "CLUSTER", "NODES").Value.String() +
		m.Call(m.to, "CLUSTER", "GETSLOTMIGRATIONS").Value.String()
}
