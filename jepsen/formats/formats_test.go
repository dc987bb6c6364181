package formats

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/shardgroup/bus/memnet"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The archives and their .want files never change. A new format adds lines to SHA256SUMS.
func TestFilesAreUnchanged(t *testing.T) {
	pinned, err := os.ReadFile("testdata/SHA256SUMS")
	if err != nil {
		t.Fatal(err)
	}
	names, err := fs.Glob(stored, "testdata/*/*")
	if err != nil {
		t.Fatal(err)
	}
	var sums strings.Builder
	for _, name := range names {
		data, err := stored.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(&sums, "%x  %s\n", sha256.Sum256(data), strings.TrimPrefix(name, "testdata/"))
	}
	if sums.String() != string(pinned) {
		t.Errorf("restore the files that differ from testdata/SHA256SUMS:\n%s", &sums)
	}
}

func TestDiff(t *testing.T) {
	got := Contents{Users: []string{"user a"}, Keys: []string{"key 1", "key 2"}}
	want := Contents{Libraries: []string{"library l"}, Keys: []string{"key 2", "key 3"}}
	if diff := got.Diff(want); diff != "- library l\n- key 3\n+ user a\n+ key 1\n" {
		t.Errorf("the difference is\n%s", diff)
	}
}

// Nodes start on what releases 0.2.0 and 0.3.0 wrote. Masters and replicas serve what those served,
// take new writes, and have those too after another start.
func TestDirectoriesOpen(t *testing.T) {
	for _, name := range []string{
		"format2/fresh", "format2/lone", "format2/clean", "format2/killed", "format2/bolt",
		"format2/migrating", "format2/takeover", "format2/takeover-killed", "format2/rebuild",
		"format2/claims", "format2/skipped",
		"format3/clean", "format3/killed", "format3/intent-committed", "format3/intent-undecided",
		"format3/recovered-group", "format3/recovered-cluster",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulate(t, name, func(t *testing.T, dirs []string, want Contents) {
				c := start(t, dirs)
				c.await(want)
				if name == "format2/fresh" {
					c.must(c.addrs[0], "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
					want.Slots = []string{"slots 0-16383 " + string(c.nodes[0].Self())}
				}
				want.Keys = append(want.Keys, c.writeToEachGroup()...)
				c.await(want)
				c.kill()
				start(t, dirs).await(want)
			})
		})
	}
}

// A single server of release 0.3.0 had loaded Redis' dump.rdb, and left it where it was. What was
// written since then counts, at each start.
func TestSingleServerOpens(t *testing.T) {
	simulate(t, "format3/single", func(t *testing.T, dirs []string, want Contents) {
		for range 2 {
			c := start(t, dirs)
			c.until(func() error {
				got, err := ReadSingle(c.host.Dial, c.addrs[0])
				if diff := got.Diff(want); err == nil && diff != "" {
					return fmt.Errorf("the server differs:\n%s", diff)
				}
				return err
			})
			c.kill()
		}
	})
}

// The groups of an archive that has intents keep their slots pending until the anchor is back.
func TestIntentsAreStored(t *testing.T) {
	for name, anchor := range map[string]string{
		"intent-committed": "9032", "intent-undecided": "9041",
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, "format3/"+name, func(t *testing.T, dirs []string, want Contents) {
				at := slices.IndexFunc(dirs, func(dir string) bool { return filepath.Base(dir) == anchor })
				c := start(t, slices.Concat(dirs[:at], dirs[at+1:]))
				c.until(func() error {
					var s health.Survey
					err := json.Unmarshal(c.call(c.addrs[0], "CLUSTER", "HEALTH").Value.Bytes(), &s)
					if err == nil && s.Across.PendingSlots != 2 {
						return fmt.Errorf("%d slots are pending, want 2", s.Across.PendingSlots)
					}
					return err
				})
				c.add(dirs[at])
				c.await(want)
			})
		})
	}
}

