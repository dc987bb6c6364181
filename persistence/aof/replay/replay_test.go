package replay

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/persistence/aof"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/resp"
)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// describe returns a line for each key, whatever its encoding, and for each library.
func describe(t *testing.T, keys *keyspace.Keyspace, result *Result) (lines []string) {
	r, err := newReplay(t.Context(), &aof.Data{}, Options{})
	check(t, err)
	s := r.newState()
	s.top.Keys, s.top.Now = keys, 1<<42
	ask := func(words ...string) string {
		var w resp.Writer
		var args [][]byte
		for _, word := range words {
			args = append(args, []byte(word))
		}
		s.run(&s.top, args, &w)
		return strings.ReplaceAll(string(w.Bytes()), "\r\n", " ")
	}
	for _, db := range keys.DBs() {
		s.selected = db.Number()
		db.Each(func(name []byte, v keyspace.Value, expire int64) bool {
			key, all := string(name), []string{}
			switch stream, _ := v.(*keyspace.Stream); {
			case stream != nil:
				all = append(all, fmt.Sprint(stream.Last(), stream.Added()), ask("XRANGE", key, "-", "+"),
					ask("XINFO", "GROUPS", key))
				for _, group := range []string{"g", "g1", "g2"} {
					all = append(all, ask("XPENDING", key, group, "-", "+", "1000"))
				}
			case ask("GETRANGE", key, "0", "3") == "$4 HYLL ": // without its cached count
				all = append(all, ask("GETRANGE", key, "16", "-1"))
			default:
				v.Elements(0, v.Count(), func(e keyspace.Element) bool {
					if strings.HasPrefix(key, "distances") { // the last digit depends on the C library
						e.Score = float64(float32(e.Score))
					}
					all = append(all, fmt.Sprintf("%q%q,%v,%v", e.A, e.B, e.Score, e.Expire))
					return true
				})
			}
			if v.Kind() != keyspace.KindList {
				slices.Sort(all)
			}
			lines = append(lines, fmt.Sprint(db.Number(), " ", key, " ", expire, " ", all))
			return true
		})
	}
	for _, l := range result.Libraries {
		lines = append(lines, string(l.Code))
	}
	slices.Sort(lines)
	return lines
}

// load returns the lines of some data. Replayed in parts, they have to give the same.
func load(t *testing.T, d *aof.Data, o Options) ([]string, *Result, error) {
	t.Helper()
	keys, result, err := Load(t.Context(), d, o)
	if err != nil {
		return nil, nil, err
	}
	lines, path := describe(t, keys, result), filepath.Join(t.TempDir(), "dump.rdb")
	var size int64
	for _, file := range d.Files {
		info, err := os.Stat(file)
		check(t, err)
		size += info.Size()
	}
	o.partBytes = size/2 + 1
	inParts, err := WriteRDB(t.Context(), d, path, o)
	check(t, err)
	keys, _, err = Load(t.Context(), &aof.Data{Files: []string{path}, IsDump: true}, Options{})
	check(t, err)
	same(t, "in parts", describe(t, keys, inParts), lines)
	if inParts.LackingText() != result.LackingText() {
		t.Errorf("lacking in parts: %s; at once: %s", inParts.LackingText(), result.LackingText())
	}
	return lines, result, nil
}

func same(t *testing.T, what string, got, want []string) {
	t.Helper()
	only := func(a, b []string) []string {
		return slices.DeleteFunc(slices.Clone(a), func(s string) bool { return slices.Contains(b, s) })
	}
	if !slices.Equal(got, want) {
		t.Errorf("%s:\n%.900q\nwant\n%.900q", what, only(got, want), only(want, got))
	}
}

// drawWrites returns commands of testdata/writes.txt.
func drawWrites(t *testing.T, random *rand.Rand, n int) (all [][]string) {
	text, err := os.ReadFile("testdata/writes.txt")
	check(t, err)
	lines := slices.DeleteFunc(slices.Collect(bytes.Lines(text)),
		func(line []byte) bool { return line[0] == '#' })
	variable := regexp.MustCompile(`\$[a-z]`)
	for range n {
		line := variable.ReplaceAllFunc(lines[random.IntN(len(lines))], func(v []byte) []byte {
			kind := v[1]
			if kind == 'n' {
				return fmt.Append(nil, random.IntN(3))
			} else if kind == 'k' {
				kind = "slthzxp"[random.IntN(7)]
			}
			return fmt.Appendf(nil, "%c%d", kind, random.IntN(3))
		})
		args, _ := resp.SplitWords(nil, bytes.TrimSpace(line))
		var words []string
		for _, arg := range args {
			words = append(words, string(arg))
		}
		all = append(all, words)
	}
	return all
}

