package persistence

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/persistence/internal/disk"
)

// Marks are a few numbers of a group that outlive the process: however it ends, the next process
// finds them as of the last Flush. A power failure may undo the changes since the last Sync.
type Marks struct {
	write func(from int, words []uint64) error
	sync  func() error
	kept  bool

	mu       sync.Mutex // guards what follows
	words    []uint64   // nil when the group is closed
	from, to int        // the numbers that were changed since Flush
}

// MarkWords is how many numbers there are.
const MarkWords = 500

// NewMarks is for a Storage. It returns Marks that begin as words, which are MarkWords numbers, and
// a function to call when their group is closed. Flush calls write, and Sync calls sync.
func NewMarks(
	words []uint64, kept bool, write func(from int, words []uint64) error, sync func() error,
) (m *Marks, closeMarks func()) {
	m = &Marks{words: words, kept: kept, write: write, sync: sync}
	return m, m.close
}

// Len returns how many numbers there are.
func (m *Marks) Len() int { return MarkWords }

// Load returns a number, 0 in a new group.
func (m *Marks) Load(i int) uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.words == nil {
		return 0
	}
	return m.words[i]
}

// Store changes a number, unless the group is closed.
func (m *Marks) Store(i int, n uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.words == nil || m.words[i] == n {
		return
	}
	m.words[i] = n
	if m.from == m.to {
		m.from, m.to = i, i+1
	}
	m.from, m.to = min(m.from, i), max(m.to, i+1)
}

// Flush writes the changed numbers without syncing them. That takes about a microsecond, unless the
// disk is stalled.
func (m *Marks) Flush() error {
	m.mu.Lock()
	from, changed := m.from, []uint64(nil)
	if m.words != nil {
		changed = slices.Clone(m.words[m.from:m.to])
	}
	m.from, m.to = 0, 0
	m.mu.Unlock()
	if len(changed) == 0 {
		return nil
	}
	return unlessClosed(m.write(from, changed))
}

// Sync makes all numbers durable.
func (m *Marks) Sync() error {
	if err := m.Flush(); err != nil {
		return err
	}
	return unlessClosed(m.sync())
}

func unlessClosed(err error) error {
	if errors.Is(err, fs.ErrClosed) || errors.Is(err, ErrClosed) {
		return nil
	}
	return err
}

// Kept reports whether the numbers are certainly the last ones that were flushed: the machine has
// not been restarted since numbers were last written.
func (m *Marks) Kept() bool { return m.kept }

// close forgets the numbers.
func (m *Marks) close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.words, m.from, m.to = nil, 0, 0
}

// The file "marks" of a group's directory is a page of numbers of eight bytes:
//
//	0   version
//	1   hash of the boot id under which the numbers were written
//	2   the numbers of Marks, from here on
//
// The file is written in place. It is not mapped into memory: if the disk stalls, a store to a
// mapped page blocks the thread where Go cannot preempt it, which stops the whole process.
const (
	marksName    = "marks"
	marksVersion = 1
	marksSize    = 4096
	marksHead    = 2
)

// bootFile holds the id of the current boot on Linux. On systems without it, a restart of the
// machine is not noticed.
const bootFile = "/proc/sys/kernel/random/boot_id"

// createMarks makes the file. All of it is written, so that no later write needs space on the disk.
func createMarks(dir string) error {
	page := make([]byte, marksSize)
	binary.NativeEndian.PutUint64(page, marksVersion)
	return disk.ReplaceFile(filepath.Join(dir, marksName), page, disk.FileMode)
}

// marksFile is the open file.
type marksFile struct {
	*os.File
	marks     *Marks
	spaceWait *disk.SpaceWait
	current   atomic.Bool // the file holds the current boot id
}

func openMarks(dir string, spaceWait *disk.SpaceWait) (*marksFile, error) {
	path := filepath.Join(dir, marksName)
	page, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	if len(page) != marksSize {
		return nil, disk.Damaged(path, fmt.Errorf("%d bytes", len(page)))
	}
	words := make([]uint64, marksHead+MarkWords)
	for i := range words {
		words[i] = binary.NativeEndian.Uint64(page[8*i:])
	}
	if words[0] != marksVersion {
		return nil, disk.Damaged(path, fmt.Errorf("version %d", words[0]))
	}
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return nil, err
	}
	f := &marksFile{File: file, spaceWait: spaceWait}
	kept := words[1] == thisBoot()
	f.current.Store(kept)
	f.marks = &Marks{words: words[marksHead:], kept: kept, write: f.write,
		sync: func() error { return disk.SyncFile(file) }}
	return f, nil
}

// write writes numbers of Marks. The boot id is recorded after the first write, not at opening: if
// the process dies before it has replaced the marks that a power failure left stale, Kept must be
// false for the next process too.
func (f *marksFile) write(from int, words []uint64) error {
	if err := f.put(marksHead+from, words); err != nil || f.current.Swap(true) {
		return err
	}
	return f.put(1, []uint64{thisBoot()})
}

func (f *marksFile) put(from int, words []uint64) error {
	b := make([]byte, 0, 64)
	for _, w := range words {
		b = binary.NativeEndian.AppendUint64(b, w)
	}
	return f.spaceWait.Await(func() error { // copy-on-write file systems need space even here
		_, err := f.WriteAt(b, int64(8*from))
		return err
	})
}

// Close ends the use of the numbers.
func (f *marksFile) Close() error {
	f.marks.close()
	return f.File.Close()
}

func thisBoot() uint64 {
	b, _ := os.ReadFile(bootFile)
	h := fnv.New64a()
	_, _ = h.Write(b)
	return h.Sum64()
}
