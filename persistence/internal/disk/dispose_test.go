package disk

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

// sparseFile makes a file of some size without writing to it.
func sparseFile(t *testing.T, path string, size int64) {
	t.Helper()
	check(t, os.WriteFile(path, nil, FileMode))
	check(t, os.Truncate(path, size))
}

// sizeOf is a file's size, -1 if there is none.
func sizeOf(t *testing.T, path string) int64 {
	t.Helper()
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return -1
	}
	check(t, err)
	return info.Size()
}

// disposerWith returns a disposer whose disk has so many free bytes.
func disposerWith(free int64) *Disposer {
	d := NewDisposer(slog.New(slog.DiscardHandler))
	d.space = func(path string) (Space, error) {
		_, err := SpaceOf(path)
		return Space{Free: free}, err
	}
	return d
}

// Large files go piece by piece, one after the other, and what is not due yet stays whole.
func TestDisposerTakesItsTime(t *testing.T) {
	dir := t.TempDir()
	check(t, os.Mkdir(filepath.Join(dir, "first"), DirMode))
	first, second := filepath.Join(dir, "first", "dump"), filepath.Join(dir, "second")
	const size = 3*DisposeBytes + 1
	sparseFile(t, first, size)
	sparseFile(t, second, size)
	synctest.Test(t, func(t *testing.T) {
		d := disposerWith(disposeSpace)
		check(t, d.Dispose(filepath.Dir(first)))
		check(t, d.Dispose(second))
		time.Sleep(disposePause / 2)
		for _, want := range [][2]int64{{size - DisposeBytes, size}, {size - 2*DisposeBytes, size},
			{1, size}, {-1, size}, {-1, size - DisposeBytes}} {
			if got := [2]int64{sizeOf(t, first), sizeOf(t, second)}; got != want {
				t.Errorf("the files have %v bytes, want %v", got, want)
			}
			time.Sleep(disposePause)
		}
		check(t, d.Close())
		if n := sizeOf(t, second); n >= 0 {
			t.Errorf("after Close there is a file of %d bytes", n)
		}
	})
}

// Close does not wait for pauses, and after it nothing is put off.
func TestDisposerClose(t *testing.T) {
	paths := []string{filepath.Join(t.TempDir(), "a"), filepath.Join(t.TempDir(), "b"),
		filepath.Join(t.TempDir(), "c")}
	for _, path := range paths {
		sparseFile(t, path, 1000*DisposeBytes)
	}
	synctest.Test(t, func(t *testing.T) {
		d := disposerWith(disposeSpace)
		check(t, d.Dispose(paths[0]))
		check(t, d.Dispose(paths[1]))
		began := time.Now()
		check(t, d.Close())
		check(t, d.Close())
		check(t, d.Dispose(paths[2]))
		if took := time.Since(began); took > 0 {
			t.Errorf("it took %v", took)
		}
	})
	for _, path := range paths {
		if sizeOf(t, path) >= 0 {
			t.Errorf("%s is still there", path)
		}
	}
}

// On a disk with little free space nothing waits for its deletion.
func TestDisposerHurriesWithoutRoom(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		d := disposerWith(disposeSpace - 1)
		defer d.Close()
		for i := range 3 {
			path := filepath.Join(dir, strconv.Itoa(i))
			sparseFile(t, path, MaxSegmentBytes)
			check(t, d.Dispose(path))
		}
		synctest.Wait()
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			t.Errorf("%d files are left: %v", len(left), err)
		}
	})
}

// Segments that come faster than the pauses allow do not pile up.
func TestDisposerKeepsUp(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		d := disposerWith(disposeSpace)
		defer d.Close()
		const waiting = int(disposeLimit / disposePause)
		for i := range 3 * waiting {
			path := filepath.Join(dir, strconv.Itoa(i))
			sparseFile(t, path, 2*DisposeBytes+1)
			check(t, d.Dispose(path))
			time.Sleep(disposePause) // the next one is written
		}
		if left, err := os.ReadDir(dir); err != nil || len(left) > waiting {
			t.Errorf("%d files are left: %v", len(left), err)
		}
	})
}
