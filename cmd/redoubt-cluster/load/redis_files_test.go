package load

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/redis"
)

const seven = "#!lua name=l\nredis.register_function('f', function() return 7 end)"

// leaveData lets a real server leave an append-only file and an RDB file with the same keys in a
// directory, and returns their digest.
func leaveData(t *testing.T, dir string, more ...string) (digest string) {
	t.Helper()
	server := redis.StartAlone(t, "--dir", dir, "--appendonly", "yes", "--appendfsync", "always")
	c := connect(t, server.Addr)
	must(t, c, "FUNCTION", "LOAD", seven)
	for _, line := range append(more, "MSET a 1 b 2 gone 3", "RPUSH l 1 2", "BGREWRITEAOF",
		"DEL gone", "RENAME a c", "HSET h f v", "SET t v EX 9000", "SELECT 2", "SET last 1", "SAVE") {
		must(t, c, strings.Fields(line)...)
	}
	await(t, "the rewrite", func() bool {
		return strings.Contains(must(t, c, "INFO").String(), "aof_rewrite_in_progress:0")
	})
	defer server.Stop()
	return must(t, c, "DEBUG", "DIGEST").String()
}

func appendTo(t *testing.T, pattern, text string) {
	t.Helper()
	paths, _ := filepath.Glob(pattern)
	file, err := os.OpenFile(paths[0], os.O_WRONLY|os.O_APPEND, 0)
	check(t, err)
	defer file.Close()
	_, err = file.WriteString(text)
	check(t, err)
}

func TestImportOfRedisDirectory(t *testing.T) {
	dir := t.TempDir()
	digest := leaveData(t, dir)
	parts := filepath.Join(dir, "appendonlydir")
	incr, dump := filepath.Join(parts, "*.incr.aof"), filepath.Join(dir, "dump.rdb")
	to := loneNode(t, program(t))
	loads := func(args ...string) {
		t.Helper()
		imports(t, to, "", args...)
		got := to.Call(0, "DEBUG", "DIGEST").Value.String()
		if got != digest || to.Call(0, "FCALL", "f", "0").Value.Integer() != 7 {
			t.Errorf("%s: digest %s, want %s, and a function", args, got, digest)
		}
		check(t, to.Call(0, "FLUSHALL").Err)
		check(t, to.Call(0, "FUNCTION", "FLUSH").Err)
	}
	refuses := func(want string, args ...string) {
		t.Helper()
		if imports(t, to, want, args...); to.Call(0, "DBSIZE").Value.Integer() != 0 {
			t.Errorf("%s: keys were loaded", args)
		}
	}
	later := time.Now().Add(time.Hour)
	check(t, os.Chtimes(dump, later, later))
	loads(dir)
	loads(parts)
	loads(filepath.Join(parts, "appendonly.aof.manifest"))
	refuses("import --follow", "redis://127.0.0.1:1")
	refuses("only a part", filepath.Join(parts, "appendonly.aof.2.base.rdb"))

	appendTo(t, incr, "*2\r\n$4\r\nINCR\r\n$4\r\nlast\r\n")
	refuses("does not have the same keys", dir)
	check(t, os.Remove(dump))
	appendTo(t, incr, "*2\r\n$4\r\nDECR\r\n$4\r\nlast\r\n*2\r\n$8\r\nJSON.DEL\r\n$1\r\nj\r\n")
	refuses(`commands "JSON.DEL": 1`, dir)
	loads(dir, "--skip-unsupported")
	appendTo(t, incr, "damage")
	refuses("incr.aof: at byte", dir, "--skip-unsupported")
	loads(dir, "--skip-unsupported", "--salvage")
}

