package fsm

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
)

// Whatever copies a long value lets other goroutines run meanwhile, even on one processor: the node
// has to send its heartbeats.
func TestLongValuesAreCopiedInPieces(t *testing.T) {
	const megabytes = 16
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	value, short := make([]byte, megabytes<<20), []byte("k")
	for name, f := range map[string]func(){
		"entry":      func() { new(Encoder).addCommand(&Op{Args: [][]byte{short, value}}) },
		"queue":      func() { CloneArgs([][]byte{value}) },
		"string":     func() { keyspace.CopyString(value) },
		"append":     func() { keyspace.NewString(value).Append(short) },
		"list":       func() { keyspace.NewList().PushBack(value) },
		"hash":       func() { keyspace.NewHash().Set(short, value) },
		"set":        func() { keyspace.NewSet().Add(value) },
		"sorted set": func() { keyspace.NewZSet().Set(value, 1) },
	} {
		if turns := turnsDuring(f); turns < megabytes {
			t.Errorf("%s: another goroutine had %d turns", name, turns)
		}
	}
}

// turnsDuring returns how often another goroutine gets the processor while f runs.
func turnsDuring(f func()) (turns int) {
	var over atomic.Bool
	var other sync.WaitGroup
	other.Go(func() {
		for ; !over.Load(); turns++ {
			runtime.Gosched()
		}
	})
	f()
	over.Store(true)
	other.Wait()
	return turns
}
