package proc

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// A leader whose disk stalls gives up within two election times, although its process lives
// and its network works. Another member serves. When the disk goes on the old leader follows.
func stalledDisk(t *testing.T, server string) {
	const nodeTimeout, limit = "3000", 3 * time.Second // two elections, each half a node time-out
	speed := watchPace(t)
	c, disks := groupOnDisks(t, server, "--cluster-node-timeout", nodeTimeout)
	l := StartLoad(c, 2, clientTimeout)
	await(t, l, 100)
	m := leader(c)
	disks[m].freeze(t)
	began := time.Now()
	if !Until(time.Minute, func() bool {
		return c.Info(m, "raft_lease_valid", "INFO", "raft") == "0"
	}) {
		t.Fatal("a leader whose disk stands still leads on")
	}
	speed.exceeds(t, "giving up leadership", time.Since(began), limit)
	eventually(t, "another member leads", func() bool {
		return leads(c, (m+1)%3) || leads(c, (m+2)%3)
	})
	await(t, l, 100)
	if r := c.Call(m, "GET", "counter:0"); r.Outcome == client.Done {
		t.Errorf("the stalled node answers a read: %v", r.Value)
	}
	must(t, c, m, "INFO")
	must(t, c, m, "CLUSTER", "SLOTS")
	disks[m].thaw(t)
	eventually(t, "the old leader follows", func() bool {
		role := c.Call(m, "INFO", "replication").Value.String()
		return strings.Contains(role, "role:slave") && strings.Contains(role, "master_link_status:up")
	})
	eventually(t, "it has caught up", func() bool {
		return c.Call(leader(c), "WAIT", "2", "1000").Value.Integer() == 2
	})
	settle(t, c)
	audit(t, l)
	if !c.Running(m) {
		t.Error("the process has ended")
	}
}

// leads reports whether a node says that it is the master: the stalled one says so as long as it
// cannot learn better, for the map too is on its disk.
func leads(c *Cluster, i int) bool {
	return strings.HasPrefix(c.Call(i, "ROLE").Value.String(), "[master")
}

// A disk that stands still stops the group that is on it, and nothing else of the node: no call
// that waits for a disk may keep a processor of Go's runtime, of which a node with little to do has
// one.
func stalledGroup(t *testing.T, server string) {
	const patience = 2 * time.Second
	speed := watchPace(t)
	c := nodes(t, server, 3, "--replica-read-consistency", "stale")
	formLossProof(t, c)
	m := leader(c)
	stalled, other := (m+1)%3, (m+2)%3
	must(t, c, m, "SET", "key", "value")
	d := groupOnDisk(t, c, stalled)
	settle(t, c)

	d.freeze(t)
	l := StartLoad(c, 2, clientTimeout)
	await(t, l, 200) // the two others are a majority
	if err := c.Signal(other, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	// The metadata group has two votes of three now, and one is the stalled node's.
	for i := range 5 {
		must(t, c, m, "ACL", "SETUSER", fmt.Sprint("user", i), "on")
	}
	for range 20 {
		at := time.Now()
		if state := c.Info(stalled, "cluster_known_nodes", "CLUSTER", "INFO"); state != "3" {
			t.Errorf("CLUSTER INFO knows %q nodes", state)
		}
		if got := readFromReplica(t, c, stalled, "key"); got != "value" {
			t.Errorf("GET answers %q", got)
		}
		speed.exceeds(t, "CLUSTER INFO and GET", time.Since(at), patience)
	}
	if r := c.Call(m, "SET", "key", "new"); r.Outcome == client.Done {
		t.Error("a write was answered although two of three disks do not work")
	}
	d.thaw(t)
	await(t, l, 100)
	if err := c.Start(other); err != nil {
		t.Fatal(err)
	}
	settle(t, c)
	audit(t, l)
}

// groupOnDisk moves what a node has of its data group to a disk of its own.
func groupOnDisk(t *testing.T, c *Cluster, i int) *disk {
	t.Helper()
	if err := c.Signal(i, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the node has ended", func() bool { return !c.Running(i) })
	dirs, err := filepath.Glob(filepath.Join(c.DataDir(i), "groups", "group-*"))
	if err != nil || len(dirs) != 1 {
		t.Fatalf("directories of data groups: %q, %v", dirs, err)
	}
	before := dirs[0] + ".before"
	if err := os.Rename(dirs[0], before); err != nil {
		t.Fatal(err)
	}
	d := diskAt(t, c, dirs[0], diskMiB)
	if err := errors.Join(
		run("cp", "-a", before+"/.", dirs[0]), run("rmdir", filepath.Join(dirs[0], "lost+found")),
		os.RemoveAll(before)); err != nil {
		t.Fatal(err)
	}
	if err := c.Start(i); err != nil {
		t.Fatal(err)
	}
	return d
}

// readFromReplica reads a key as a client of READONLY does.
func readFromReplica(t *testing.T, c *Cluster, i int, key string) string {
	t.Helper()
	conn, err := client.Open(context.Background(), Dial, c.Addr(i), clientTimeout)
	if err != nil {
		t.Error(err)
		return ""
	}
	defer conn.Close()
	if r := conn.Do("READONLY"); r.Outcome != client.Done {
		t.Errorf("READONLY: %v", r.Err)
	}
	return conn.Do("GET", key).Value.String()
}
