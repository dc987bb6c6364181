package formats

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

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
