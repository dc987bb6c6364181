package proc

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// loadClients is how many clients write meanwhile, each one request at a time.
const loadClients = 2

// mostOfTheReserve is free space that counts as a full disk, and holds a segment for each group.
const mostOfTheReserve = 6 << 20

// When the disks of a group run full, writes are refused in so many words, reads go on,
// and writes are back by themselves when there is space again.
func fullDisksOfAGroup(t *testing.T, server string) {
	c, disks := groupOnDisks(t, server)
	l := StartLoad(c, loadClients, clientTimeout)
	await(t, l, 100)
	m := leader(c)
	replicas := []*disk{disks[(m+1)%3], disks[(m+2)%3]}
	refusesWrites(t, c, m, l, replicas) // the leader has room, and nobody else to store with
	refusesWrites(t, c, m, l, disks)
	settle(t, c)
	audit(t, l)
	for i := range c.Len() {
		if !c.Running(i) {
			t.Errorf("node %d has ended", i)
		}
	}
}

// refusesWrites fills disks, sees the master refuse writes and serve reads, and gives the
// space back.
func refusesWrites(t *testing.T, c *Cluster, m int, l *Load, disks []*disk) {
	t.Helper()
	for _, d := range disks {
		d.fill(t, 1<<20)
	}
	var r client.Reply
	eventually(t, "writes are refused", func() bool {
		r = c.Call(m, "SET", "a", "1")
		return r.Outcome == client.Failed
	})
	const noSpace = "MISCONF Errors writing to the log: No space left on device"
	if !strings.HasPrefix(r.Err.Error(), noSpace) {
		t.Errorf("a write is refused with %v", r.Err)
	}
	refused := l.Acked()
	for n := range 200 {
		if r := c.Call(m, "GET", "counter:0"); r.Outcome != client.Done {
			t.Fatalf("read %d: %v", n, r.Err)
		}
	}
	readsBehindRefusedWrites(t, c, m)
	// One write of each client may have been under way when the first was refused.
	if now := l.Acked(); now > refused+loadClients {
		t.Errorf("%d writes were acknowledged although there is no space", now-refused)
	}
	if now := leader(c); now != m {
		t.Errorf("node %d led and node %d does: a hand-over to nobody's use", m, now)
	}
	for _, d := range disks {
		d.drain(t)
	}
	await(t, l, 100)
}

