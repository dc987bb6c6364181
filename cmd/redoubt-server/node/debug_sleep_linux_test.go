package node

import (
	"testing"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
)

// If the wrapper hid WriteSome, each batch of a tunnel would have to wake a goroutine.
func TestWritesWithoutWaitingUnlessAsleep(t *testing.T) {
	network := sleepingNetwork{bus.TCPNetwork{}, newDebugSleep()}
	listener, err := network.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	conn, err := network.Dial(t.Context(), listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	w := conn.(bus.QuickWriter)
	awake := w.WriteSome([]byte("abc"))
	network.s.over.Store(new(make(chan struct{})))
	if asleep := w.WriteSome([]byte("abc")); awake != 3 || asleep != 0 {
		t.Errorf("wrote %d bytes, and %d while asleep", awake, asleep)
	}
}
