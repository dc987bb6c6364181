package rdb_test

import (
	"bytes"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/persistence/rdb"
)

// rawModel makes a model's keys of whole values: of their payloads where there are some, and of
// their elements otherwise.
type rawModel struct {
	t         *testing.T
	file      []byte
	keys      map[string]modelKey
	functions []string
	payloads  int
	usages    []rdb.Usage
}

func (r *rawModel) Function(code []byte) error {
	r.functions = append(r.functions, string(code))
	return nil
}

func (r *rawModel) Value(v rdb.Value) error {
	m := newModel()
	var err error
	if v.Payload == nil {
		err = rdb.ReadElements(bytes.NewReader(r.file), v, m)
	} else {
		r.payloads++
		err = rdb.Restore(v.Payload, m)
	}
	if err != nil {
		r.t.Errorf("%q: %v", v.Name, err)
	}
	k := m.key.sorted()
	k.expire, k.db = v.ExpireMs, v.DB
	r.keys[string(v.Name)] = k
	r.usages = append(r.usages, v.Usage)
	return nil
}

func readRaw(t *testing.T, file []byte, limit int) *rawModel {
	t.Helper()
	r := &rawModel{t: t, file: file, keys: map[string]modelKey{}}
	if err := rdb.NewReader(bytes.NewReader(file)).ReadRaw(r, limit); err != nil {
		t.Fatal(err)
	}
	return r
}

// Whole values hold what their elements do, whichever way they are given.
func TestReadRaw(t *testing.T) {
	written := newModel()
	written.keys = sample()
	files := map[string][]byte{"our own": written.write(t)}
	for _, name := range []string{"redis-7.0.15-compression-no.rdb",
		"redis-7.0.15-compression-yes.rdb"} {
		b, err := os.ReadFile("testdata/" + name)
		if err != nil {
			t.Fatal(err)
		}
		files[name] = b
	}
	for name, file := range files {
		want, err := readModel(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, limit := range []int{0, 1000, 1 << 30} {
			got := readRaw(t, file, limit)
			compareKeys(t, got.keys, want.keys)
			all := got.payloads == len(want.keys)
			if none := got.payloads == 0; none != (limit == 0) || all != (limit == 1<<30) {
				t.Errorf("%s: %d payloads of at most %d bytes", name, got.payloads, limit)
			}
		}
	}
}

// What stands in a file besides keys is told or skipped: a library, how a key was used, the sizes
// of a slot, a module's own data with parts of all kinds.
func TestRawBesidesKeys(t *testing.T) {
	const (
		library = "\xf5\x04code"
		module  = "\xf7\x81\x01\x02\x03\x04\x05\x06\x07\x08\x02\x01" + "\x01\x05" + "\x02\x06" +
			"\x03abcd" + "\x04abcdefgh" + "\x05\x02xy" + "\x00"
		slot  = "\xf4\x05\x02\x01"
		idle  = "\xf8\x40\x80\x00\x01a\x01v"
		often = "\xf9\x07\x00\x01b\x01v"
		plain = "\x00\x01c\x01v"
	)
	const end = "\xff\x00\x00\x00\x00\x00\x00\x00\x00"
	file := []byte("REDIS0011" + library + module + slot + idle + often + plain + end)
	got := readRaw(t, file, 100)
	want := []rdb.Usage{{Idle: 128, Frequency: -1}, {Idle: -1, Frequency: 7},
		{Idle: -1, Frequency: -1}}
	if len(got.usages) != 3 || [3]rdb.Usage(got.usages) != [3]rdb.Usage(want) {
		t.Errorf("used %v, want %v", got.usages, want)
	}
	if len(got.functions) != 1 || got.functions[0] != "code" {
		t.Errorf("functions %q", got.functions)
	}
}

func TestRawDamage(t *testing.T) {
	file := smallFile(t)
	for n := range file {
		r := &rawModel{t: t, file: file, keys: map[string]modelKey{}}
		err := rdb.NewReader(bytes.NewReader(file[:n])).ReadRaw(r, 1<<20)
		if !errors.Is(err, rdb.ErrTruncated) {
			t.Fatalf("%d bytes: %v", n, err)
		}
	}
}

// Functions that are put into a file stand in it as if they had been written there, in whichever
// pieces the file comes.
func TestFunctionAdder(t *testing.T) {
	m := newModel()
	m.keys = sample()
	for _, file := range [][]byte{m.write(t), newModel().write(t)} {
		for _, piece := range []int{1, 7, 4096, len(file)} {
			var out bytes.Buffer
			a := rdb.NewFunctionAdder(&out, []string{"one", "two"})
			for rest := file; len(rest) > 0; rest = rest[min(piece, len(rest)):] {
				if _, err := a.Write(rest[:min(piece, len(rest))]); err != nil {
					t.Fatal(err)
				}
			}
			if err := a.Close(); err != nil {
				t.Fatal(err)
			}
			got := readRaw(t, out.Bytes(), 1<<30)
			if len(got.functions) != 2 || got.functions[1] != "two" {
				t.Errorf("pieces of %d bytes: functions %q", piece, got.functions)
			}
			want, err := readModel(file)
			if err != nil {
				t.Fatal(err)
			}
			compareKeys(t, got.keys, want.keys)
		}
	}
}

// A file of Redis 8.8 has hashes and streams in forms of its own. Their payloads are as RESTORE
// takes them all the same.
func TestRedis8(t *testing.T) {
	file, err := os.ReadFile("testdata/newer/redis-8.8.0.rdb")
	if err != nil {
		t.Fatal(err)
	}
	hash := func(elements ...string) modelKey { return modelKey{kind: rdb.Hash, elements: elements} }
	long := strings.Repeat("x", 70)
	want := map[string]modelKey{
		"packed": hash("a=1", "b=2@4102444800123", "c=3@4102444800125"),
		"large":  hash("a="+long, "b=2@4102444800123", "c=3@4102444800999"),
		"set":    {kind: rdb.Set, elements: []string{"a", "b"}},
		"string": {kind: rdb.String, elements: []string{"v"}},
	}
	for _, limit := range []int{0, 1 << 20} {
		got := readRaw(t, file, limit).keys
		stream := got["stream"]
		delete(got, "stream")
		compareKeys(t, got, want)
		// nodes, a node, head, group, pending entry, consumers, consumer, its entry
		if len(stream.elements) != 8 || stream.kind != rdb.Stream {
			t.Errorf("the stream has parts %q", stream.elements)
		}
	}
}
