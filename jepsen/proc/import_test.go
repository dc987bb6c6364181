package proc

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/resp/client"
)

// importFile takes the RDB file of a real redis-server into a cluster, and out again: all types,
// values that need several commands, times to live, two databases, groups of streams, functions.
// Each key must have the digest that it had. Then it does what people do wrong.
func importFile(t *testing.T, server string) {
	program := toolBinary(t)
	dir := t.TempDir()
	from := redis.StartAlone(t, "--dir", dir, "--dbfilename", "dump.rdb")
	fillAll(t, from)
	file := filepath.Join(dir, "dump.rdb")
	want := fingerprints(t, from.Addr)

	c := nodes(t, server, 2, "--databases", "16")
	startAll(t, c)
	joinTwo(t, c)
	load := func(wanted string, args ...string) {
		t.Helper()
		args = append([]string{"import", "--addr", c.Addr(1)}, args...)
		out, err := exec.Command(program, args...).CombinedOutput()
		contains(t, strings.Join(args, " "), string(out), wanted)
		if ok := strings.HasPrefix(wanted, "Loaded"); ok != (err == nil) {
			t.Errorf("%q ends with %v:\n%s", args, err, out)
		}
	}
	same := func(when string) {
		t.Helper()
		got := slices.Concat(fingerprints(t, c.Addr(0)), fingerprints(t, c.Addr(1)))
		compareKeys(t, when, got, want)
	}
	keys := strconv.Itoa(len(want))
	whole, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	short := filepath.Join(dir, "short.rdb")
	if err := os.WriteFile(short, whole[:len(whole)-9], 0o600); err != nil { // all keys are there
		t.Fatal(err)
	}
	load("nothing was loaded: "+short+": rdb: at byte "+strconv.Itoa(len(whole)-9), short)
	if n := ask(t, c.Addr(0), "DBSIZE"); n != "0" {
		t.Errorf("%s keys of a damaged file", n)
	}
	load("Loaded "+keys+" of "+keys+" keys", short, "--salvage")
	same("after loading what a damaged file has")
	for i := range c.Len() {
		ask(t, c.Addr(i), "FLUSHALL")
	}
	ask(t, c.Addr(0), "FUNCTION", "FLUSH")

	load("Loaded "+keys+" of "+keys+" keys", file)
	same("after the import")
	contains(t, "functions", ask(t, c.Addr(0), "FUNCTION", "LIST"), "mylib")

	if i := 0; ask(t, c.Addr(i), "SET", "number:1", "mine") != "OK" {
		ask(t, c.Addr(1), "SET", "number:1", "mine")
	}
	load("the cluster has "+keys+" of the file's "+keys+" keys already", file)
	load("Loaded 0 of "+keys+" keys", file, "--keep")
	cli(t, c, append([]string{"-c"}, at(c, 0, "GET", "number:1")...), "mine")
	load("Loaded "+keys+" of "+keys, file, "--replace")
	same("after replacing all")
	backToRedis(t, c, want)
	snapshotsToRedis(t, c, want)
}

// snapshotsToRedis starts a redis-server on a copy of each group's own snapshot file.
func snapshotsToRedis(t *testing.T, c *Cluster, want []string) {
	t.Helper()
	var got []string
	for i := range c.Len() {
		must(t, c, i, "SAVE")
		dir := t.TempDir()
		if err := os.CopyFS(dir, os.DirFS(lastSnapshotDir(t, c, i))); err != nil {
			t.Fatal(err)
		}
		s := redis.StartAlone(t, "--dir", dir, "--dbfilename", "dump.rdb")
		awaitFile(t, s)
		got = append(got, fingerprints(t, s.Addr)...)
	}
	compareKeys(t, "from snapshots in redis-server", got, want)
}

// lastSnapshotDir returns the directory of node i's newest snapshot. Its name ends in the time.
func lastSnapshotDir(t *testing.T, c *Cluster, i int) string {
	t.Helper()
	dirs, err := filepath.Glob(filepath.Join(c.DataDir(i), "groups/group-*/snapshots/[0-9]*"))
	if len(dirs) == 0 {
		t.Fatalf("node %d has no snapshot: %v", i, err)
	}
	return slices.MaxFunc(dirs, func(a, b string) int {
		return strings.Compare(a[strings.LastIndex(a, "-"):], b[strings.LastIndex(b, "-"):])
	})
}