// A real server takes random writes, rewrites its append-only file in their midst, and then loads
// it. The replay has to give the keys that the server has then.
func TestLikeTheServer(t *testing.T) {
	for name, start := range map[string]func(testing.TB, ...string) *redis.Server{
		"7.0": redis.StartAlone, "Redis 8": redis.Redis8.Start, "Valkey 9": redis.Valkey9.Start,
	} {
		for seed, snapshot := range []string{"yes", "no"} {
			t.Run(name+", snapshot "+snapshot, func(t *testing.T) {
				dir := t.TempDir()
				server := start(t, "--dir", dir, "--appendonly", "yes", "--appendfsync", "no",
					"--aof-use-rdb-preamble", snapshot, "--aof-timestamp-enabled", "yes",
					"--enable-debug-command", "yes", "--dbfilename", "dump.rdb", "--bind", "127.0.0.1")
				do := dial(t, server.Addr)
				random := rand.New(rand.NewPCG(uint64(seed), 0))
				for i, words := range drawWrites(t, random, 3000) {
					if do(words...); i == 1500 {
						do("SET", "large", strings.Repeat(fmt.Sprint(random.Perm(20_000)), 15))
						do("BGREWRITEAOF")
					}
				}
				loadAndSave(t, do)
				server.Stop()
				compareFiles(t, dir)
			})
		}
	}
}

// loadBoth returns the lines of the append-only file in a server's dir, and of its RDB file.
func loadBoth(t *testing.T, dir string) (got, want []string, result *Result) {
	dump, manifest, err := aof.InDirectory(dir)
	check(t, err)
	data, err := aof.Open(manifest)
	check(t, err)
	got, result, err = load(t, data, Options{})
	check(t, err)
	keys, inDump, err := Load(t.Context(), &aof.Data{Files: []string{dump}, IsDump: true}, Options{})
	check(t, err)
	return got, describe(t, keys, inDump), result
}

func compareFiles(t *testing.T, dir string) {
	got, want, result := loadBoth(t, dir)
	if len(result.Notes)+len(result.Lacking) > 0 || len(want) < 30 {
		t.Errorf("%d keys; %q, %v", len(want), result.Notes, result.Lacking)
	}
	same(t, "the replay", got, want)
}

func dial(t *testing.T, addr string) func(words ...string) string {
	conn, err := new(access.Access).Dial(t.Context(), addr)
	check(t, err)
	t.Cleanup(conn.Close)
	return func(words ...string) string {
		v, _ := conn.Ask(words...) // an error is a reply like others
		return v.String()
	}
}

// commands encodes lines of words, which "|" parts.
func commands(text string) string {
	var w resp.Writer
	for line := range strings.SplitSeq(text, "|") {
		words, _ := resp.SplitWords(nil, []byte(line))
		w.Array(len(words))
		for _, word := range words {
			w.Bulk(word)
		}
	}
	return string(w.Bytes())
}

// snapshot returns an RDB file with the key a, which expired long ago, and the key b.
func snapshot() string {
	var file bytes.Buffer
	w := rdb.NewWriter(&file)
	w.Header(9)
	w.Expire(1000)
	for _, key := range []string{"a", "b"} {
		w.Begin(rdb.String, []byte(key), 1)
		w.Element(rdb.Element{A: []byte("1")})
	}
	_ = w.Footer() // a buffer takes all
	return file.String()
}

func write(t testing.TB, files ...string) *aof.Data {
	d, dir := &aof.Data{}, t.TempDir()
	for i, text := range files {
		d.Files = append(d.Files, filepath.Join(dir, fmt.Sprint("file", i)))
		check(t, os.WriteFile(d.Files[i], []byte(text), 0o600))
	}
	return d
}