// simulate unpacks an archive, and runs a test on it in virtual time.
func simulate(t *testing.T, name string, test func(t *testing.T, dirs []string, want Contents)) {
	dirs, want := Unpack(t, name), Want(t, name)
	synctest.Test(t, func(t *testing.T) {
		// Virtual time begins in 2000, before the archives were written.
		time.Sleep(time.Until(time.Date(2027, time.February, 1, 0, 0, 0, 0, time.UTC)))
		test(t, dirs, want)
	})
}

// cluster runs nodes on real files and a network in memory, where they keep their stored addresses.
type cluster struct {
	t     *testing.T
	host  *memnet.Host
	nodes []*node.Node
	addrs []string // of the nodes, for clients
}

func start(t *testing.T, dirs []string) *cluster {
	t.Helper()
	c := &cluster{t: t, host: memnet.New().Host("127.0.0.1")}
	t.Cleanup(c.kill)
	c.add(dirs...)
	return c
}

// add starts further nodes.
func (c *cluster) add(dirs ...string) {
	c.t.Helper()
	for _, dir := range dirs {
		n, port, err := startNode(c.t, c.host, dir)
		if err != nil {
			c.t.Fatal(err)
		}
		c.nodes = append(c.nodes, n)
		c.addrs = append(c.addrs, fmt.Sprintf("127.0.0.1:%d", port))
	}
}

func startNode(t *testing.T, host *memnet.Host, dir string) (n *node.Node, port int, err error) {
	t.Helper()
	cfg, _, err := config.Parse([]string{filepath.Join(dir, "redis.conf")}, os.ReadFile)
	if err != nil {
		t.Fatal(err)
	}
	warnings := &slog.HandlerOptions{Level: slog.LevelWarn}
	log := slog.New(slog.NewTextHandler(t.Output(), warnings)).With("port", cfg.Network.Port)
	storage, err := persistence.OpenDir(dir, cfg.Cluster.ConfigFile, log)
	if err != nil {
		t.Fatal(err)
	}
	deps := node.Deps{Storage: storage, Bus: host, Listen: host.Listen, Logger: log}
	n, err = node.Start(deps, config.NewLive(cfg))
	return n, cfg.Network.Port, err
}

func (c *cluster) kill() {
	for _, n := range c.nodes {
		n.Kill()
	}
	c.nodes = nil
}

func (c *cluster) call(addr string, words ...string) client.Reply {
	conn, err := client.Open(c.t.Context(), c.host.Dial, addr, 10*time.Second)
	if err != nil {
		return client.Reply{Outcome: client.Failed, Err: err}
	}
	defer conn.Close()
	return conn.Do(words...)
}

func (c *cluster) must(addr string, words ...string) {
	c.t.Helper()
	if r := c.call(addr, words...); r.Err != nil {
		c.t.Fatalf("%q on %s: %v", words, addr, r.Err)
	}
}

// await waits until the cluster is settled and has these contents on all nodes.
func (c *cluster) await(want Contents) {
	c.t.Helper()
	c.until(func() error { return c.check(want) })
}

// until repeats a check until it passes.
func (c *cluster) until(check func() error) {
	c.t.Helper()
	deadline := time.Now().Add(time.Minute)
	for err := check(); err != nil; err = check() {
		if time.Now().After(deadline) {
			c.t.Fatal(err)
		}
		time.Sleep(time.Second)
	}
}

func (c *cluster) check(want Contents) error {
	for i, n := range c.nodes {
		if err := n.Err(); err != nil {
			return fmt.Errorf("%s has stopped: %w", c.addrs[i], err)
		}
		if why := n.Unsettled(); why != "" {
			return fmt.Errorf("%s is not settled: %s", c.addrs[i], why)
		}
	}
	got, err := Read(c.host.Dial, c.addrs[0])
	if err != nil {
		return err
	}
	if diff := got.Diff(want); diff != "" {
		return fmt.Errorf("the cluster differs:\n%s", diff)
	}
	if err := c.checkMembers(want); err != nil {
		return err
	}
	r := c.call(c.addrs[0], "CLUSTER", "VERIFY")
	if lines := texts(r.Value); r.Err != nil || !strings.HasPrefix(lines[0], "same:") {
		return fmt.Errorf("CLUSTER VERIFY answers %q, %v", lines, r.Err)
	}
	return nil
}

