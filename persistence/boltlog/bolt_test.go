package boltlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
)

// A client's value may look like a meta page, and lie where the second one would with larger pages.
func TestValueIsNoBoltMeta(t *testing.T) {
	const pageSize = 4096
	for name, firstWhole := range map[string]bool{"whole": true, "first damaged": false} {
		file := make([]byte, 2*maxBoltPage)
		if firstWhole {
			putBoltMeta(file, pageSize, 1)
		}
		putBoltMeta(file[pageSize:], pageSize, 2)
		putBoltMeta(file[maxBoltPage/2:], pageSize, 3)
		putBoltMeta(file[maxBoltPage:], maxBoltPage, 4)
		path := filepath.Join(t.TempDir(), "log.db")
		check(t, os.WriteFile(path, file, disk.FileMode))
		f, err := os.Open(path)
		check(t, err)
		if m, err := ReadMeta(f); err != nil || m.Tx != 2 {
			t.Errorf("%s: transaction %d, want 2 (%v)", name, m.Tx, err)
		}
		check(t, f.Close())
	}
}

func putBoltMeta(page []byte, pageSize uint32, tx uint64) {
	le, b, sum := binary.LittleEndian, page[HeaderBytes:], fnv.New64a()
	le.PutUint32(b, boltMagic)
	le.PutUint32(b[4:], boltVersion)
	le.PutUint32(b[8:], pageSize)
	le.PutUint64(b[48:], tx)
	_, _ = sum.Write(b[:boltSumAt])
	le.PutUint64(b[boltSumAt:], sum.Sum64())
}

// A file whose meta pages cannot be read may be whole. One that is too short for them is damaged.
func TestBoltMetaThatCannotBeRead(t *testing.T) {
	dir := t.TempDir() // a directory can be opened, but not read
	short := filepath.Join(dir, "log.db")
	check(t, os.WriteFile(short, []byte("x"), disk.FileMode))
	for path, damaged := range map[string]bool{dir: false, short: true} {
		_, err := openBolt(path, new(largeEntries))
		if _, is := errors.AsType[*disk.DamageError](err); err == nil || is != damaged {
			t.Errorf("refused with %v", err)
		}
	}
}

// A transaction that finds the disk full is repeated, unless it was its sync that failed. The
// errors have the forms in which bolt returns them.
func TestWhichBoltTransactionsAreRepeated(t *testing.T) {
	full := func(op string) error {
		return &os.PathError{Op: op, Path: "log.db", Err: syscall.ENOSPC}
	}
	for _, c := range []struct {
		err      error
		repeated bool
	}{
		{full("write"), true},
		{syscall.ENOSPC, false}, // of fdatasync
		{full("sync"), false},   // on systems without that call
		{fmt.Errorf("file resize error: %s", full("truncate")), true},
		{fmt.Errorf("file resize error: %s", syscall.EIO), false},
		{fmt.Errorf("file sync error: %s", full("sync")), false},
	} {
		synctest.Test(t, func(t *testing.T) {
			b := &Log{spaceWait: disk.NewSpaceWait("group", nil, slog.New(slog.DiscardHandler))}
			b.spaceWait.Armed.Store(true)
			attempts := 0
			err := b.write(func() error {
				if attempts++; attempts == 1 {
					return c.err
				}
				return nil
			})
			if (attempts > 1) != c.repeated || (err == nil) != c.repeated {
				t.Errorf("%v: %d attempts, then %v", c.err, attempts, err)
			}
		})
	}
}

// Reading an entry costs in proportion to its size, before and after a restart. Allocated bytes
// stand for the time, which depends on the machine.
func TestBoltReadsLargeEntriesCheaply(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log.db")
	check(t, Create(path))
	data := bytes.Repeat([]byte("abcd"), 1<<20)
	for _, reopened := range []bool{false, true} {
		log := slog.New(slog.DiscardHandler)
		l, err := Open(path, disk.NewSpaceWait("group", nil, log), log)
		check(t, err)
		if !reopened {
			check(t, l.StoreLogs([]*raft.Log{{Index: 1, Term: 1, Data: data}}))
		}
		var e raft.Log
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		check(t, l.GetLog(1, &e))
		runtime.ReadMemStats(&after)
		check(t, l.Close())
		if !bytes.Equal(e.Data, data) {
			t.Errorf("reopened %v: the entry has changed", reopened)
		}
		if took := int(after.TotalAlloc - before.TotalAlloc); took > 6*len(data) {
			t.Errorf("reopened %v: reading %d bytes allocated %d", reopened, len(data), took)
		}
	}
}
