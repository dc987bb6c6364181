package rdb

import (
	"bytes"
	"runtime"
	"sync/atomic"
	"testing"
)

// While the buffer for a long string is moved, other goroutines run even on one processor: the node
// has to send its heartbeats.
func TestLongStringIsMovedInPieces(t *testing.T) {
	const megabytes = 16
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var turns atomic.Int64
	go func() {
		for ; t.Context().Err() == nil; turns.Add(1) {
			runtime.Gosched()
		}
	}()
	_, err := newSource(bytes.NewReader([]byte("x"))).appendBytes(make([]byte, megabytes<<20), 1)
	if err != nil || turns.Load() < megabytes {
		t.Errorf("another goroutine had %d turns: %v", turns.Load(), err)
	}
}
