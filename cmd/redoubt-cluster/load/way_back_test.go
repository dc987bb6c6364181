package load

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/target"
	"github.com/redoubtdb/redoubt/jepsen/formats"
	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/redis"
)

// starter starts a real server.
type starter func(t testing.TB, args ...string) *redis.Server

// The servers that keys can be written into. The first has no fields that expire.
var realServers = []struct {
	name  string
	start starter
}{
	{"Redis 7.0", redis.Start}, {"Redis 7.4", redis.Redis7.Start},
	{"Redis 8", redis.Redis8.Start}, {"Valkey 9", redis.Valkey9.Start},
}

// twoMasters starts a cluster, and returns the addresses of its nodes.
func twoMasters(t *testing.T, start starter) (addrs []string) {
	for _, slots := range [][2]string{{"0", "8191"}, {"8192", "16383"}} {
		addrs = append(addrs, start(t, "--cluster-enabled", "yes").Addr)
		c := connect(t, addrs[len(addrs)-1])
		must(t, c, "CLUSTER", "ADDSLOTSRANGE", slots[0], slots[1])
		host, port, _ := net.SplitHostPort(addrs[0])
		if len(addrs) > 1 {
			must(t, c, "CLUSTER", "MEET", host, port)
		}
	}
	for _, addr := range addrs {
		c := connect(t, addr)
		await(t, "the cluster serves", func() bool {
			return strings.Contains(must(t, c, "CLUSTER", "INFO").String(), "cluster_state:ok")
		})
	}
	return addrs
}

// keysAt returns what clients can read of the keys of some real servers.
func keysAt(t *testing.T, addrs ...string) (all formats.Contents) {
	t.Helper()
	for _, addr := range addrs {
		keys, err := formats.KeysOfRedis(proc.Dial, addr)
		check(t, err)
		all.Keys = append(all.Keys, keys...)
	}
	slices.Sort(all.Keys)
	return all
}

// TestRestoreIntoRedis restores a backup with databases and fields that expire into standalone
// servers, and one without them into clusters.
func TestRestoreIntoRedis(t *testing.T) {
	from := loneNode(t, program(t))
	fill(t, from)
	do(t, from, 0, "ACL", "SETUSER", "app", "-expiry", "(~x -expiry)") // no Redis has it
	do(t, from, 0, "ZADD", "{b}zset", "0.5", "b")                      // all servers spell it alike
	large := strings.Repeat("x", target.DefaultLimits.Value/2)
	do(t, from, 0, "HSET", "{a}large", "f", large, "g", large, "h", large)
	do(t, from, 0, "HPEXPIREAT", "{a}large", "4102444800123", "FIELDS", "1", "g")
	full, fullKeys := backUp(t, from), formats.Contents{Keys: contents(t, from).Keys}
	do(t, from, 0, "HPERSIST", "{a}large", "FIELDS", "1", "g")
	do(t, from, 0, "HPERSIST", "{b}hash", "FIELDS", "1", "f")
	do(t, from, 3, "FLUSHDB")
	do(t, from, 15, "FLUSHDB")
	plain, plainKeys := backUp(t, from), formats.Contents{Keys: contents(t, from).Keys}
	from.Close()

	restored := func(t *testing.T, dir string, want formats.Contents, addrs ...string) {
		t.Helper()
		out, err := runRestore(t.Context(), t, "--addr", addrs[0], dir)
		if err != nil {
			t.Fatalf("the restore ends with %v:\n%s", err, out)
		}
		if diff := keysAt(t, addrs...).Diff(want); diff != "" {
			t.Errorf("the keys differ:\n%.3000s", diff)
		}
		for _, addr := range addrs {
			c := connect(t, addr)
			must(t, c, "FCALL", "f", "0")
			must(t, c, "AUTH", "app", "secret")
		}
	}
	refused := func(t *testing.T, addr, want string) {
		t.Helper()
		_, err := runRestore(t.Context(), t, "--addr", addr, full)
		c := connect(t, addr)
		if !strings.Contains(fmt.Sprint(err), want) || must(t, c, "DBSIZE").Integer() != 0 ||
			len(must(t, c, "FUNCTION", "LIST").Array()) != 0 {
			t.Errorf("the restore ends with %v, want %q and no write", err, want)
		}
	}
	for i, server := range realServers {
		t.Run(server.name, func(t *testing.T) {
			if alone := server.start(t).Addr; i == 0 {
				refused(t, alone, "needs Redis 7.4 or Valkey 9: 2")
				restored(t, plain, plainKeys, alone)
			} else {
				restored(t, full, fullKeys, alone)
			}
			nodes := twoMasters(t, server.start)
			refused(t, nodes[0], "keys in database 15")
			restored(t, plain, plainKeys, nodes...)
		})
	}
}

// TestImportBetweenServers imports the file of each real server into each.
func TestImportBetweenServers(t *testing.T) {
	var addrs, files []string
	var wants []formats.Contents
	for i, server := range realServers {
		dir := t.TempDir()
		addr := server.start(t, "--dir", dir, "--dbfilename", "dump.rdb").Addr
		c := connect(t, addr)
		lines := []string{
			"SET text " + strings.Repeat("text", 100), "SADD set a b", "SADD numbers 1 2", "RPUSH list a 1",
			"ZADD zset 0.5 a", "HSET hash f v", "XADD s 1 f v", "XGROUP CREATE s g 0",
			"XREADGROUP GROUP g c STREAMS s >", "PEXPIREAT list 4102444800123",
		}
		for _, size := range []int{1, 100} {
			if key := "timed" + strconv.Itoa(size); i > 0 {
				lines = append(lines, "HSET "+key+" a 1 b 2 c "+strings.Repeat("x", size),
					"HPEXPIREAT "+key+" 4102444800123 FIELDS 1 a", "HPEXPIREAT "+key+" 4102444800999 FIELDS 1 c")
			}
		}
		for _, line := range append(lines, "SAVE") {
			must(t, c, strings.Fields(line)...)
		}
		file := filepath.Join(dir, "kept.rdb") // FLUSHALL saves, too
		check(t, os.Rename(filepath.Join(dir, "dump.rdb"), file))
		addrs, files = append(addrs, addr), append(files, file)
		wants = append(wants, keysAt(t, addr))
	}
	for to, addr := range addrs {
		for from, file := range files {
			must(t, connect(t, addr), "FLUSHALL", "SYNC")
			args, want := []string{"--addr", addr, file}, wants[from]
			if to == 0 && from > 0 {
				if err := runImport(t, args); !strings.Contains(fmt.Sprint(err), "fields that expire") {
					t.Errorf("%s into Redis 7.0: %v", realServers[from].name, err)
				}
				args, want = append(args, "--skip-unsupported"), wants[0]
			}
			check(t, runImport(t, args))
			if diff := keysAt(t, addr).Diff(want); diff != "" {
				t.Errorf("%s into %s:\n%s", realServers[from].name, realServers[to].name, diff)
			}
		}
	}
}
