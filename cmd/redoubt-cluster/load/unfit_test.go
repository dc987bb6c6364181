package load

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/zeebo/xxh3"

	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/persistence/rdb"
)

// handMade returns the path of a file without a checksum.
func handMade(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "dump.rdb")
	check(t, os.WriteFile(path, []byte(text+"\xff\x00\x00\x00\x00\x00\x00\x00\x00"), 0o600))
	return path
}

// streamOf is the key s with the entries 1-1 and 2-1. head is its length and its last id.
func streamOf(head string) string {
	return "\x13\x01s\x01\x10\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x01" +
		"((\x00\x00\x00\x0f\x00\x02\x01\x00\x01\x01\x01\x81f\x02\x00\x01" +
		"\x02\x01\x00\x01\x00\x01\x81v\x02\x04\x01\x02\x01\x01\x01\x00\x01\x81v\x02\x04\x01\xff" +
		head + "\x01\x01\x00\x00\x02\x00"
}

// What RESTORE refuses is found before the first key is written, and can be left out.
func TestImportFindsWhatRestoreRefuses(t *testing.T) {
	to := loneNode(t, program(t))
	const plain = "\x00\x01a\x01x"
	for _, head := range []string{"REDIS0015", "REDIS0017", "VALKEY081"} {
		check(t, runImport(t, []string{"--addr", to.Addr(0), handMade(t, head+plain)}))
		wipe(t, to)
	}
	wrongLength := handMade(t, "REDIS0010"+streamOf("\x03\x02\x01"))
	check(t, runImport(t, []string{"--addr", to.Addr(0), wrongLength}))
	if n := do(t, to, 0, "XLEN", "s").Integer(); n != 2 {
		t.Errorf("the stream has %d entries", n)
	}
	for value, want := range map[string]string{
		streamOf("\x02\x01\x01"):            "stream whose parts contradict each other",
		"\x02\x01s\x02\x011\xc0\x01":        "set with a member that stands twice",
		"\x04\x01s\x02\x01f\x01v\x01f\x01w": "hash with a member that stands twice",
		"\x03\x01s\x02\x01m\x011\x01m\x012": "zset with a member that stands twice",

		"\x16\x01s\x01\x01f\x01v\x01\x01\x01\x01\x01\x01\x01\x7f": "expires too late",
	} {
		wipe(t, to)
		args := []string{"--addr", to.Addr(0), handMade(t, "VALKEY080"+plain+value)}
		want += `: 1, such as "s" of database 0, at byte 17`
		if err := runImport(t, args); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("no %q in: %v", want, err)
		}
		check(t, runImport(t, append(args, "--skip-unsupported"))) // it fails if "a" is there
		if n := do(t, to, 0, "DBSIZE").Integer(); n != 1 {
			t.Errorf("%s: %d keys were loaded", want, n)
		}
	}
}

func TestImportListsTypesThatWeLack(t *testing.T) {
	dir := t.TempDir()
	source := connect(t, redis.Redis8.Start(t, "--dir", dir, "--dbfilename", "dump.rdb").Addr)
	for _, line := range []string{
		"ARSET a1 5 text 17 1.5 " + strings.Repeat("long", 20), "ARINSERT a2 x",
		"VADD v VALUES 2 1 0 e", "XADD s 1 f v", "XGROUP CREATE s g 0",
		"XREADGROUP GROUP g c STREAMS s >", "XNACK s g FAIL IDS 1 1-0", "SET k v", "SAVE",
	} {
		must(t, source, strings.Fields(line)...)
	}
	to := redis.StartCluster(t)
	args := []string{"--addr", to.Addr, filepath.Join(dir, "dump.rdb")}
	err := runImport(t, args)
	for _, want := range []string{"--skip-unsupported", "array: 2", "vector set: 1", "given back: 1"} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("no %q in: %v", want, err)
		}
	}
	check(t, runImport(t, append(args, "--skip-unsupported")))
	if keys := must(t, connect(t, to.Addr), "KEYS", "*").String(); keys != "[k]" {
		t.Errorf("the keys are %s", keys)
	}
}

func TestImportFindsKeysOfTwoFiles(t *testing.T) {
	to := redis.StartAlone(t)
	file := func(db int, value string) string {
		return writeFile(t, func(w *rdb.Writer) {
			w.SelectDB(db)
			w.Begin(rdb.String, []byte("k"), 1)
			w.Element(rdb.Element{A: []byte(value)})
		})
	}
	args := []string{"--addr", to.Addr, file(0, "first"), file(1, "other"), file(0, "last")}
	err, dest := runImport(t, args), connect(t, to.Addr)
	want := fmt.Sprintf(`"k" of database 0: %s, %s`, args[2], args[4])
	if !strings.HasSuffix(fmt.Sprint(err), want) || must(t, dest, "DBSIZE").Integer() != 0 {
		t.Errorf("the import ends with %v", err)
	}
	for flag, want := range map[string]string{"--keep": "first", "--replace": "last"} {
		check(t, runImport(t, append(args, flag)))
		if got := must(t, dest, "GETDEL", "k").String(); got != want {
			t.Errorf("%s: %s", flag, got)
		}
	}
}

func TestTwinsBeyondMemory(t *testing.T) {
	var all twins
	hash := func(n uint64) xxh3.Uint128 { return xxh3.Uint128{Hi: n, Lo: n * 7} }
	for n := range uint64(2*twinsAtOnce + 5) {
		all.add(hash(n))
	}
	all.add(hash(3))
	all.add(hash(twinsAtOnce + 1000))
	found := map[uint64]int{}
	check(t, all.find(func(h xxh3.Uint128) { found[h.Hi]++ }))
	if len(found) != 2 || found[3] != 1 || found[twinsAtOnce+1000] != 1 {
		t.Errorf("found %v", found)
	}
	if cap(all.recent) > 2*twinsAtOnce {
		t.Errorf("%d hashes were in memory", cap(all.recent))
	}
}
