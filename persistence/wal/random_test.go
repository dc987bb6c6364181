package wal

import (
	"bytes"
	"errors"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
)

// Segments fill up, are cut at both ends and opened again, while somebody reads.
func TestSealingBesideReads(t *testing.T) {
	dir, r := filepath.Join(t.TempDir(), "log"), rand.New(rand.NewPCG(1, 2))
	check(t, Create(dir))
	first, next, model := uint64(1), uint64(1), map[uint64][]byte{}
	for round := range 8 {
		o := Options{Size: 8192, Log: slog.New(slog.DiscardHandler)}
		o.Tail = &Tail{Lazy: round%2 == 1}
		l, err := Open(dir, o)
		check(t, err)
		var stop atomic.Bool
		var cuts atomic.Int64
		var wg sync.WaitGroup
		wg.Go(func() {
			for !stop.Load() {
				before := cuts.Load()
				last, _ := l.LastIndex()
				err := l.GetLog(last, new(raft.Log))
				cut := before%2 == 1 || before != cuts.Load()
				if err != nil && last != 0 && !(cut && errors.Is(err, raft.ErrLogNotFound)) {
					t.Errorf("entry %d (cut: %v): %v", last, cut, err)
				}
			}
		})
		for range 100 {
			if k := r.IntN(12); k < 2 && next > first {
				cuts.Add(1)
				if at := first + r.Uint64N(next-first); k == 0 {
					check(t, l.DeleteRange(first, at))
					first = at + 1
				} else {
					check(t, l.DeleteRange(at, next-1))
					next = at
				}
				cuts.Add(1)
			} else {
				model[next] = bytes.Repeat([]byte{byte(r.Int())}, 1+r.IntN(1<<r.IntN(18)))
				check(t, raftstore.StoreUnsynced(l, []*raft.Log{{Index: next, Data: model[next]}}))
				check(t, l.(raftstore.DeferringLog).Sync())
				next++
			}
			for i := first; i < next; i++ {
				var e raft.Log
				if err := l.GetLog(i, &e); err != nil || !bytes.Equal(e.Data, model[i]) {
					t.Fatal(i, err)
				}
			}
		}
		stop.Store(true)
		wg.Wait()
		check(t, l.Close())
	}
}