func TestFiles(t *testing.T) {
	renamed, err := command.NewTable(command.Specs())
	check(t, errors.Join(err, renamed.Rename("set", "put"), renamed.Rename("del", "")))
	setA := commands("SET a 1") // 27 bytes
	const setB, shaOfSetB = `"redis.call('set', 'b', 2)"`, "2ad50ac20e8d1bd6d438dd401d2b30223a109c69"
	for _, c := range []struct {
		name  string
		files []string
		o     Options
		base  bool   // the first file is named like a snapshot
		keys  string // database, name and value of each
		says  string // in the notes, the lacking things, or the error
	}{
		{name: "a snapshot in front", files: []string{snapshot() + commands("DEL b|SET c 3")},
			keys: "0c3"},
		{name: "nothing expires before the end", keys: "0a2 0b1 0c1", files: []string{snapshot(),
			commands("INCR a|PERSIST a|SET c 1 PXAT 5|PEXPIREAT c 7|PERSIST c|SET d 1 PXAT 5|INCR d")}},
		{name: "renamed commands", files: []string{commands("PUT a 1|SET b 2|PUT c 3|DEL c")},
			o: Options{Names: renamed}, keys: "0a1 0b2"},
		{name: "nor does a field", keys: "0hf", files: []string{commands(
			"HSETEX h PXAT 5 FIELDS 2 f 1 g 1|HPERSIST h FIELDS 1 f|HSETEX i PXAT 5 FIELDS 1 f 1")}},
		{name: "each file begins in database 0", keys: "0a1 3b2",
			files: []string{commands("SELECT 3|SET b 2"), "", setA}},
		{name: "flushes", keys: "0c1", files: []string{snapshot(),
			commands("FLUSHALL|SET c 1|SELECT 1|SET d 1|SWAPDB 1 2|SELECT 2|FLUSHDB")}},
		{name: "slots that were given away", keys: "0c1", files: []string{
			commands("MSET a 1 b 1 c 1|TRIMSLOTS RANGES 1 0 4000|CLUSTER FLUSHSLOT 15495")}},
		{name: "scripts", keys: "0a1 0b2 1c3", says: "fail", files: []string{commands(
			`EVAL "redis.call('select', 1) redis.call('set', 'c', 3) error('x')" 0|SET a 1|` +
				"SCRIPT LOAD " + setB + "|EVALSHA " + shaOfSetB + " 0")}},
		{name: "SORT reads other keys", keys: "0w17 0x7", files: []string{commands(
			"SET w1 7|RPUSH l 1|SORT l GET w* STORE x|DEL l")}},
		{name: "a torn command", files: []string{setA + setA[:20]}, keys: "0a1",
			says: "file0: at byte 27: it ends inside a command. Its last 20 bytes"},
		{name: "no EXEC", files: []string{commands("MULTI|SET a 1|EXEC|MULTI|SET b 1")}, keys: "0a1",
			says: "at byte 56: it ends inside a transaction"},
		{name: "aof-load-truncated no", files: []string{setA + "*"}, o: Options{RefuseTruncated: true},
			says: "file0: at byte 27: it ends inside a command"},
		{name: "only the last file may be torn", files: []string{setA + "*", setA},
			says: "file0: at byte 27: it ends inside a command"},
		{name: "damage", files: []string{snapshot() + "x" + setA},
			says: `file0: at byte 37: damaged: no command begins with "x*3`},
		{name: "salvage", files: []string{setA + "x", commands("SET b 1")}, o: Options{Salvage: true},
			keys: "0a1", says: "at byte 27: damaged"},
		{name: "a snapshot that is cut short", files: []string{snapshot()[:25]}, says: "ends too early"},
		{name: "a wrong type", files: []string{commands("SET a 1|LPUSH a 1")}, keys: "0a1",
			says: "at byte 27: \"WRONGTYPE"},
		{name: "a base of no bytes", files: []string{"", setA}, says: "ends too early", base: true},
		{name: "a damaged EXEC", files: []string{commands("MULTI|SET a 1|EXEX|SET b 1")},
			says: `at byte 42: the command "EXEX" is unknown`},
		{name: "a damaged length", files: []string{strings.Replace(setA, "$1", "$91", 1) + setA},
			says: "at byte 0: damaged: a length reaches beyond the end"},
		{name: "LF at the end", files: []string{snapshot() + strings.ReplaceAll(setA, "\r", "")},
			says: "at byte 37: damaged: a line ends in LF"},
		{name: "slots that have not arrived", keys: "0a1 0c1", says: "slots 0-4000",
			files: []string{commands("CLUSTER SYNCSLOTS ESTABLISH NAME x SLOTSRANGE 15495 15495|" +
				"CLUSTER SYNCSLOTS ESTABLISH SOURCE s SLOTSRANGE 0 4000 NAME y|MSET a 1 b 1 c 1|" +
				"CLUSTER SYNCSLOTS FINISH STATE success NAME x")}},
		{name: "what Redoubt lacks", keys: "0b1",
			files: []string{commands("json.set j . 1|MSET a 1 b 1|JSON.SET j . 2|SET a 2 NOVEL")},
			says: `commands "JSON.SET": 2, commands "SET" that get "ERR syntax error": 1; ` +
				`keys that depend on these: 2, such as ["a" "j"]`},
	} {
		t.Run(c.name, func(t *testing.T) {
			data := write(t, c.files...)
			if c.base {
				check(t, os.Rename(data.Files[0], data.Files[0]+".base.rdb"))
				data.Files[0] += ".base.rdb"
			}
			lines, result, err := load(t, data, c.o)
			says := ""
			if err == nil {
				says = strings.Join(result.Notes, "\n") + result.LackingText()
			} else if says = err.Error(); !errors.As(err, new(*DamageError)) {
				t.Fatal(err)
			}
			keys := inShort(lines)
			if keys != c.keys || !strings.Contains(says, c.says) || c.says == "" && says != "" {
				t.Errorf("keys %q, want %q; it says %q, want %q", keys, c.keys, says, c.says)
			}
		})
	}
}