func TestStartBesideRedisData(t *testing.T) {
	server := program(t)
	// newNode returns a node in a directory with Redis' data, and a function that starts it.
	newNode := func(t *testing.T, more ...string) (*proc.Cluster, string, func(string, string)) {
		dir := t.TempDir()
		digest := leaveData(t, dir, more...)
		c, err := proc.New(server, dir, 1, "--cluster-enabled", "no")
		check(t, err)
		t.Cleanup(c.Close)
		return c, digest, func(config, failure string) {
			t.Helper()
			if c.Running(0) {
				check(t, c.Signal(0, syscall.SIGKILL))
			}
			check(t, c.Configure(0, config))
			err := c.Start(0)
			if (err == nil) != (failure == "") || err != nil && !strings.Contains(err.Error(), failure) {
				t.Fatalf("the start ends with %v, want %q", err, failure)
			}
		}
	}
	holds := func(t *testing.T, c *proc.Cluster, digest string) {
		t.Helper()
		await(t, "the node serves", func() bool { return c.Call(0, "GET", "none").Nil() })
		got := c.Call(0, "DEBUG", "DIGEST").Value.String()
		if got != digest || c.Call(0, "FCALL", "f", "0").Value.Integer() != 7 {
			t.Errorf("digest %s, want %s, and a function", got, digest)
		}
	}
	t.Run("loads them once", func(t *testing.T) {
		c, digest, start := newNode(t)
		files := func(ending string) (all []string) {
			paths, _ := filepath.Glob(filepath.Join(c.Dir, "appendonlydir"+ending, "*"))
			for _, path := range append(paths, filepath.Join(c.Dir, "dump.rdb"+ending)) {
				text, err := os.ReadFile(path)
				check(t, err)
				all = append(all, string(text))
			}
			return all
		}
		before := files("")
		start("", "")
		holds(t, c, digest)
		start("", "")
		holds(t, c, digest)
		check(t, c.Call(0, "FLUSHALL").Err)
		check(t, c.Call(0, "SAVE").Err)
		start("appendonly yes", "")
		if n := c.Call(0, "DBSIZE").Value.Integer(); n != 0 || !slices.Equal(files(".old"), before) {
			t.Errorf("%d keys have returned, or Redis' files have changed", n)
		}
	})
	t.Run("refuses, and is still new", func(t *testing.T) {
		c, digest, start := newNode(t)
		appendTo(t, filepath.Join(c.Dir, "appendonlydir", "*.incr.aof"), "*1\r\n$3")
		start("appendonly yes\ndatabases 2", "has keys in database 2")
		start("appendonly yes\naof-load-truncated no", "it ends inside a command")
		start("dbfilename other.rdb", "set appendonly yes")
		check(t, os.WriteFile(filepath.Join(c.Dir, "packed.rdb"), []byte("\x1f\x8b123456789"), 0o600))
		start("dbfilename packed.rdb", "Replace that file")
		start("appendonly yes", "")
		holds(t, c, digest)
	})
	t.Run("killed while it loads", func(t *testing.T) {
		c, digest, start := newNode(t, "DEBUG POPULATE 50000")
		check(t, c.Launch(0))
		await(t, "the load", func() bool {
			log, _ := os.ReadFile(c.Log(0))
			return strings.Contains(string(log), "loads the data of redis-server")
		})
		start("", "")
		holds(t, c, digest)
	})
	t.Run("in cluster mode", func(t *testing.T) {
		dir, aside := t.TempDir(), filepath.Join(t.TempDir(), "dump.rdb")
		leaveData(t, dir)
		check(t, os.RemoveAll(filepath.Join(dir, "appendonlydir")))
		c, err := proc.New(server, dir, 1)
		check(t, err)
		t.Cleanup(c.Close)
		dump := filepath.Join(dir, "dump.rdb")
		for _, redisConfig := range []string{"", "vars currentEpoch 0 lastVoteEpoch 0\n"} {
			if redisConfig != "" {
				check(t, os.WriteFile(c.ConfigFile(0), []byte(redisConfig), 0o600))
			}
			err := c.Start(0)
			config, _ := os.ReadFile(c.ConfigFile(0))
			if !strings.Contains(fmt.Sprint(err), "redoubt-cluster import") ||
				!strings.Contains(fmt.Sprint(err), "--cluster-enabled no") ||
				string(config) != redisConfig {
				t.Fatalf("the start ends with %v, and leaves the config file %q", err, config)
			}
		}
		imports(t, loneNode(t, server), "", dir)
		check(t, os.Remove(c.ConfigFile(0)))
		check(t, os.Rename(dump, aside))
		check(t, c.Start(0))
		check(t, os.Rename(aside, dump))
		check(t, c.Call(0, "CLUSTER", "RESET", "HARD").Err)
		check(t, c.Signal(0, syscall.SIGKILL))
		check(t, c.Start(0))
	})
}