// With all disks full a group elects another leader, who serves reads, and a killed node starts.
func failoverWithFullDisks(t *testing.T, server string) {
	c, disks := groupOnDisks(t, server)
	l := StartLoad(c, loadClients, clientTimeout)
	await(t, l, 100)
	for _, d := range disks {
		d.fill(t, 1<<20)
	}
	m := leader(c)
	if err := c.Signal(m, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	eventually(t, "another member leads and reads", func() bool {
		now := leader(c)
		return now >= 0 && c.Call(now, "GET", "counter:0").Outcome == client.Done
	})
	r := c.Call(leader(c), "SET", "a", "1")
	if r.Outcome != client.Failed || !strings.HasPrefix(r.Err.Error(), "MISCONF") {
		t.Errorf("a write of the new leader: %v, %v", r.Value, r.Err)
	}
	if err := c.Start(m); err != nil {
		t.Fatal(err)
	}
	// To follow it may need its reserve, which the ballast has taken: see cutOfALogOnAFullDisk.
	disks[m].drain(t)
	disks[m].fill(t, mostOfTheReserve)
	settle(t, c)
	for _, d := range disks {
		d.drain(t)
	}
	await(t, l, 100)
	audit(t, l)
}

// A former leader may have entries that nobody else got. To cut them off, its log begins a segment:
// the reserve has room for that.
func cutOfALogOnAFullDisk(t *testing.T, server string) {
	c, disks := groupOnDisks(t, server)
	var m int
	eventually(t, "a leader has an entry that nobody else has", func() bool {
		m = leader(c)
		return m >= 0 && killWithLonelyEntry(t, c, m)
	})
	disks[m].fill(t, mostOfTheReserve)
	check(t, c.Start((m+1)%3))
	check(t, c.Start((m+2)%3))
	eventually(t, "another member leads", func() bool { return leader(c) >= 0 })
	check(t, c.Start(m))
	eventually(t, "the former leader finds its disk full", func() bool {
		log, _ := os.ReadFile(c.Log(m))
		return strings.Contains(string(log), "code=disk-full")
	})
	settle(t, c)
}

// killWithLonelyEntry kills a group of three when its leader m has an entry that the others have
// not read. It kills nobody, and returns false, if m has stepped down before it took one.
func killWithLonelyEntry(t *testing.T, c *Cluster, m int) bool {
	t.Helper()
	signal := func(s syscall.Signal, nodes ...int) {
		for _, i := range nodes {
			check(t, c.Signal(i%3, s))
		}
	}
	lastIndex := func() string { return c.Info(m, "raft_last_index", "INFO", "raft") }
	check(t, c.Pause((m+1)%3, (m+2)%3))
	before := lastIndex()
	c.Call(m, "SET", "alone", "1") // answered when m steps down
	if lastIndex() == before {
		signal(syscall.SIGCONT, m+1, m+2)
		return false
	}
	signal(syscall.SIGKILL, m, m+1, m+2)
	return true
}

// readsBehindRefusedWrites sends a pipeline whose writes have no room: its reads have.
func readsBehindRefusedWrites(t *testing.T, c *Cluster, m int) {
	t.Helper()
	out, err := c.CLI(at(c, m, "EVAL", "return redis.call('GET', KEYS[1])", "1", "counter:0")...)
	if err != nil || !strings.Contains(out, "MISCONF") {
		t.Errorf("a script, which may write: %q, %v", out, err)
	}
	conn, err := client.Open(t.Context(), Dial, c.Addr(m), clientTimeout)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for _, words := range [][]string{{"MULTI"}, {"GET", "counter:0"}, {"PING"}} {
		conn.Do(words...)
	}
	if r := conn.Do("EXEC"); r.Outcome != client.Done || !strings.Contains(r.Value.String(), "PONG") {
		t.Errorf("a transaction that reads: %v, %v", r.Value, r.Err)
	}
}

// A leader whose disk runs full hands over to a member whose disk has room.
func fullDiskOfALeader(t *testing.T, server string) {
	c, disks := groupOnDisks(t, server)
	l := StartLoad(c, loadClients, clientTimeout)
	await(t, l, 100)
	m := leader(c)
	disks[m].fill(t, 1<<20)
	eventually(t, "another member leads", func() bool {
		now := leader(c)
		return now >= 0 && now != m
	})
	await(t, l, 200)
	disks[m].drain(t)
	await(t, l, 100)
	settle(t, c)
	if a := audit(t, l); a.Unknown > 0 {
		t.Errorf("%d writes of unknown outcome, although the leader saw it coming", a.Unknown)
	}
}

// A leader whose disk is full to the last byte cannot store a vote. Where nobody is elected without
// that vote, here as the third member is down, it stays the leader, and reads go on.
func fullDiskOfANeededLeader(t *testing.T, server string) {
	c, disks := groupOnDisks(t, server)
	m := leader(c)
	third := (m + 1) % c.Len()
	check(t, c.Signal(third, syscall.SIGKILL))
	must(t, c, m, "SET", "key", "1")
	disks[m].fill(t, 0)
	eventually(t, "the leader has decided whether to hand over", func() bool {
		return strings.Contains(c.LogTail(m), "the disk is full: handing over") ||
			strings.Contains(c.LogTail(m), "no other member can take over")
	})
	eventually(t, "the key is read", func() bool {
		return c.Call(m, "GET", "key").Value.String() == "1"
	})
	if strings.Contains(c.LogTail(m), "the disk is full: handing over") {
		t.Error("the leader has handed over")
	}
	check(t, c.Start(third))
	takesWrites := func(i int) bool { return c.Call(i, "SET", "key", "2").Outcome == client.Done }
	eventually(t, "another member takes writes", func() bool {
		return takesWrites(third) || takesWrites((third+1)%c.Len())
	})
}

// A replica whose disk is full to the last byte stops following; its group goes on, and
// it comes back by itself when there is space again.
func fullDiskOfAReplica(t *testing.T, server string) {
	speed := watchPace(t)
	c, disks := groupOnDisks(t, server)
	l := StartLoad(c, loadClients, clientTimeout)
	await(t, l, 100)
	replica := (leader(c) + 1) % c.Len()
	disks[replica].fill(t, 0)
	m := leader(c)
	value := strings.Repeat("x", 100<<10)
	eventually(t, "the replica's log waits for space", func() bool {
		for n := range 20 {
			c.Call(m, "SET", fmt.Sprint("large:", n), value)
		}
		return strings.Contains(c.LogTail(replica), "log waits for space")
	})
	await(t, l, 200)
	if now := leader(c); now != m {
		t.Errorf("node %d led and node %d does", m, now)
	}
	disks[replica].drain(t)
	eventually(t, "the replica has caught up", func() bool {
		return c.Call(m, "WAIT", "2", "1000").Value.Integer() == 2 && c.Unsettled() == ""
	})
	speed.exceeds(t, "an acknowledged write", audit(t, l).Gap, 5*time.Second)
	if !c.Running(replica) {
		t.Error("the replica has ended")
	}
}

// A value that is written over and over fills small disks with nothing but their log, several times
// over. Writes may be refused for a moment, until the log is short again.
func overwritesOnSmallDisks(t *testing.T, server string) {
	c, _ := groupOnDisks(t, server)
	value := strings.Repeat("x", 1<<20)
	for i := range 3 * diskMiB {
		eventually(t, fmt.Sprintf("write %d finds space", i), func() bool {
			l := leader(c)
			return l >= 0 && c.Call(l, "SET", "key", value).Outcome == client.Done
		})
	}
}