// inShort returns the database, the name and the first element of each key.
func inShort(lines []string) string {
	return regexp.MustCompile(`(\d) (\w+) 0 \["(\w+)"\S*]`).
		ReplaceAllString(strings.Join(lines, " "), "$1$2$3")
}

// lastKey is a sink that keeps the key of the last command.
type lastKey string

func (*lastKey) large(largeValue) error { return nil }

func (k *lastKey) step(s step) error {
	*k = lastKey(s.args[min(1, len(s.args)-1)])
	return nil
}

// A file that is cut at any byte loads. One that is damaged at any byte before its last command
// does not pass for such a file.
func TestCutOrDamagedAtEachByte(t *testing.T) {
	last := commands("SET z 1")
	head := "#TS:1\r\n" + commands("SET a 1|MULTI|SET b "+strings.Repeat("v", 100)+"|EXEC")
	r, err := newReplay(t.Context(), write(t, ""), Options{})
	check(t, err)
	defer r.close()
	hasLast := func(text string) (bool, error) {
		r.files = []*io.SectionReader{io.NewSectionReader(strings.NewReader(text), 0, int64(len(text)))}
		var key lastKey
		err := r.scan(&key)
		return key == "z", err
	}
	for at := range len(head + last) {
		if has, err := hasLast((head + last)[:at]); has || err != nil {
			t.Errorf("cut at byte %d: %v, %v", at, has, err)
		}
	}
	for at := range len(head) {
		for _, damage := range []string{"", "\x00", "\n", "\r", "9", "99", "x", "#", "*", "$"} {
			text := head[:at] + damage + head[at+1:] + last
			if has, err := hasLast(text); !has && err == nil {
				t.Errorf("%q passes for a file that is cut short", text)
			}
		}
	}
}

func TestKeyThatStandsTwice(t *testing.T) {
	_, _, err := Load(t.Context(), write(t, snapshot(), snapshot()), Options{})
	if !errors.Is(err, aof.ErrCorrupt) || !strings.Contains(err.Error(), `file1: at byte 21`) {
		t.Error(err)
	}
}

// The memory of an import does not grow with its file: no part has much more than its share.
func TestPartsAreSmall(t *testing.T) {
	const keys = 5000
	var text strings.Builder
	for i := range keys {
		lines := fmt.Sprintf("MSET t%d 1 hot 1|RENAME t%[1]d k%[1]d|DEL hot x%[1]d", i)
		text.WriteString(commands(lines))
	}
	r, err := newReplay(t.Context(), write(t, text.String()), Options{partBytes: 100_000})
	check(t, err)
	defer r.close()
	all, most := 0, 0
	check(t, r.eachPart(t.TempDir(), func(s *state) error {
		all, most = all+s.keys.Len(), max(most, s.keys.Len())
		return nil
	}))
	if all != keys || most > keys/10 {
		t.Errorf("%d keys, of which %d are in one part", all, most)
	}
}
