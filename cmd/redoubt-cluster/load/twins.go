package load

import (
	"cmp"
	"encoding/binary"
	"os"
	"slices"

	"github.com/zeebo/xxh3"
)

const (
	twinsAtOnce = 1 << 19 // how many hashes are kept in memory
	twinBuckets = 1 << 10
	hashBytes   = 16
)

// twins finds the hashes that it was given more than once. They have 128 bits, so equal ones stand
// for equal names. Many go to a temporary file, in runs, and are compared a bucket at a time:
// a billion need 16 MB for that, and as much for the runs' tables.
type twins struct {
	recent []xxh3.Uint128
	file   *os.File
	runs   [][twinBuckets + 1]int64 // where in the file each bucket begins, and the last one ends
	err    error
}

func compareHashes(a, b xxh3.Uint128) int {
	if a.Hi == b.Hi {
		return cmp.Compare(a.Lo, b.Lo)
	}
	return cmp.Compare(a.Hi, b.Hi)
}

func (t *twins) add(h xxh3.Uint128) {
	if t.recent = append(t.recent, h); len(t.recent) == twinsAtOnce {
		t.spill()
	}
}

// spill moves the recent hashes to the file.
func (t *twins) spill() {
	hashes := t.recent
	t.recent = hashes[:0]
	if t.file == nil && t.err == nil {
		if t.file, t.err = os.CreateTemp("", "redoubt-names-"); t.err == nil {
			t.err = os.Remove(t.file.Name())
		}
	}
	if t.err != nil {
		return
	}
	var run [twinBuckets + 1]int64
	bucket := func(h xxh3.Uint128) uint64 { return h.Lo % twinBuckets }
	for _, h := range hashes {
		run[bucket(h)+1] += hashBytes
	}
	for i := range twinBuckets {
		run[i+1] += run[i]
	}
	out, next := make([]byte, len(hashes)*hashBytes), run
	for _, h := range hashes {
		at := out[next[bucket(h)]:]
		binary.LittleEndian.PutUint64(at, h.Hi)
		binary.LittleEndian.PutUint64(at[8:], h.Lo)
		next[bucket(h)] += hashBytes
	}
	if len(t.runs) > 0 {
		for i := range run {
			run[i] += t.runs[len(t.runs)-1][twinBuckets]
		}
	}
	t.runs = append(t.runs, run)
	_, t.err = t.file.Write(out)
}

// find calls found for each repetition of a hash, and then forgets all.
func (t *twins) find(found func(xxh3.Uint128)) error {
	defer t.reset()
	if t.runs == nil && t.err == nil {
		findRepeated(t.recent, found)
		return nil
	}
	t.spill()
	var in []byte
	for i := 0; i < twinBuckets && t.err == nil; i++ {
		t.recent = t.recent[:0]
		for j := 0; j < len(t.runs) && t.err == nil; j++ {
			from, size := t.runs[j][i], int(t.runs[j][i+1]-t.runs[j][i])
			in = slices.Grow(in[:0], size)[:size]
			_, t.err = t.file.ReadAt(in, from)
			for b := range slices.Chunk(in, hashBytes) {
				t.recent = append(t.recent,
					xxh3.Uint128{Hi: binary.LittleEndian.Uint64(b), Lo: binary.LittleEndian.Uint64(b[8:])})
			}
		}
		findRepeated(t.recent, found)
	}
	return t.err
}

func findRepeated(hashes []xxh3.Uint128, found func(xxh3.Uint128)) {
	slices.SortFunc(hashes, compareHashes)
	for i := 1; i < len(hashes); i++ {
		if hashes[i] == hashes[i-1] {
			found(hashes[i])
		}
	}
}

func (t *twins) reset() {
	if t.file != nil {
		_ = t.file.Close() // it has no name, and nothing more is read of it
	}
	*t = twins{recent: t.recent[:0]}
}
