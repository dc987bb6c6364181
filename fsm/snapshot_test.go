package fsm

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"weak"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/slotmap"
)

// filled returns a machine with something of everything.
func filled(t testing.TB) *rig {
	r := newRig(t)
	r.run("SET s 1", "SET raw hello", "APPEND raw x", "SET soon 1 PX 50", "SET empty x",
		"SETRANGE empty 0 y")
	for _, key := range []string{"l", "big{l}"} {
		r.run("RPUSH " + key + strings.Repeat(" element", 10*len(key)*len(key)))
	}
	for i := range 700 {
		n := string(rune('a'+i%26)) + string(rune('a'+i/26))
		r.run("SADD set "+n, "HSET hash "+n+" v", "SET k{many}"+n+" "+n,
			"ZADD zset "+strconv.Itoa(i%7)+" "+n)
	}
	r.run("SPOP set", "HDEL hash aa", "DEL k{many}aa", "SADD ints 1 2 3", "HSET h f v", "INCR s",
		"ZPOPMIN zset 30", "ZADD z 1 a 2.5 b inf c")
	r.apply(EncodeTick(r.header(), TickBody{SafeIndex: 3}))
	r.apply(EncodeGates(r.header(),
		[]GateChange{{From: 100, To: 200, Gate: GateNone, Epoch: 5},
			{From: 150, To: 150, Gate: GateOwned, Epoch: 6}}))
	return r
}

func TestLoadedMachineIsIdentical(t *testing.T) {
	r := filled(t)
	c := restored(t, r.m)
	identical(t, r.m, c)
	for slot := range uint16(slotmap.SlotCount) {
		g1, e1 := r.m.Gate(slot)
		if g2, e2 := c.Gate(slot); g1 != g2 || e1 != e2 {
			t.Fatalf("slot %d: gate %d,%d and %d,%d", slot, g1, e1, g2, e2)
		}
	}
	identical(t, New(Options{Table: r.table}), restored(t, New(Options{Table: r.table})))
}

func TestFrozenStaysAsItWas(t *testing.T) {
	r := filled(t)
	f := r.m.Freeze()
	defer f.Release()
	digest := f.Digest()
	r.run("APPEND raw more", "RPUSH l x", "LSET big{l} 0 y", "SADD set new", "HSET hash aa 1",
		"RENAME h g", "HSET g f w", "ZINCRBY zset 3 ba", "ZREM z a")
	r.run("FLUSHALL")
	if f.Digest() != digest {
		t.Error("what was frozen has changed")
	}
	if f.Index() != r.index-2 || f.Keys() == 0 {
		t.Error(f.Index(), f.Keys())
	}
}

// busyBuffer does something before each write.
type busyBuffer struct {
	bytes.Buffer
	meanwhile func()
}

func (b *busyBuffer) Write(p []byte) (int, error) {
	b.meanwhile()
	return b.Buffer.Write(p)
}

// A snapshot that releases its slots one by one is the same, whatever is written to them meanwhile.
func TestSnapshotReleasesOnlyWhatIsWritten(t *testing.T) {
	r := newRig(t)
	edit := func(element string) {
		for i := range 200 {
			r.do(r.in(uint32(i%3), "RPUSH l"+strconv.Itoa(i/3)+" "+element))
		}
	}
	edit(strings.Repeat("x", 8<<10))
	var want bytes.Buffer
	f := r.m.Freeze()
	if _, err := f.WriteTo(&want); err != nil {
		t.Fatal(err)
	}
	writes := 0
	got := busyBuffer{meanwhile: func() { writes++; edit("more") }}
	if err := f.WriteAndRelease(&got); err != nil || !bytes.Equal(got.Bytes(), want.Bytes()) {
		t.Errorf("the snapshot is another one; %v", err)
	}
	if writes < 10 {
		t.Errorf("it was written in %d parts: the test shows nothing", writes)
	}
}

func TestDamagedSnapshotsAreRefused(t *testing.T) {
	r := filled(t)
	b, _ := snapshot(t, r.m)
	if err := CheckSnapshot(bytes.NewReader(b)); err != nil {
		t.Fatal(err)
	}
	refused := func(what string, at int, bad []byte) {
		t.Helper()
		err := CheckSnapshot(bytes.NewReader(bad))
		if !errors.Is(err, ErrBadSnapshot) && !errors.Is(err, ErrVersion) {
			t.Errorf("%s at %d: %v", what, at, err)
		}
	}
	for n := 0; n < len(b); n += 1 + n/50 {
		refused("cut", n, b[:n])
	}
	refused("cut", len(b)-1, b[:len(b)-1])
	for n := 0; n < len(b); n += 1 + n/300 {
		bad := bytes.Clone(b)
		bad[n] ^= 0x10
		refused("flip", n, bad)
		copy(bad[len(bad)-8:], make([]byte, 8)) // Redis takes this for: no checksum
		if n < len(b)-8 {
			refused("flip without checksum", n, bad)
		}
	}
	_, err := Load(bytes.NewReader(b[:len(b)/2]), Options{Table: r.table})
	if !errors.Is(err, ErrBadSnapshot) {
		t.Error(err)
	}
}

