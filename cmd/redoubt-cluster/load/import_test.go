package load

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/target"
	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/resp/client"
)

// TestValuesInParts builds all values of a file from parts, in a real redis-server, and compares
// them. jepsen/proc does the like with a cluster, and values that are large.
func TestValuesInParts(t *testing.T) {
	dir := t.TempDir()
	from := redis.StartAlone(t, "--dir", dir, "--dbfilename", "dump.rdb")
	to := redis.StartCluster(t)
	source, dest := connect(t, from.Addr), connect(t, to.Addr)
	long := strings.Repeat("long", 50_000)
	for _, words := range [][]string{
		{"SET", "text", long}, {"SET", "number", "12345"},
		{"SET", "mortal", "v", "PXAT", "4102444800123"},
		{"RPUSH", "list", "a", long, "b", long, "17", long}, {"SADD", "set", "a", long, "9"},
		{"HSET", "hash", "f", long, "g", "1"},
		{"ZADD", "zset", "inf", "a", "-inf", "b", "0.1", long},
		{"XADD", "stream", "5-1", "f", "1", "g", long},
		{"XADD", "stream", "5-2", "f", "2", "g", "3"}, {"XADD", "stream", "7-2", "other", "2"},
		{"XADD", "stream", "8-0", "f", "4", "g", "4"}, {"XDEL", "stream", "5-2"},
		{"XGROUP", "CREATE", "stream", "all", "0"}, {"XGROUP", "CREATE", "stream", "idle", "$"},
		{"XREADGROUP", "GROUP", "all", "alice", "COUNT", "2", "STREAMS", "stream", ">"},
		{"XREADGROUP", "GROUP", "all", "bob", "STREAMS", "stream", ">"}, {"SAVE"},
	} {
		must(t, source, words...)
	}
	text := must(t, source, "DEBUG", "DIGEST").String()
	im := open(t, filepath.Join(dir, "dump.rdb"), to.Addr)
	// What is compressed may take little of the file, and have no payload all the same.
	for _, im.limits = range []target.Limits{{Value: target.DefaultLimits.Value}, {}} {
		if err := im.load(t.Context()); err != nil {
			t.Fatal(err)
		}
		if got := must(t, dest, "DEBUG", "DIGEST").String(); got != text {
			t.Errorf("digest %s, want %s", got, text)
		}
		im.keep = true // the second time all keys are there
	}
	if loaded, kept := im.counts.Loaded.Load(), im.counts.Kept.Load(); loaded != 8 || kept != 8 {
		t.Errorf("%d keys loaded, %d kept", loaded, kept)
	}
	for _, line := range []string{"XINFO STREAM stream FULL", "PEXPIRETIME mortal"} {
		words := strings.Fields(line)
		got, want := known(must(t, dest, words...)), known(must(t, source, words...))
		if got != want {
			t.Errorf("%s:\n%.3000s\nwant\n%.3000s", words, got, want)
		}
	}
}

// The server limits what a payload expands to, so that size decides whether RESTORE is used.
func TestCompressedValueIsSentInParts(t *testing.T) {
	dir := t.TempDir()
	source := connect(t, redis.StartAlone(t, "--dir", dir, "--dbfilename", "dump.rdb").Addr)
	must(t, source, strings.Fields("RPUSH list"+strings.Repeat(" 0", 1000))...)
	must(t, source, "XADD", "large", "1-1", "f", strings.Repeat("0", 50_000))
	must(t, source, "XADD", "small", "1-1", "f", strings.Repeat("0", 5000))
	must(t, source, "SET", "text", "v")
	must(t, source, "SAVE")
	to := redis.StartCluster(t)
	im := open(t, filepath.Join(dir, "dump.rdb"), to.Addr)
	im.limits = target.Limits{Value: 2000, Stream: 2000, ExpandedStream: 20_000}
	if err := im.load(t.Context()); err != nil {
		t.Fatal(err)
	}
	stats := must(t, connect(t, to.Addr), "INFO", "commandstats").String()
	for _, want := range []string{
		"_set:calls=1,", "restore:calls=1,", "rpush:calls=1,", "xadd:calls=1,",
	} {
		if !strings.Contains(stats, want) {
			t.Errorf("no %q in\n%s", want, stats)
		}
	}
}

