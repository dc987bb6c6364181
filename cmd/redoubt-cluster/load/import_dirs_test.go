package load

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/formats"
	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/slotmap"
)

func TestImportDirectories(t *testing.T) {
	server := program(t)
	for _, name := range []string{
		"format1/cluster", "format1/lone", "format2/fresh", "format2/lone", "format2/clean",
		"format2/killed", "format2/bolt", "format2/migrating", "format2/takeover", "format2/rebuild",
		"format2/skipped", "format2/claims", "format2/unclaimed", "format3/killed", "format3/single",
		"format3/intent-committed", "format3/intent-undecided", "format3/recovered-group",
		"format3/recovered-cluster",
	} {
		t.Run(name, func(t *testing.T) {
			to := loneNode(t, server)
			root := filepath.Dir(formats.Unpack(t, name)[0])
			before := changeTimes(t, root)
			imports(t, to, "", root)
			hasContents(t, to, name)
			if !maps.Equal(before, changeTimes(t, root)) {
				t.Error("the import has changed the directories")
			}
		})
	}

	// The master 21021 is lost. Its last writes are only in the log of its witness.
	t.Run("a witness has more than the replica", func(t *testing.T) {
		to := loneNode(t, server)
		imports(t, to, "", without(formats.Unpack(t, "format2/killed"), "21021")...)
		hasContents(t, to, "format2/killed")
	})
	t.Run("all config files are lost", func(t *testing.T) {
		to := loneNode(t, server)
		dirs := formats.Unpack(t, "format2/bolt")
		for _, dir := range dirs {
			if err := os.Remove(filepath.Join(dir, "nodes.conf")); err != nil {
				t.Fatal(err)
			}
		}
		imports(t, to, "", dirs...)
		hasContents(t, to, "format2/bolt")
	})
	t.Run("slots are missing", func(t *testing.T) {
		to := loneNode(t, server)
		dirs := formats.Unpack(t, "format1/cluster")
		imports(t, to, "are missing: no directory has their keys", dirs[0])
		imports(t, to, "", append(dirs, "--slots", "0-9999")...)
		imports(t, to, "", append(dirs, "--slots", "10000-16383")...)
		hasContents(t, to, "format1/cluster")
	})
	// The other two voters may have acknowledged more. A copy of the same member is no second one.
	t.Run("only one voter of three", func(t *testing.T) {
		to := loneNode(t, server)
		one, again := formats.Unpack(t, "format2/bolt")[0], formats.Unpack(t, "format2/bolt")[0]
		imports(t, to, "nothing was loaded: slots 0-16383 may lack writes", one, again)
		imports(t, to, "", one, "--salvage")
	})
	t.Run("the default user has limits", func(t *testing.T) {
		to := loneNode(t, server)
		to.Call(0, "ACL", "SETUSER", "default", "-lcs")
		imports(t, to, "", append(formats.Unpack(t, "format2/bolt"), "--replace")...)
		if to.Call(0, "ACL", "DRYRUN", "default", "LCS", "a", "a").Value.String() == "OK" {
			t.Error("the import has made the cluster more open")
		}
	})
	t.Run("only keys from before a recovery", func(t *testing.T) {
		to := loneNode(t, server)
		dirs := formats.Unpack(t, "format2/takeover")
		for _, dir := range dirs {
			stores, _ := filepath.Glob(filepath.Join(dir, "nodes.data/groups/*.1"))
			for _, store := range stores {
				if err := os.RemoveAll(store); err != nil {
					t.Fatal(err)
				}
			}
		}
		imports(t, to, "before a recovery", dirs...)
		imports(t, to, "", append(dirs, "--salvage")...)
		if to.Call(0, "EXISTS", "{b}lost").Value.Integer() != 1 {
			t.Error("--salvage has not loaded the older generation")
		}
	})
	t.Run("a damaged store", func(t *testing.T) {
		to := loneNode(t, server)
		dirs := formats.Unpack(t, "format2/clean")
		files, _ := filepath.Glob(filepath.Join(dirs[0], "nodes.data/groups/group-*/stable.json"))
		if err := os.WriteFile(files[0], []byte("{}"), 0o600); err != nil {
			t.Fatal(err)
		}
		imports(t, to, filepath.Dir(files[0])+": stable.json: damaged", dirs...)
		imports(t, to, "", append(dirs, "--salvage")...)
		hasContents(t, to, "format2/clean")
	})
	t.Run("users that exist", func(t *testing.T) {
		to := loneNode(t, server)
		dirs := formats.Unpack(t, "format2/bolt")
		name := strings.Fields(formats.Want(t, "format2/bolt").Users[0])[1]
		to.Call(0, "ACL", "SETUSER", name, "off")
		imports(t, to, "nothing was loaded: the cluster has other users", dirs...)
		imports(t, to, "", append(dirs, "--replace")...)
		hasContents(t, to, "format2/bolt")
	})
	t.Run("wrong arguments", func(t *testing.T) {
		to := loneNode(t, server)
		lone := formats.Unpack(t, "format2/lone")[0]
		imports(t, to, "is running", to.DataDir(0))
		imports(t, to, "has no data directory", t.TempDir())
		imports(t, to, "either files or directories", lone, filepath.Join(lone, "nodes.conf"))
		imports(t, to, "different clusters", lone, formats.Unpack(t, "format1/lone")[0])
		logs, _ := filepath.Glob(filepath.Join(lone, "nodes.data/groups/group-*/wal"))
		moved := filepath.Join(t.TempDir(), "wal")
		if err := errors.Join(os.Rename(logs[0], moved), os.Symlink(moved, logs[0])); err != nil {
			t.Fatal(err)
		}
		imports(t, to, "symbolic link", lone)
		if n := to.Call(0, "DBSIZE").Value.Integer(); n != 0 {
			t.Errorf("%d keys were loaded", n)
		}
	})
}