// checkMembers checks that each node has the keys of its master, and all the rest of want.
func (c *cluster) checkMembers(want Contents) error {
	for _, addr := range c.addrs {
		got, err := ReadNode(c.host.Dial, addr)
		if err != nil {
			return err
		}
		want.Keys = got.Keys
		if role := texts(c.call(addr, "ROLE").Value); role[0] != "master" {
			master, err := ReadNode(c.host.Dial, role[1]+":"+role[2])
			if err != nil {
				return err
			}
			want.Keys = master.Keys
		}
		if diff := got.Diff(want); diff != "" {
			return fmt.Errorf("%s differs:\n%s", addr, diff)
		}
	}
	return nil
}

// writeToEachGroup sets a key in each range of slots, and returns their lines.
func (c *cluster) writeToEachGroup() (lines []string) {
	c.t.Helper()
	for _, slots := range c.call(c.addrs[0], "CLUSTER", "SLOTS").Value.Array() {
		f := slots.Array() // first slot, last slot, master, replicas
		key := keyInSlot(f[0].Integer())
		master := texts(f[2])
		c.must(master[0]+":"+master[1], "SET", key, "1")
		lines = append(lines, fmt.Sprintf(`key 0 %q string -1 "1"`, key))
	}
	if len(lines) == 0 {
		c.t.Fatal("no master has slots")
	}
	return lines
}

func keyInSlot(slot int) string {
	for n := 0; ; n++ {
		if key := fmt.Sprint("new-", n); int(slotmap.KeySlot([]byte(key))) == slot {
			return key
		}
	}
}

// A node refuses files that are too old or too new for it. It says so, and does not call them
// damaged, since the advice for damage is to remove them.
func TestOtherFormatsAreRefused(t *testing.T) {
	replace := func(pattern, old, newer string) func(*testing.T, string) {
		return func(t *testing.T, dir string) {
			paths, _ := filepath.Glob(filepath.Join(dir, pattern))
			data, err := os.ReadFile(paths[0])
			if err == nil {
				err = os.WriteFile(paths[0], bytes.Replace(data, []byte(old), []byte(newer), 1), 0o600)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	newerConfig := replace("nodes.conf", `"version":2`, `"version":99`)
	for name, c := range map[string]struct {
		archive string
		change  func(t *testing.T, dir string)
		want    string
	}{
		"format 1": {"format1/lone", func(*testing.T, string) {}, "redoubt-cluster import"},
		"format 1 without its config file": {"format1/lone", func(t *testing.T, dir string) {
			if err := os.Remove(filepath.Join(dir, "nodes.conf")); err != nil {
				t.Fatal(err)
			}
		}, "redoubt-cluster import"},
		"a newer config file": {"format2/lone", newerConfig, "newer build"},
		"and a newer identity": {"format2/lone", func(t *testing.T, dir string) {
			newerConfig(t, dir)
			replace("nodes.data/identity.json", `"sum":`, `"more":1,"sum":1`)(t, dir)
		}, "newer build"},
		"a newer store": {"format2/lone",
			replace("nodes.data/groups/meta-*/group.json", `"version":1`, `"version":9`), "newer release"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := Unpack(t, c.archive)[0]
			c.change(t, dir)
			n, _, err := startNode(t, memnet.New().Host("127.0.0.1"), dir)
			if err == nil {
				n.Kill()
				t.Fatal("the node starts")
			}
			text := strings.ReplaceAll(err.Error(), dir, "")
			if !strings.Contains(text, c.want) || strings.Contains(text, "damage") ||
				strings.Contains(text, "remove") {
				t.Errorf("the node says: %s", text)
			}
		})
	}
}
