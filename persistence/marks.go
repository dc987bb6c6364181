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
)

// Marks are a few numbers of a group that outlive the process: whatever ends it, the next one finds
// them as they were at the last Flush. A loss of power may take back what was changed since Sync.
type Marks struct {
	write func(from int, words []uint64) error
	sync  func() error
	kept  bool

	mu       sync.Mutex // guards what follows
	words    []uint64   // nil when the group is closed
	from, to int        // the numbers that were changed since Flush
}

// markWords is how many numbers there are.
const markWords = 500

// Len returns how many numbers there are.
func (m *Marks) Len() int { return markWords }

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

// Flush gives what was changed to the operating system. It is one call of a microsecond, unless the
// disk stands still.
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
//	1   which boot of which machine the others are of
//	2   those of Marks
//
// It is written in place. It is not mapped into memory: a store to a page whose disk stands still
// stops the thread where Go cannot interrupt it, and with it the process.
const (
	marksName    = "marks"
	marksVersion = 1
	marksSize    = 4096
	marksHead    = 2
)

// bootFile names the present boot on Linux. Where there is none, a restart of the machine is not
// noticed.
const bootFile = "/proc/sys/kernel/random/boot_id"

// createMarks makes the file. All of it is written, so that no later write needs space on the disk.
func createMarks(dir string) error {
	page := make([]byte, marksSize)
	binary.NativeEndian.PutUint64(page, marksVersion)
	return replaceFile(filepath.Join(dir, marksName), page, dataFileMode)
}

// marksFile is the open file.
type marksFile struct {
	*os.File
	marks     *Marks
	spaceWait *spaceWait
	current   atomic.Bool // the file names this boot
}

func openMarks(dir string, spaceWait *spaceWait) (*marksFile, error) {
	path := filepath.Join(dir, marksName)
	page, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	if len(page) != marksSize {
		return nil, at(path, fmt.Errorf("%d bytes", len(page)))
	}
	words := make([]uint64, marksHead+markWords)
	for i := range words {
		words[i] = binary.NativeEndian.Uint64(page[8*i:])
	}
	if words[0] != marksVersion {
		return nil, at(path, fmt.Errorf("version %d", words[0]))
	}
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return nil, err
	}
	f := &marksFile{File: file, spaceWait: spaceWait}
	kept := words[1] == thisBoot()
	f.current.Store(kept)
	f.marks = &Marks{words: words[marksHead:], kept: kept, sync: file.Sync, write: f.write}
	return f, nil
}

// write writes numbers of Marks. The boot is noted after the first ones, and not at the opening: a
// process may end before it has made up for what a loss of power took back.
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
	return f.spaceWait.await(func() error { // some file systems write nothing in place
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
