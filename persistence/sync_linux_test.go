package persistence

import (
	"io"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"github.com/hashicorp/raft"
)

// A disk that stands still holds the goroutine that writes to it, and nothing else: not the one
// processor that there is, nor the garbage collector, which has to stop whoever has one.
func TestStandingDiskHoldsNoProcessor(t *testing.T) {
	const patience = 3 * time.Second
	_, work := imageDisk(t, 64)
	d := openTestDir(t, work)
	g, err := d.OpenGroup("g", GroupOptions{})
	check(t, err)
	for i := uint64(1); i <= 3; i++ {
		check(t, g.Log.StoreLogs(entries(i, i, 1)))
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))

	needRoot(t, "fsfreeze")
	// Somebody else ends it: where the test fails this process may be unable to.
	wait := strconv.Itoa(int(2 * patience / time.Second))
	thaw := exec.Command("sh", "-c", "sleep "+wait+"; fsfreeze -u "+work)
	if out, err := exec.Command("fsfreeze", "-f", work).CombinedOutput(); err != nil {
		t.Skipf("the file system cannot be frozen here: %v: %s", err, out)
	}
	check(t, thaw.Start())
	stored := make(chan error, 1)
	began := time.Now()
	go func() { stored <- g.Log.StoreLogs(entries(4, 4, 1)) }()
	for range 20 {
		time.Sleep(10 * time.Millisecond)
		runtime.GC()
	}
	if took := time.Since(began); took > patience {
		t.Errorf("20 collections took %v", took)
	}
	select {
	case err := <-stored:
		t.Errorf("the disk did not stand still: %v", err)
	default:
	}
	check(t, thaw.Wait())
	check(t, <-stored)
	checkLog(t, g.Log, 1, 4)
	check(t, d.Close())
}

// Neither writing nor checking a snapshot leaves it in the page cache.
func TestSnapshotIsNotCached(t *testing.T) {
	const pieces = 32
	_, work := imageDisk(t, 128) // the directory for tests may be in memory
	read := func(r io.Reader) error {
		_, err := io.CopyN(io.Discard, r, pieces*pushBytes)
		return err
	}
	g, err := openTestDir(t, work).OpenGroup("g", GroupOptions{CheckSnapshot: read})
	check(t, err)
	sink, err := g.Snapshots.Create(1, 1, 1, raft.Configuration{}, 1, nil)
	check(t, err)
	for range pieces {
		_, err := sink.Write(make([]byte, pushBytes))
		check(t, err)
	}
	fd := int(sink.(*snapshotSink).dump.Fd())
	dump, err := syscall.Mmap(fd, 0, pieces*pushBytes, syscall.PROT_READ, syscall.MAP_SHARED)
	check(t, err)
	defer func() { check(t, syscall.Munmap(dump)) }()
	written := cachedBytes(t, dump)
	check(t, sink.Close())
	if checked := cachedBytes(t, dump); max(written, checked) > len(dump)/4 {
		t.Errorf("%d bytes are cached after writing, %d after checking", written, checked)
	}
}

func cachedBytes(t *testing.T, mapped []byte) (n int) {
	pages := make([]byte, len(mapped)/os.Getpagesize())
	if _, _, errno := syscall.Syscall(syscall.SYS_MINCORE, uintptr(unsafe.Pointer(&mapped[0])),
		uintptr(len(mapped)), uintptr(unsafe.Pointer(&pages[0]))); errno != 0 {
		t.Fatal(errno)
	}
	for _, p := range pages {
		n += int(p&1) * os.Getpagesize()
	}
	return n
}