// The parts of a large value are a key like others, which a cluster at its maxmemory may evict. The
// parts that follow must not pass for the value.
func TestPartsAreEvicted(t *testing.T) {
	const elements, elementBytes = 100, 100_000
	to := redis.StartCluster(t)
	dest := connect(t, to.Addr)
	must(t, dest, "CONFIG", "SET", "maxmemory", "7mb", "maxmemory-policy", "allkeys-random")
	im := open(t, writeFile(t, func(w *rdb.Writer) {
		w.Begin(rdb.List, []byte("list"), elements)
		for range elements {
			w.Element(rdb.Element{A: make([]byte, elementBytes)})
		}
	}), to.Addr)
	if err := im.load(t.Context()); err == nil {
		t.Error("a value was loaded for which there is no room")
	}
	if n := must(t, dest, "LLEN", "list").Integer(); n != 0 {
		t.Errorf("the list has %d of its %d elements", n, elements)
	}
}

// A large value whose time passes during the import is left out, and the import goes on.
func TestLargeValueExpiresOnItsWay(t *testing.T) {
	const expires = 1_000_000
	to := redis.StartCluster(t)
	im := open(t, writeFile(t, func(w *rdb.Writer) {
		w.Expire(expires)
		for _, key := range []string{"mortal", "lasting"} {
			w.Begin(rdb.String, []byte(key), 1)
			w.Element(rdb.Element{A: []byte("v")})
		}
	}), to.Addr)
	im.began = time.UnixMilli(expires - 1)
	if err := im.load(t.Context()); err != nil {
		t.Error(err)
	}
	loaded, expired := im.counts.Loaded.Load(), im.counts.Expired.Load()
	if loaded != 1 || expired != 1 {
		t.Errorf("%d keys loaded, %d expired", loaded, expired)
	}
}

// A key that lives by the cluster's clock is loaded, even if this machine's is ahead.
func TestOwnClockIsAhead(t *testing.T) {
	to := redis.StartCluster(t)
	im := open(t, writeFile(t, func(w *rdb.Writer) {
		for key, left := range map[string]time.Duration{"alive": time.Hour, "dead": -time.Hour} {
			w.Expire(time.Now().Add(left).UnixMilli())
			w.Begin(rdb.String, []byte(key), 1)
			w.Element(rdb.Element{A: []byte("v")})
		}
	}), to.Addr)
	im.began = im.began.Add(24 * time.Hour)
	if err := im.load(t.Context()); err != nil {
		t.Error(err)
	}
	if must(t, connect(t, to.Addr), "EXISTS", "alive").Integer() != 1 ||
		im.counts.Expired.Load() != 1 {
		t.Errorf("%d keys loaded, %d expired", im.counts.Loaded.Load(), im.counts.Expired.Load())
	}
}

// Each node has its own number of databases. Keys of one that a master lacks must not get into
// another one.
func TestMasterWithoutTheDatabase(t *testing.T) {
	to := redis.StartCluster(t) // it has database 0 only
	s := open(t, writeFile(t, func(*rdb.Writer) {}), to.Addr).target.NewSender()
	defer s.Close()
	set := target.NewRequest(1, []byte("k"), "SET", "k", "v")
	again, cause, _ := s.Round(t.Context(), []*target.Request{set}, target.Succeeded)
	if len(again) != 1 {
		t.Errorf("the request is not sent again: %v", cause)
	}
	if must(t, connect(t, to.Addr), "EXISTS", "k").Integer() != 0 {
		t.Error("the key is in database 0")
	}
}

// writeFile returns the path of a new RDB file with some keys.
func writeFile(t *testing.T, keys func(w *rdb.Writer)) string {
	t.Helper()
	return writeVersion(t, rdb.Version, keys)
}

func writeVersion(t *testing.T, version int, keys func(w *rdb.Writer)) string {
	t.Helper()
	var b bytes.Buffer
	w := rdb.NewWriter(&b)
	w.Header(version)
	keys(w)
	path := filepath.Join(t.TempDir(), "dump.rdb")
	if err := errors.Join(w.Footer(), os.WriteFile(path, b.Bytes(), 0o600)); err != nil {
		t.Fatal(err)
	}
	return path
}

// known leaves out when consumers were seen, which no command can set, and the form of the tree.
func known(v resp.Value) string {
	return regexp.MustCompile(`(seen-time|radix-tree-nodes) \d+`).ReplaceAllString(v.String(), "")
}

func open(t *testing.T, file, addr string) *importer {
	t.Helper()
	f, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	info, err := f.Stat()
	if err != nil {
		t.Fatal(err)
	}
	j := &job{access: access.Access{Addrs: []string{addr}}, progress: show.NewProgress()}
	if err := j.connect(t.Context()); err != nil {
		t.Fatal(err)
	}
	im := j.add(io.NewSectionReader(f, 0, info.Size()), file, nil)
	im.limits = target.Limits{} // all values are built from parts
	return im
}

