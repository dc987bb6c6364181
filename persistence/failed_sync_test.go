package persistence

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
)

// thinDisk makes a disk that has less space than it says, as thinly provisioned volumes may, with a
// file system, and mounts it. fill takes the rest of the space: what the file system then writes to
// blocks that it has not used before is lost, and the next sync says so, once.
func thinDisk(t *testing.T, mib int) (image, dir string, fill func()) {
	t.Helper()
	needRoot(t, "mkfs.ext4", "fstrim")
	blank, below := filepath.Join(t.TempDir(), "blank"), smallDisk(t, mib+1)
	image, dir = filepath.Join(below, "image"), t.TempDir()
	check(t, os.WriteFile(blank, nil, 0o600))
	check(t, os.Truncate(blank, int64(mib)<<20))
	for _, command := range [][]string{
		{"mkfs.ext4", "-q", blank},
		{"cp", "--sparse=never", blank, image}, // what the file system has made has its space
		{"mount", "-o", "loop,noinit_itable", image, dir},
		{"fstrim", dir},
	} {
		if out, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
			t.Skipf("this machine makes no such disk: %v: %v: %s", command, err, out)
		}
		if command[0] == "mount" {
			t.Cleanup(func() { unmount(t, dir) })
		}
	}
	return image, dir, func() {
		f, err := os.Create(filepath.Join(below, "rest"))
		check(t, err)
		defer f.Close()
		for size := 1 << 20; size > 0; size /= 2 {
			for err = nil; err == nil; {
				_, err = f.Write(bytes.Repeat([]byte{1}, size))
			}
		}
	}
}

// A disk has failed to write entries, and said so when they were synced. The kernel keeps them in
// memory as if they were written, and the next sync finds nothing to do. The member that is started
// then must not take them for durable: Raft does not store an entry again that it finds.
func TestEntriesWhoseSyncFailed(t *testing.T) {
	image, work, fill := thinDisk(t, 64)
	d := openTestDir(t, work)
	g, err := d.OpenGroup("g", GroupOptions{SegmentBytes: 8 << 20})
	check(t, err)
	check(t, g.Log.StoreLogs(entries(1, 3, 1)))
	syncAll(t, work)
	fill()
	// It is long, since a loop device lies about a piece of which it has written a part.
	if err := g.Log.StoreLog(entry(4, 1, strings.Repeat("x", 4<<20))); err == nil {
		t.Fatal("the disk has taken the entry: this test shows nothing")
	}
	abandon(t, d)

	again := openTestDir(t, work)
	w := &powerWriter{told: ledger{first: 1, last: 3}}
	g, err = again.OpenGroup("g", GroupOptions{})
	// Linux 7.3 does not read what it has failed to write until the file system is mounted again.
	if !errors.Is(err, syscall.EIO) {
		check(t, err)
		w.told.first, w.told.last, err = raftstore.LogRange(g.Log)
		check(t, err)
	}
	copied, told := w.cutPower(t, image)
	if what := lostIn(t, copied, GroupOptions{}, told); what != "" {
		t.Error(what)
	}
}
