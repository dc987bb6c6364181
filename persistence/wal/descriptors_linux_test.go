package wal

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/raft"
)

// descriptorsIn counts this process's open files in a directory, deleted ones included.
func descriptorsIn(t *testing.T, dir string) (n int) {
	t.Helper()
	dir, err := filepath.EvalSymlinks(dir)
	check(t, err)
	links, err := filepath.Glob("/proc/self/fd/*")
	check(t, err)
	for _, link := range links {
		if path, _ := os.Readlink(link); filepath.Dir(path) == dir {
			n++
		}
	}
	return n
}

// A log of many segments takes few descriptors, whether this process has written or found them.
func TestLongLogTakesFewDescriptors(t *testing.T) {
	const segments, readers = 5 * maxOpenSealed, 2 * maxOpenSealed
	data := strings.Repeat("x", smallSegmentBytes)
	dir, l := newSmallWAL(t)
	expect := func(when string, want int) {
		t.Helper()
		if n := descriptorsIn(t, dir); n != want {
			t.Errorf("%d descriptors after %s, want %d", n, when, want)
		}
	}
	for i := range uint64(segments) {
		check(t, l.StoreLog(entry(i+1, 1, data)))
	}
	check(t, l.StoreLog(entry(segments+1, 1, "")))
	expect("writing", 1)

	var reading sync.WaitGroup // each reader closes files under the others
	for r := range uint64(readers) {
		reading.Go(func() {
			for i := range uint64(500) {
				var e raft.Log
				index := (3*r+i)%segments + 1
				if err := l.GetLog(index, &e); err != nil || e.Index != index || string(e.Data) != data {
					t.Errorf("entry %d: index %d, %d bytes, %v", index, e.Index, len(e.Data), err)
					return
				}
			}
		})
	}
	reading.Wait()
	expect("reading", maxOpenSealed+1)
	check(t, l.Close())
	expect("closing", 0)

	l, err := openSmallWAL(t, dir)
	check(t, err)
	expect("opening", maxOpenSealed+1)
	check(t, l.DeleteRange(1, segments))
	expect("deleting", 1)
}
