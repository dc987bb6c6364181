package workload

import (
	"context"
	"io"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// The errors that a standalone port should not give are found inside other replies too, wherever
// the bytes are cut. A client that waits for an answer is seen.
func TestStandaloneReadsAlong(t *testing.T) {
	const replies = "+OK\r\n-ERR syntax error\r\n*2\r\n:-1\r\n-MOVED 1 a:1\r\n$5\r\nMOVED\r\n" +
		"-NOTRUN standalone-timeout\r\n-INDETERMINATE so\r\n-NOTRUN standalone-timeout\r\n"
	want := []string{"MOVED 1 a:1", "NOTRUN standalone-timeout", "INDETERMINATE so"}
	for cut := range len(replies) {
		synctest.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			dial := func(context.Context, string) (net.Conn, error) { return near, nil }
			s := NewStandalone(dial, nil, 0)
			defer s.Close()
			conn, _ := s.Dial(t.Context(), "port")
			go io.Copy(io.Discard, conn)
			go io.Copy(io.Discard, far)
			io.WriteString(conn, "PING\r\n")
			io.WriteString(far, replies[:cut])
			io.WriteString(far, replies[cut:])
			time.Sleep(time.Second)
			var got []string
			for _, trouble := range s.TakeTroubles() {
				got = append(got, trouble.Text)
			}
			if !slices.Equal(got, want) {
				t.Errorf("cut at %d: %q", cut, got)
			}
			if len(s.Waiting(time.Now())) != 1 || len(s.Waiting(time.Now().Add(-time.Minute))) != 0 {
				t.Error("the reader has not been waiting for a second")
			}
		})
	}
}
