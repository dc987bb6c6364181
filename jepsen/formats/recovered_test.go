package formats

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What the last resorts of release 0.2.0 have left: TAKEOVER, REBUILD-METADATA and claims.

// A metadata log of release 0.2.0 leads to the very map that this release has computed from it,
// and stored in the node's config file.
func TestMetadataLogsReplay(t *testing.T) {
	for _, name := range []string{"takeover", "takeover-killed", "takeover-unfinished", "rebuild",
		"unclaimed", "claims", "skipped"} {
		t.Run(name, func(t *testing.T) {
			compared := 0
			for _, dir := range Unpack(t, "format2/"+name) {
				want, version := configuredMap(t, dir)
				m := replayedMap(t, dir)
				if m.Version > version { // the node was killed before it applied its last entry
					continue
				}
				compared++
				if got, err := json.Marshal(m); err != nil || !bytes.Equal(got, want) {
					t.Errorf("the log of %s leads to\n%s\nand not to\n%s\n%v",
						filepath.Base(dir), got, want, err)
				}
			}
			if compared < 3 {
				t.Errorf("only %d logs end at the map of their config file", compared)
			}
		})
	}
}

// configuredMap returns the text and the version of the map in a node's config file.
func configuredMap(t *testing.T, dir string) (text json.RawMessage, version uint64) {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(dir, "nodes.conf"))
	var file struct{ Map json.RawMessage }
	var m struct{ Version uint64 }
	err = errors.Join(err, json.Unmarshal(data, &file), json.Unmarshal(file.Map, &m))
	if err != nil {
		t.Fatal(err)
	}
	return file.Map, m.Version
}

// replayedMap returns the map after the last entry of a stopped node's metadata log.
func replayedMap(t *testing.T, dir string) *slotmap.Map {
	t.Helper()
	stopped, err := persistence.OpenStopped(filepath.Join(dir, "nodes.data"))
	if err != nil {
		t.Fatal(err)
	}
	defer stopped.Close()
	names := stores(dir, "groups", metaraft.StorePrefix)
	if len(names) != 1 {
		t.Fatalf("the metadata stores are %q", names)
	}
	store, err := stopped.OpenCopy(names[0], t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	m, _, err := metaraft.StoredMaps(store.GroupStore)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// stores lists the stores with a prefix that a node has in "groups" or in "set-aside".
func stores(dir, folder, prefix string) []string {
	paths, _ := filepath.Glob(filepath.Join(dir, "nodes.data", folder, prefix+"*"))
	for i, path := range paths {
		paths[i] = filepath.Base(path)
	}
	return paths
}

// The master and the witness that a TAKEOVER has called lost return together, before all others.
// Their older generation has writes that must not come back. They keep those in set-aside.
func TestLostNodesReturn(t *testing.T) {
	simulate(t, "format2/takeover-killed", func(t *testing.T, dirs []string, want Contents) {
		const group = "199f000c6004e8363fcf61d661637a0136acb3b0"
		master, witness := dirs[0], dirs[4]
		c := start(t, []string{master, witness})
		c.until(func() error {
			if got := c.call(c.addrs[0], "GET", "{b}lost"); got.Value.String() != "1" {
				return fmt.Errorf("the older generation answers %q, %v", got.Value, got.Err)
			}
			return nil
		})
		c.add(dirs[1], dirs[2], dirs[3], dirs[5])
		c.await(want)
		for dir, store := range map[string]string{master: "group-", witness: "witness-"} {
			if len(stores(dir, persistence.SetAsideName, store+group+"@")) != 1 {
				t.Errorf("%s has set aside %q", dir, stores(dir, persistence.SetAsideName, ""))
			}
		}
	})
}

// The map has the generation of a TAKEOVER that its origin has not begun. The group serves nothing,
// whether or not the lost nodes are back, until a recovery founds it from the older stores.
func TestUnfinishedTakeover(t *testing.T) {
	for _, back := range []bool{false, true} {
		t.Run(fmt.Sprint("back=", back), func(t *testing.T) {
			t.Parallel()
			const name = "format2/takeover-unfinished"
			simulate(t, name, func(t *testing.T, dirs []string, want Contents) {
				c := start(t, []string{dirs[5], dirs[1], dirs[2], dirs[3]})
				origin, away := c.addrs[0], []string{dirs[0], dirs[4]}
				lost := []string{"LOST", "5a3f38f878c798c7d7bb29080745fadb7f9327d6",
					"317698b21c2457f00980c6a7974d8d08da04f38d"}
				if back {
					c.add(away...)
					away, lost = nil, nil
				}
				time.Sleep(10 * time.Second)
				for _, addr := range c.addrs {
					if r := c.call(addr, "GET", "{b}saved"); r.Err == nil {
						t.Fatalf("%s answers %q", addr, r.Value)
					}
				}
				c.recover(origin, lost...)
				c.add(away...)
				c.await(want)
			})
		})
	}
}

// A rebuilt map has missed a migration, a TAKEOVER and a node, and nobody has claimed them. The
// recovery of the whole cluster finds all keys. It leaves that node out, which then ends.
func TestUnclaimedChanges(t *testing.T) {
	for name, coordinator := range map[string]int{"on the rebuilt node": 3, "on another": 0} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulate(t, "format2/unclaimed", func(t *testing.T, dirs []string, want Contents) {
				c := start(t, dirs)
				time.Sleep(10 * time.Second)
				const missed = "1e0e934a44db31e291dfaa215c10e4b219cbd78c" // the last node
				c.recover(c.addrs[coordinator], "METADATA")
				c.until(func() error {
					if err := c.nodes[6].Err(); !strings.Contains(fmt.Sprint(err), "named lost") {
						return fmt.Errorf("the missed node has the error %v", err)
					}
					return nil
				})
				c.nodes[6].Kill()
				c.nodes, c.addrs = c.nodes[:6], c.addrs[:6]
				for i, line := range want.Slots {
					want.Slots[i] = strings.Replace(line, " "+missed, "", 1)
				}
				c.await(want)
			})
		})
	}
}

// recover has a node prepare a recovery, and commits the plan.
func (c *cluster) recover(addr string, words ...string) {
	c.t.Helper()
	r := c.call(addr, append([]string{"CLUSTER", "RECOVER", "PREPARE"}, words...)...)
	if r.Err != nil {
		c.t.Fatalf("PREPARE: %v", r.Err)
	}
	plan, _, _ := strings.Cut(strings.TrimPrefix(texts(r.Value)[0], "plan "), ":")
	c.must(addr, "CLUSTER", "RECOVER", "COMMIT", plan)
}