// TestForeignSnapshotsAreRefused writes well-formed files that no machine has written.
func TestForeignSnapshotsAreRefused(t *testing.T) {
	writeKey := func(w *rdb.Writer) {
		w.Begin(rdb.String, []byte("a"), 1)
		w.Element(rdb.Element{A: []byte("1")})
	}
	for name, write := range map[string]func(w *rdb.Writer){
		"of redis": func(w *rdb.Writer) {
			w.SelectDB(0)
			w.ResizeDB(1, 0)
			writeKey(w)
		},
		"empty":     func(w *rdb.Writer) {},
		"newer":     func(w *rdb.Writer) { auxNumber(w, auxLevel, uint64(slotmap.NewestLevel)+1) },
		"repeated":  func(w *rdb.Writer) { auxNumber(w, auxIndex, 1); auxNumber(w, auxIndex, 1) },
		"bad field": func(w *rdb.Writer) { w.Aux(auxIndex, []byte("x")) },
		"keys early": func(w *rdb.Writer) {
			w.Aux(auxRun, []byte{0, 1, 2})
			writeKey(w)
		},
	} {
		var b bytes.Buffer
		w := rdb.NewWriter(&b)
		w.Header(rdb.Version)
		write(w)
		if err := w.Footer(); err != nil {
			t.Fatal(err)
		}
		if err := CheckSnapshot(&b); !errors.Is(err, ErrBadSnapshot) && !errors.Is(err, ErrVersion) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

type brokenPipe struct{ left int }

func (p *brokenPipe) Write(b []byte) (int, error) {
	if p.left -= len(b); p.left < 0 {
		return 0, os.ErrClosed
	}
	return len(b), nil
}

func TestWriteErrorsAreTold(t *testing.T) {
	f := filled(t).m.Freeze()
	defer f.Release()
	for _, n := range []int{0, 100, 5000} {
		if _, err := f.WriteTo(&brokenPipe{n}); !errors.Is(err, os.ErrClosed) {
			t.Errorf("after %d bytes: %v", n, err)
		}
	}
}

// TestRedisAcceptsSnapshots asks Redis' own checker, where there is one.
func TestRedisAcceptsSnapshots(t *testing.T) {
	b, _ := snapshot(t, filled(t).m)
	checkByRedis(t, b)
}

func checkByRedis(t *testing.T, b []byte) {
	t.Helper()
	tool, err := exec.LookPath("redis-check-rdb")
	if err != nil {
		tier.Missing(t, "redis-check-rdb")
	}
	file := filepath.Join(t.TempDir(), "dump.rdb")
	if err := os.WriteFile(file, b, 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command(tool, file).CombinedOutput()
	if err != nil || !strings.Contains(string(out), "RDB looks OK") {
		t.Errorf("%v\n%s", err, out)
	}
}

// Whatever commands make of a restored stream, its snapshot must be one that can be loaded.
func TestSnapshotOfAStreamThatHadMostEntries(t *testing.T) {
	r := newRig(t)
	r.apply(EncodeNewTerm(Header{Level: slotmap.NewestLevel, Now: r.now})) // for streams
	restore := func(added uint64) string {
		s := keyspace.NewStream()
		s.SetLast(keyspace.StreamID{}, added, keyspace.StreamID{})
		payload := rdb.Dump(rdb.Stream, s.Count(), func(put func(rdb.Element)) {
			s.Elements(0, s.Count(), func(e keyspace.Element) bool {
				put(rdb.Element(e))
				return true
			})
		})
		return r.do(opOf(r.table, append(argv("RESTORE s 0"), payload)))
	}
	const most = 3 << 62
	r.expect(restore(most+1), "-ERR Bad data format ")
	r.expect(restore(most), "+OK ")
	r.expect(r.run("XADD s 1-1 f v"), "$3 1-1 ")
	b, _ := snapshot(t, r.m)
	if err := CheckSnapshot(bytes.NewReader(b)); err != nil {
		t.Error(err)
	}
	identical(t, r.m, restored(t, r.m))
}

// Each member checks each of its snapshots, beside its keys.
func TestCheckOfALongStringTakesLittleMemory(t *testing.T) {
	r := newRig(t)
	r.run("SETRANGE k 16000000 x")
	file, _ := snapshot(t, r.m)
	var err error
	took := allocatedBy(func() { err = CheckSnapshot(bytes.NewReader(file)) })
	if err != nil || took > len(file)*5/2 {
		t.Errorf("the check of %d bytes has allocated %d: %v", len(file), took, err)
	}
}

// A snapshot does not keep the old values of the keys that it has written.
func TestSnapshotLetsGoOfWhatIsWritten(t *testing.T) {
	const keys = 100
	r := newRig(t)
	set := func(value string) {
		for i := range keys {
			r.do(r.in(uint32(i%2), "SET k"+strconv.Itoa(i)+" "+value))
		}
	}
	set(strings.Repeat("x", 16<<10))
	f := r.m.Freeze()
	var old []weak.Pointer[keyspace.String]
	for database := range uint32(2) {
		f.keys.Each(database, func(_ []byte, v keyspace.Value, _ int64) {
			old = append(old, weak.Make(v.(*keyspace.String)))
		})
	}
	set("new")
	out := busyBuffer{meanwhile: func() {
		runtime.GC()
		old = slices.DeleteFunc(old, func(p weak.Pointer[keyspace.String]) bool {
			return p.Value() == nil
		})
	}}
	if err := f.WriteAndRelease(&out); err != nil || len(old) > keys/10 {
		t.Errorf("at its last write it holds %d of %d old values; %v", len(old), keys, err)
	}
}