// backToRedis fetches the data of both nodes with redis-cli --rdb, and starts a redis-server on
// each file.
func backToRedis(t *testing.T, c *Cluster, want []string) {
	t.Helper()
	var got []string
	for i := range c.Len() {
		dir := t.TempDir()
		cli(t, c, at(c, i, "--rdb", filepath.Join(dir, "dump.rdb")), "Transfer finished with success")
		s := redis.StartAlone(t, "--dir", dir, "--dbfilename", "dump.rdb")
		awaitFile(t, s)
		got = append(got, fingerprints(t, s.Addr)...)
		contains(t, "redis-server's functions", ask(t, s.Addr, "FUNCTION", "LIST"), "mylib")
	}
	compareKeys(t, "in redis-server", got, want)
}

// compareKeys compares fingerprints, and shows some that differ.
func compareKeys(t *testing.T, when string, got, want []string) {
	t.Helper()
	count := map[string]int{}
	for _, k := range got {
		count[k]++
	}
	for _, k := range want {
		count[k]--
	}
	shown := 0
	for k, n := range count {
		if n != 0 && shown < 10 {
			t.Errorf("%s: %+d times %.400s", when, n, k)
			shown++
		}
	}
}

// fillAll fills a redis-server with all that a file can hold, and has it written.
func fillAll(t *testing.T, s *redis.Server) {
	t.Helper()
	manyTypes(t, s)
	conn, err := client.Open(t.Context(), Dial, s.Addr, clientTimeout)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	must := func(words ...string) {
		t.Helper()
		if r := conn.Do(words...); r.Err != nil {
			t.Fatal(r.Err)
		}
	}
	for i := range 9 { // more than is sent with one command
		must("APPEND", "large:string", randomText(i))
		must("HSET", "large:hash", "f"+strconv.Itoa(i), randomText(i), "small", "v")
	}
	must("PEXPIREAT", "large:hash", "4102444800123")
	for _, line := range []string{
		"XGROUP CREATE stream:1 readers 0",
		"XREADGROUP GROUP readers alice COUNT 1 STREAMS stream:1 >",
		"XGROUP CREATE empty g $ MKSTREAM", "SET dead v PX 1",
		"SELECT 3", "SET elsewhere v", "SET number:1 other",
	} {
		must(strings.Fields(line)...)
	}
	must("FUNCTION", "LOAD", library)
	must("SAVE")
}

// library is a library of functions.
const library = "#!lua name=mylib\nredis.register_function('f', function() return 1 end)"

// awaitFile waits until a redis-server has loaded its file.
func awaitFile(t *testing.T, s *redis.Server) {
	t.Helper()
	eventually(t, "redis-server loads the file", func() bool {
		return ask(t, s.Addr, "PING") == "PONG"
	})
}

// randomText is a MiB that does not compress.
func randomText(seed int) string {
	b := make([]byte, 1<<20)
	state := uint32(seed + 1)
	for i := range b {
		state = state*1664525 + 1013904223
		b[i] = byte(state >> 24)
	}
	return string(b)
}

// activeTime is a field of consumers that Redis 7.0 lacks.
var activeTime = regexp.MustCompile(` active-time -?\d+`)

// fingerprints are the databases, names, digests, times to expire, and groups of all keys of a
// node.
func fingerprints(t *testing.T, addr string) (all []string) {
	t.Helper()
	conn, err := client.Open(t.Context(), Dial, addr, clientTimeout)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for _, db := range []string{"0", "3"} {
		if r := conn.Do("SELECT", db); r.Err != nil {
			t.Fatal(r.Err)
		}
		for _, key := range conn.Do("KEYS", "*").Value.Array() {
			name := key.String()
			parts := []string{db, strconv.Quote(name),
				conn.Do("DEBUG", "DIGEST-VALUE", name).Value.String(),
				conn.Do("PEXPIRETIME", name).Value.String()}
			if conn.Do("TYPE", name).Value.String() == "stream" {
				full := conn.Do("XINFO", "STREAM", name, "FULL").Value.String()
				parts = append(parts, activeTime.ReplaceAllString(full, ""))
			}
			all = append(all, strings.Join(parts, " "))
		}
	}
	slices.Sort(all)
	return all
}
