package proc

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/redis"
)

const functionSeven = "#!lua name=l\nredis.register_function('f', function() return 7 end)"

// afterRedis returns a single server that has started in the dir of a redis-server, and has changed
// the balance from 100 to 999. It also returns Redis' RDB file.
func afterRedis(t *testing.T, server string) (c *Cluster, redisDump string) {
	c = nodes(t, server, 1, "--cluster-enabled", "no")
	from := redis.StartAlone(t, "--dir", c.Dir, "--dbfilename", "dump.rdb", "--appendonly", "yes")
	for _, words := range [][]string{
		{"SET", "balance", "100"}, {"FUNCTION", "LOAD", functionSeven}, {"SAVE"},
	} {
		check(t, call(from.Addr, words).Err)
	}
	from.Stop()
	redisDump = fileIn(t, c, "dump.rdb")
	check(t, c.Start(0))
	eventually(t, "it serves", func() bool { return c.Call(0, "SET", "balance", "999").Err == nil })
	return c, redisDump
}

func fileIn(t *testing.T, c *Cluster, name string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(c.Dir, name))
	check(t, err)
	return string(b)
}

// copyHas does what a backup job does, and starts a redis-server on the copy.
func copyHas(t *testing.T, c *Cluster, balance string) {
	t.Helper()
	dir := t.TempDir()
	check(t, os.WriteFile(filepath.Join(dir, "dump.rdb"), []byte(fileIn(t, c, "dump.rdb")), 0o600))
	s := redis.StartAlone(t, "--dir", dir, "--dbfilename", "dump.rdb")
	defer s.Stop()
	got := call(s.Addr, []string{"GET", "balance"}).Value.String()
	if seven := call(s.Addr, []string{"FCALL", "f", "0"}); got != balance || seven.Err != nil {
		t.Errorf("the copy has the balance %q, want %s; its function: %v", got, balance, seven.Err)
	}
}

// A single server keeps Redis' RDB file fresh, and redoubt-cluster looks at it and backs it up.
func TestSingleServer(t *testing.T) {
	o := operator{t, toolBinary(t), serverBinary(t)}
	c, redisDump := afterRedis(t, o.server)
	copyHas(t, c, "100")
	must(t, c, 0, "SAVE")
	copyHas(t, c, "999")

	runs := func(status int, text string, args ...string) {
		t.Helper()
		got, out, errors := o.exits(append(args, "--addr", c.Addr(0))...)
		if contains(t, args[0], out+errors, text); got != status {
			t.Errorf("%s ends with %d: %s%s", args[0], got, out, errors)
		}
	}
	backup := filepath.Join(t.TempDir(), "backup")
	runs(0, "single server", "status")
	runs(0, "1 key", "backup", "--max-pause", "1s", backup)
	runs(1, "is a single server", "add", c.Addr(0))
	must(t, c, 0, "FLUSHALL")
	must(t, c, 0, "FUNCTION", "FLUSH")
	runs(0, "1 of 1", "restore", backup)

	must(t, c, 0, "INCR", "balance")
	sendSignal(t, c, 0, syscall.SIGTERM)
	copyHas(t, c, "1000")
	if fileIn(t, c, "dump.rdb.old") != redisDump {
		t.Error("Redis' file has changed")
	}

	// Without its data it must not begin empty beside its last dump.
	check(t, os.RemoveAll(c.DataDir(0)))
	contains(t, "the start", fmt.Sprint(c.Start(0)), "redoubt-cluster import")
	copyHas(t, c, "1000")
}

// Release 0.3.0 has loaded Redis' files, and has left them in place.
func TestSingleServerUpgrades(t *testing.T) {
	older, newer := oldBuild(t), serverBinary(t)
	for name, args := range map[string][]string{
		"as it is": nil, "and grows": {"--cluster-enabled", "yes"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, redisDump := afterRedis(t, older)
			sendSignal(t, c, 0, syscall.SIGKILL)
			c.Use(newer)

			// A file that has come later was not loaded.
			dump := filepath.Join(c.Dir, "dump.rdb")
			info, err := os.Stat(dump)
			check(t, err)
			check(t, os.Chtimes(dump, time.Time{}, time.Now().Add(time.Second)))
			contains(t, "the start", fmt.Sprint(c.Start(0)), "redoubt-cluster import")
			check(t, os.Chtimes(dump, time.Time{}, info.ModTime()))

			c.nodes[0].args = append(c.nodes[0].args, args...)
			for range 2 {
				check(t, c.Start(0))
				eventually(t, "it has its keys", func() bool {
					return c.Call(0, "GET", "balance").Value.String() == "999"
				})
				sendSignal(t, c, 0, syscall.SIGKILL)
			}
			if _, err := os.Stat(dump); args == nil {
				copyHas(t, c, "999")
			} else if err == nil {
				t.Error("a stale dump is left")
			}
			fileIn(t, c, "appendonlydir.old/appendonly.aof.manifest")
			if fileIn(t, c, "dump.rdb.old") != redisDump {
				t.Error("Redis' file has changed")
			}
		})
	}
}
