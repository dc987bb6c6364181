package client

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"time"
)

// answering returns a connection to a node that answers the first request so, and hangs up.
func answering(t *testing.T, answer string) *Conn {
	t.Helper()
	near, far := net.Pipe()
	go func() {
		defer far.Close()
		_, _ = far.Read(make([]byte, 1024))
		_, _ = io.WriteString(far, answer)
	}()
	dial := func(context.Context, string) (net.Conn, error) { return near, nil }
	c, err := Open(t.Context(), dial, "node:1", time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func TestAppendCommand(t *testing.T) {
	got := AppendCommand[any]([]byte("before"), "SET", []byte("a\r\n\xff"), "", int64(-12))
	want := "before*4\r\n$3\r\nSET\r\n$4\r\na\r\n\xff\r\n$0\r\n\r\n$3\r\n-12\r\n"
	if string(got) != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// The answers that came before a connection broke keep their outcomes.
func TestPipelineThatBreaks(t *testing.T) {
	c := answering(t, "+OK\r\n-MOVED 1 other:1\r\n-INDETERMINATE\r\n")
	incr := []string{"INCR", "n"}
	replies := c.Pipeline(incr, incr, incr, incr, incr)
	for i, want := range []Outcome{Done, Failed, Unknown, Unknown, Unknown} {
		if r := replies[i]; r.Outcome != want || Broken(r) != (i >= 3) {
			t.Errorf("reply %d: %v, %v; want %v", i, r.Outcome, r.Err, want)
		}
	}
}

func TestAskNamesTheCommand(t *testing.T) {
	_, err := answering(t, "-ERR no\r\n").Ask("CLUSTER", "FORGET", "id")
	if want := "CLUSTER FORGET: ERR no"; err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
	_, err = answering(t, "").Ask("AUTH", "secret")
	if !errors.Is(err, io.EOF) || err.Error() != "AUTH: connection: EOF" {
		t.Errorf("a broken connection: %v", err)
	}
}