func runImport(t *testing.T, args []string) error {
	return ImportCommand().Run(t.Context(), append([]string{"import"}, args...))
}

func connect(t *testing.T, addr string) *client.Conn {
	t.Helper()
	c, err := new(access.Access).Dial(t.Context(), addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func must(t *testing.T, c *client.Conn, words ...string) resp.Value {
	t.Helper()
	v, err := c.Ask(words...)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// Who gives no address, or one where nobody listens, is told of the flag.
func TestImportWithoutACluster(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := l.Addr().String()
	_ = l.Close()
	file := filepath.Join(t.TempDir(), "dump.rdb")
	if err := os.WriteFile(file, []byte("REDIS0011"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := runImport(t, []string{file, "--addr", addr}); err == nil ||
		!strings.Contains(err.Error(), "--addr HOST:PORT") {
		t.Errorf("the error is %v", err)
	}
}

// Keys of other slots are neither loaded nor in the way.
func TestImportOfSomeSlots(t *testing.T) {
	dir := t.TempDir()
	from := redis.StartAlone(t, "--dir", dir, "--dbfilename", "dump.rdb")
	to := redis.StartCluster(t)
	source, dest := connect(t, from.Addr), connect(t, to.Addr)
	must(t, source, "MSET", "a", "old", "b", "old", "c", "old", "d", "old") // 15495, 3300, 7365, 11298
	must(t, source, "SAVE")
	must(t, dest, "SET", "c", "new")
	err := runImport(t, []string{
		filepath.Join(dir, "dump.rdb"), "--addr", to.Addr, "--slots", "15495,0-5460",
	})
	if err != nil {
		t.Fatal(err)
	}
	for key, want := range map[string]string{"a": "old", "b": "old", "c": "new", "d": ""} {
		if got := must(t, dest, "GET", key).String(); got != want {
			t.Errorf("%s is %q, want %q", key, got, want)
		}
	}
}

// Entries that were deleted or trimmed are still pending after the import. And it removes the parts
// that a failed attempt has left.
func TestLargeStreamKeepsWhatIsPending(t *testing.T) {
	for _, removal := range []string{
		"XDEL s 1 3 5", "XTRIM s MAXLEN 2;XSETID s 5 ENTRIESADDED 2", "XTRIM s MAXLEN 0",
	} {
		dir, to := t.TempDir(), redis.StartCluster(t)
		source := connect(t, redis.StartAlone(t, "--dir", dir, "--dbfilename", "dump.rdb").Addr)
		dest := connect(t, to.Addr)
		for i := range 5 {
			must(t, source, "XADD", "s", fmt.Sprint(i+1), "f", "v")
		}
		const groups = "XGROUP CREATE s a 2;XREADGROUP GROUP a c STREAMS s >;" +
			"XGROUP CREATE s b 0;XREADGROUP GROUP b c STREAMS s >;"
		for line := range strings.SplitSeq(groups+removal+";SAVE", ";") {
			must(t, source, strings.Fields(line)...)
		}
		must(t, dest, "SET", string(target.PartsNames([]byte("s"))[1]), "left")
		if err := open(t, filepath.Join(dir, "dump.rdb"), to.Addr).load(t.Context()); err != nil {
			t.Fatal(err)
		}
		for _, words := range [][]string{{"XINFO", "STREAM", "s", "FULL"}, {"KEYS", "*"}} {
			got, want := known(must(t, dest, words...)), known(must(t, source, words...))
			if got != want {
				t.Errorf("after %s:\n%s\nwant\n%s", removal, got, want)
			}
		}
	}
}

// A backup has a file for each master, all with the same libraries. None is loaded before all are
// checked.
func TestImportOfSeveralFiles(t *testing.T) {
	to := redis.StartCluster(t)
	dest := connect(t, to.Addr)
	args := []string{"--addr", to.Addr}
	for _, key := range []string{"a", "b"} {
		args = append(args, writeFile(t, func(w *rdb.Writer) {
			w.Function([]byte("#!lua name=l\nredis.register_function('f', function() return 1 end)"))
			w.Begin(rdb.String, []byte(key), 1)
			w.Element(rdb.Element{A: []byte("v")})
		}))
	}
	must(t, dest, "SET", "b", "old")
	if err := runImport(t, args); err == nil || !strings.Contains(err.Error(), args[3]) {
		t.Errorf("the error does not name the second file: %v", err)
	}
	must(t, dest, "DEL", "b")
	if err := runImport(t, args); err != nil { // it fails if the first attempt has loaded anything
		t.Fatal(err)
	}
	if n := must(t, dest, "DBSIZE").Integer(); n != 2 {
		t.Errorf("%d keys were loaded", n)
	}
	must(t, dest, "FCALL", "f", "0")
}

// What follows a snapshot is loaded too, or else refused.
func TestImportOfAppendOnlyFiles(t *testing.T) {
	to := redis.StartCluster(t)
	dest := connect(t, to.Addr)
	for name, c := range map[string]struct{ base, tail, want string }{
		"commands follow":         {"0", "*2\r\n$7\r\nPERSIST\r\n$1\r\na\r\n", ""},
		"a time stamp follows":    {"0", "#TS:1\r\n", ""},
		"in appendonlydir":        {"1", "", "append-only"},
		"another file follows":    {"0", "REDIS0010\xff", "more bytes follow"},
		"from redis-cli --rdb -":  {"0", strings.Repeat("5e", 20), ""},
		"an RDB file and no more": {"0", "", ""},
	} {
		path := writeFile(t, func(w *rdb.Writer) {
			w.Aux("aof-base", []byte(c.base))
			w.Begin(rdb.String, []byte("a"), 1)
			w.Element(rdb.Element{A: []byte("v")})
		})
		head, err := os.ReadFile(path)
		if err := errors.Join(err, os.WriteFile(path, append(head, c.tail...), 0o600)); err != nil {
			t.Fatal(err)
		}
		err = runImport(t, []string{"--addr", to.Addr, path})
		loaded := must(t, dest, "DEL", "a").Integer() == 1
		if loaded != (c.want == "") || loaded != (err == nil) ||
			err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: loaded: %v, %v", name, loaded, err)
		}
	}
}

// A cluster at its maxmemory takes each key, and evicts others for it.
func TestImportReportsEvictedKeys(t *testing.T) {
	to := redis.StartCluster(t)
	dest := connect(t, to.Addr)
	args := []string{"--addr", to.Addr, "--keep", writeFile(t, func(w *rdb.Writer) {
		for i := range 1000 {
			if i == 0 {
				w.Expire(1) // this one is not missed
			}
			w.Begin(rdb.String, fmt.Append(nil, i), 1)
			w.Element(rdb.Element{A: make([]byte, 20_000)})
		}
	})}
	must(t, dest, "CONFIG", "SET", "maxmemory", "16mb", "maxmemory-policy", "allkeys-random")
	if err := runImport(t, args); err == nil || !strings.Contains(err.Error(), "are gone again") {
		t.Errorf("with %d of the keys: %v", must(t, dest, "DBSIZE").Integer(), err)
	}
	must(t, dest, "CONFIG", "SET", "maxmemory", "1gb")
	if err := runImport(t, args); err != nil {
		t.Errorf("with room for all: %v", err)
	}
}

// A hash whose fields expire is built from parts: with too little memory for it, then with enough.
func TestLargeHashWithTimes(t *testing.T) {
	addr := loneNode(t, program(t)).Addr(0)
	const fields, fieldBytes = 200, 100_000 // more than maxmemory and the parts in flight together
	expires := time.Now().Add(time.Hour).UnixMilli()
	file := writeVersion(t, rdb.VersionValkey, func(w *rdb.Writer) {
		w.Begin(rdb.TimedHash, []byte("hash"), fields)
		for i := range fields {
			w.Element(rdb.Element{A: fmt.Append(nil, i), B: make([]byte, fieldBytes), Expire: expires})
		}
	})
	dest := connect(t, addr)
	must(t, dest, "CONFIG", "SET", "maxmemory", "7mb", "maxmemory-policy", "allkeys-random")
	err := open(t, file, addr).load(t.Context())
	if n := must(t, dest, "HLEN", "hash").Integer(); n != 0 || err == nil {
		t.Fatalf("the hash has %d of its %d fields: %v", n, fields, err)
	}
	must(t, dest, "CONFIG", "SET", "maxmemory", "0")
	if err := open(t, file, addr).load(t.Context()); err != nil {
		t.Fatal(err)
	}
	for i := range fields {
		got := must(t, dest, "HPEXPIRETIME", "hash", "FIELDS", "1", strconv.Itoa(i)).Array()[0]
		if int64(got.Integer()) != expires {
			t.Fatalf("field %d expires at %v, want %d", i, got, expires)
		}
	}
}
