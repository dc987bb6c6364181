package server

import (
	"io"
	"net"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// uncountedMemory is the heap without what maxmemory-clients knows of.
func (f *fixture) uncountedMemory() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc) - f.server.clientMemory.Load()
}

// Short messages for a client that does not read keep no buffers that other clients have grown.
func TestStalledClientKeepsNoBuffersOfOthers(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		near, far := net.Pipe()
		defer near.Close()
		f.listener.conns <- far
		_, _ = near.Write([]byte("SUBSCRIBE ch\r\n"))
		time.Sleep(time.Second) // virtual: the write stalls
		c := f.dial()
		c.want("+OK|", "SET k "+strings.Repeat("x", 50_000))
		before := f.uncountedMemory()
		for range 1000 {
			c.do("GET k")
			f.server.Deliver(false, []byte("ch"), []byte("hello"))
			synctest.Wait()
		}
		if held := f.uncountedMemory() - before; held > 2<<20 {
			t.Errorf("36 KB of messages hold %d bytes that are not counted", held)
		}
	})
}

// The buffer of a long reply is freed also if the client did not want the reply.
func TestDroppedReplyIsNotKept(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.dial().want("+OK|", "SET k "+strings.Repeat("x", 50_000))
		before := f.uncountedMemory()
		for range 10 {
			c := f.dial()
			c.send("CLIENT REPLY SKIP\r\nMGET" + strings.Repeat(" k", 100) + "\r\nx")
			c.take()
		}
		time.Sleep(10 * idleMemoryTime) // until idle clients have given up their buffers
		if held := f.uncountedMemory() - before; held > 2<<20 {
			t.Errorf("ten idle clients hold %d bytes that are not counted", held)
		}
	})
}

// A client reads most of a long reply, and stops.
func TestSentPartOfAReplyIsNotKept(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.dial().want("+OK|", "SET k "+strings.Repeat("x", 50_000))
		before := f.uncountedMemory()
		near, far := net.Pipe()
		defer near.Close()
		f.listener.conns <- far
		_, _ = near.Write([]byte("MGET" + strings.Repeat(" k", 400) + "\r\n"))
		time.Sleep(time.Second) // virtual: the write stalls
		if _, err := io.CopyN(io.Discard, near, 398*50_000); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if held := f.uncountedMemory() - before; held > 2<<20 {
			t.Errorf("100 KB of a reply hold %d bytes that are not counted", held)
		}
	})
}
