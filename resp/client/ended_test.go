package client

import (
	"context"
	"io"
	"net"
	"testing"
	"time"
)

// A node that answers once on each connection stands for one that is restarted in between.
func TestConnectionThatHasEndedIsNotUsed(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			_, _ = conn.Read(make([]byte, 1024))
			_, _ = io.WriteString(conn, "+PONG\r\n")
			_ = conn.Close()
		}
	}()
	c := NewCluster(func(ctx context.Context, addr string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	}, []string{l.Addr().String()}, time.Minute)
	defer c.Close()
	for range 2 {
		if r := c.Do(t.Context(), "PING"); r.Outcome != Done {
			t.Fatal(r.Err)
		}
		c.Pin().Next(time.Minute) // returns when the end has arrived
	}
}
