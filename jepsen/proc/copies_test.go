package proc

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// copyFiles copies the config file and the data directory of node i into a new directory. A running
// node is paused meanwhile, as for the snapshot of a volume.
func copyFiles(t *testing.T, c *Cluster, i int) (dir string) {
	t.Helper()
	if c.Running(i) {
		if err := c.Pause(i); err != nil {
			t.Fatal(err)
		}
		defer sendSignal(t, c, i, syscall.SIGCONT)
	}
	dir = t.TempDir()
	if err := run("cp", "-a", "--sparse=always", c.ConfigFile(i), c.DataDir(i), dir); err != nil {
		t.Fatal(err)
	}
	return dir
}

func sendSignal(t *testing.T, c *Cluster, i int, s syscall.Signal) {
	t.Helper()
	if err := c.Signal(i, s); err != nil {
		t.Fatal(err)
	}
}

// Clones beside their original are refused, and so are cold and hot copies of two nodes that are
// down. The originals go on, and no acknowledged write is lost.
func TestCopiesAreRefused(t *testing.T) {
	c := cluster(t, 6, 1)
	spare := nodes(t, c.server, 1)
	refused := func(what string, of int, dir, why string) {
		t.Helper()
		ends(t, what, c.server, dir, listening(spare, 0, "--cluster-config-file",
			filepath.Base(c.ConfigFile(of))), "files are a copy", why)
	}
	l := StartLoad(c, 2, clientTimeout)
	await(t, l, 100)

	// The count may rise while the files are copied, so the clone is refused for either reason.
	refused("a clone", 0, copyFiles(t, c, 0), "")
	onlyConfig := copyFiles(t, c, 0)
	if err := os.RemoveAll(filepath.Join(onlyConfig, filepath.Base(c.DataDir(0)))); err != nil {
		t.Fatal(err)
	}
	refused("a copy of the config file", 0, onlyConfig, "another process")

	hot := copyFiles(t, c, 0)
	sendSignal(t, c, 1, syscall.SIGTERM)
	cold := copyFiles(t, c, 1)
	if err := c.Start(1); err != nil {
		t.Fatal(err)
	}
	settle(t, c)
	await(t, l, 100)
	sendSignal(t, c, 0, syscall.SIGTERM)
	sendSignal(t, c, 1, syscall.SIGKILL)
	refused("a hot copy", 0, hot, "a later state")
	refused("a cold copy", 1, cold, "a later state")
	note := filepath.Join(cold, filepath.Base(c.DataDir(1)), "copy.json")
	if _, err := os.Stat(note); err != nil {
		t.Errorf("the copy has no note: %v", err)
	}

	for i := range 2 {
		if err := c.Start(i); err != nil {
			t.Fatal(err)
		}
	}
	settle(t, c)
	audit(t, l)
	for i := range c.Len() {
		if tail := c.LogTail(i); !c.Running(i) || strings.Contains(tail, "cannot go on") {
			t.Errorf("node %d has ended: %s", i, tail)
		}
	}
}