// A replica is forgotten while it is down, and its master is lost. It returns and begins anew, and
// the import gives it back the keys that it has set aside, while it runs.
func TestImportSetAside(t *testing.T) {
	server := program(t)
	c, err := proc.New(server, t.TempDir(), 3, "--cluster-node-timeout", "1000")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	const replica, master, third = 0, 1, 2
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	soon := func(node int, want string, words ...string) {
		t.Helper()
		var got string
		if !proc.Until(time.Minute, func() bool {
			got = c.Call(node, words...).Value.String()
			return strings.Contains(got, want)
		}) {
			t.Fatalf("%q is answered %q", words, got)
		}
	}
	id := func(node int) string { return c.Call(node, "CLUSTER", "MYID").Value.String() }
	must(errors.Join(c.Start(replica), c.Start(master), c.Start(third)))
	soon(master, "OK", "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
	for _, node := range []int{replica, third} {
		soon(node, "OK", "CLUSTER", "MEET", "127.0.0.1", strconv.Itoa(c.Port(master)))
	}
	soon(replica, "OK", "CLUSTER", "REPLICATE", id(master))
	soon(master, "OK", "SET", "k", "the last copy")
	soon(replica, "1", "DBSIZE")
	must(c.Settle(time.Minute))
	forgotten := id(replica)
	must(c.Signal(replica, syscall.SIGKILL))
	soon(third, "OK", "CLUSTER", "FORGET", forgotten)
	must(c.Signal(master, syscall.SIGKILL))
	must(c.Start(replica))
	soon(replica, "raft_set_aside_stores:1", "INFO", "raft")

	soon(replica, "OK", "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
	aside := filepath.Join(c.DataDir(replica), "set-aside")
	imports(t, c, "was set aside", aside)
	imports(t, c, "", aside, "--salvage")
	soon(replica, "the last copy", "GET", "k")
}

// loneNode starts a node that serves all slots.
func loneNode(t *testing.T, server string) *proc.Cluster {
	t.Helper()
	c, err := proc.New(server, t.TempDir(), 1, "--databases", "16", "--appendfsync", "no")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	if err := c.Start(0); err != nil {
		t.Fatal(err)
	}
	c.Call(0, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
	if !proc.Until(time.Minute, func() bool { return c.Call(0, "GET", "k").Nil() }) {
		t.Fatal("the node does not serve")
	}
	check(t, c.AwaitLevel(int(slotmap.NewestLevel), time.Minute))
	return c
}

// imports runs the command, which must fail with a text, or succeed if that is empty.
func imports(t *testing.T, to *proc.Cluster, failure string, args ...string) {
	t.Helper()
	err := runImport(t, append([]string{"--addr", to.Addr(0)}, args...))
	if (err == nil) != (failure == "") || err != nil && !strings.Contains(err.Error(), failure) {
		t.Fatalf("the import ends with %v, want %q", err, failure)
	}
}

func hasContents(t *testing.T, c *proc.Cluster, name string) {
	t.Helper()
	got, err := formats.Read(proc.Dial, c.Addr(0))
	if err != nil {
		t.Fatal(err)
	}
	want := formats.Want(t, name)
	got.Slots, want.Slots = nil, nil
	if want.Users == nil { // format 1 has none
		got.Users = nil
	}
	if diff := got.Diff(want); diff != "" {
		t.Errorf("the contents differ:\n%s", diff)
	}
}

func without(dirs []string, port string) []string {
	return slices.DeleteFunc(dirs, func(dir string) bool { return filepath.Base(dir) == port })
}

// changeTimes returns when each file and directory below root was last changed.
func changeTimes(t *testing.T, root string) map[string]time.Time {
	t.Helper()
	all := map[string]time.Time{}
	err := filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
		if err == nil {
			all[path] = info.ModTime()
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}
