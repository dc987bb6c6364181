package wal

import (
	"bytes"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/types"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
)

// Create lets the library's writer be compared with ours.
func (o oneFile) Create(_, _ string, _ uint64) (types.WritableFile, error) { return o.file, nil }

func encodeRecord(index, term uint64, data []byte) []byte {
	return append(append(appendRecordHead(nil, index, term, len(data)), data...), recordEnd...)
}

// unsyncedFile spares the library's writer its syncs.
type unsyncedFile struct{ *os.File }

func (unsyncedFile) Sync() error { return nil }

// Segments have the bytes that raft-wal's writer makes, and so those of earlier releases, whether
// they are filled or sealed early. Scanning one finds what its writer knows.
func TestSameBytesAsTheLibrary(t *testing.T) {
	for seed := range uint64(60) {
		rng := rand.New(rand.NewPCG(seed, 1))
		info := types.SegmentInfo{ID: seed, BaseIndex: 1 + rng.Uint64N(1<<20), Codec: recordCodec,
			SizeLimit: 500 + rng.Uint32N(3000)}
		file, ours := newRecorded(t, 0)
		file.zeros = nil
		_, theirs := newRecorded(t, 0)
		w := &tailWriter{info: info, file: file, salt: rng.Uint64()}
		library, err := filerOf(unsyncedFile{theirs.File}).Create(info)
		check(t, err)
		for more := true; more; more = !w.sealed() && rng.IntN(10) > 0 {
			entries, records := randomAppend(rng, w)
			check(t, w.append(entries))
			check(t, library.Append(records))
		}
		start, err := w.seal()
		check(t, err)
		wantStart, err := library.ForceSeal()
		check(t, err)
		got, err := os.ReadFile(ours.Name())
		check(t, err)
		want, err := os.ReadFile(theirs.Name())
		check(t, err)
		if !bytes.Equal(got, want) || start != wantStart {
			t.Fatalf("seed %d: %d bytes, index at %d; the library has %d, index at %d",
				seed, len(got), start, len(want), wantStart)
		}
		if found := scanSegment(want); !reflect.DeepEqual(found, w.written) {
			t.Fatalf("seed %d: found %v, written %v", seed, found, w.written)
		}
	}
}

// randomAppend returns some entries that continue a segment, and the same for the library.
func randomAppend(rng *rand.Rand, w *tailWriter) (entries []*raft.Log, records []types.LogEntry) {
	for i := range 1 + rng.Uint64N(4) {
		e := &raft.Log{Index: w.lastIndex() + 1 + i, Term: rng.Uint64(),
			Data: bytes.Repeat([]byte{'d'}, rng.IntN(200)), Extensions: []byte("ext")[:rng.IntN(3)]}
		if rng.IntN(20) == 0 {
			e.Data = bytes.Repeat([]byte{'l'}, 200<<10+rng.IntN(8))
		}
		entries = append(entries, e)
		records = append(records, types.LogEntry{Index: e.Index,
			Data: encodeRecord(e.Index, w.salt, raftstore.AppendEntry(nil, e))})
	}
	return entries, records
}

// A large entry is stored without a copy, and read with one, from the tail or a sealed segment.
func TestLargeEntryIsNotCopied(t *testing.T) {
	const size = 8 << 20
	dir := filepath.Join(t.TempDir(), "wal")
	check(t, Create(dir))
	l, err := Open(dir, Options{Size: 1 << 20, Log: slog.New(slog.DiscardHandler)})
	check(t, err)
	defer l.Close()
	e, got := &raft.Log{Index: 1, Term: 1, Data: bytes.Repeat([]byte("data"), size/4)}, new(raft.Log)
	takes := func(what string, copies uint64, f func() error) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		check(t, f())
		runtime.ReadMemStats(&after)
		if n := after.TotalAlloc - before.TotalAlloc; n > copies*size+size/2 {
			t.Errorf("%s allocates %d bytes for an entry of %d", what, n, size)
		}
	}
	takes("storing", 0, func() error { return l.StoreLog(e) })
	for i, from := range []string{"the tail", "a sealed segment"} {
		takes("reading "+from, 1, func() error { return l.GetLog(1, got) })
		if !bytes.Equal(got.Data, e.Data) {
			t.Errorf("%s has other data", from)
		}
		check(t, l.StoreLog(&raft.Log{Index: uint64(i) + 2, Term: 1}))
	}
}
