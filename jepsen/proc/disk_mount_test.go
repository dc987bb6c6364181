package proc

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/client"
)

// TestDisk has real nodes whose disks are small file systems of their own. The tests run side by
// side: most of their time they wait.
func TestDisk(t *testing.T) {
	tier.Need(t, "redis-cli")
	server := serverBinary(t)
	for _, test := range []struct {
		name string
		run  func(t *testing.T, server string)
	}{
		{"all disks of a group run full", fullDisksOfAGroup},
		{"a failover while all disks are full", failoverWithFullDisks},
		{"a log is cut on a full disk", cutOfALogOnAFullDisk},
		{"a leader's disk runs full", fullDiskOfALeader},
		{"a leader whose vote is needed has a full disk", fullDiskOfANeededLeader},
		{"a replica's disk is full to the last byte", fullDiskOfAReplica},
		{"one value over and over", overwritesOnSmallDisks},
		{"a leader's disk stalls", stalledDisk},
		{"the disk of one group stalls", stalledGroup},
		{"the power fails", powerCut},
		{"the power of a whole group fails", powerCutOfAGroup},
		{"space that was given back stays so", drainOutlivesALossOfPower},
		{"save points", savePoints},
		{"damaged files", damagedFiles},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			test.run(t, server)
		})
	}
}

// drainOutlivesALossOfPower is about the faults themselves: one must not bring back another.
func drainOutlivesALossOfPower(t *testing.T, server string) {
	c, err := New(server, t.TempDir(), 1)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	d := ownDisk(t, c, 0, 16).Disk
	// To freeze a file system writes out all that it has.
	err = errors.Join(d.Fill(1<<20), d.Freeze(), d.Thaw(), d.Drain(), c.CutPower(0, d))
	if err != nil {
		t.Fatal(err)
	}
	if free, err := d.Free(); err != nil || free <= 2<<20 {
		t.Errorf("%d bytes are free: %v", free, err)
	}
}

// disk is a Disk whose failures are the test's.
type disk struct{ *Disk }

// ownDisk gives node i of a cluster that does not run yet a disk of so many MiB.
func ownDisk(t *testing.T, c *Cluster, i, mib int) *disk {
	t.Helper()
	return diskAt(t, c, c.DataDir(i), mib)
}

// diskAt mounts a disk of so many MiB in a directory of a node that does not run.
func diskAt(t *testing.T, c *Cluster, mount string, mib int) *disk {
	t.Helper()
	tier.Need(t, "mkfs.ext4", "mount", "fsfreeze")
	d, err := NewDisk(mount, filepath.Join(t.TempDir(), "image"), int64(mib))
	if err != nil {
		t.Skipf("a small file system is needed, and there is none here: %v", err)
	}
	t.Cleanup(func() {
		check(t, d.Thaw())
		c.Close() // or else the file system is in use
		check(t, d.Close())
	})
	return &disk{d}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Error(err)
	}
}

func (d *disk) fill(t *testing.T, leave int64) {
	t.Helper()
	check(t, d.Fill(leave))
}

func (d *disk) drain(t *testing.T) {
	t.Helper()
	check(t, d.Drain())
}

func (d *disk) freeze(t *testing.T) {
	t.Helper()
	if err := d.Freeze(); err != nil {
		t.Skipf("the file system cannot be frozen here: %v", err)
	}
}

func (d *disk) thaw(t *testing.T) {
	t.Helper()
	check(t, d.Thaw())
}

// diskMiB is the size of the disks of these tests. Segments and reserve are parts of it.
const diskMiB = 64

// groupOnDisks forms a master with two replicas, each on a disk of its own.
func groupOnDisks(t *testing.T, server string, args ...string) (*Cluster, []*disk) {
	t.Helper()
	c := nodes(t, server, 3, args...)
	var disks []*disk
	for i := range c.Len() {
		disks = append(disks, ownDisk(t, c, i, diskMiB))
	}
	formLossProof(t, c)
	return c, disks
}

// formLossProof makes the nodes one group, and waits until the metadata group, too, can lose one.
func formLossProof(t *testing.T, c *Cluster) {
	t.Helper()
	formOneGroup(t, c)
	eventually(t, "the metadata group can lose a node, too", func() bool {
		return metaVoters(c, 0) == 3
	})
}

// metaVoters counts the votes in the metadata group.
func metaVoters(c *Cluster, i int) int {
	meta, _, _ := strings.Cut(c.Call(i, "CLUSTER", "GROUPS").Value.String(), "data ")
	return strings.Count(meta, "vote=yes")
}

// must runs a command that has to succeed.
func must(t *testing.T, c *Cluster, i int, words ...string) string {
	t.Helper()
	r := c.Call(i, words...)
	if r.Outcome != client.Done {
		t.Fatalf("node %d, %.60q: %v", i, words, r.Err)
	}
	return r.Value.String()
}

// leader is the node that says it is the master, -1 for nobody.
func leader(c *Cluster) int {
	for i := range c.Len() {
		if c.Running(i) && strings.HasPrefix(c.Call(i, "ROLE").Value.String(), "[master") {
			return i
		}
	}
	return -1
}
