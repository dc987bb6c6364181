package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// standIn is a server that answers every request line that begins a command, as it is told to.
func standIn(t *testing.T, answer func(nc net.Conn, word string) bool) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			nc, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer nc.Close()
				for sc := bufio.NewScanner(nc); sc.Scan(); {
					if word := sc.Text(); word == "SET" || word == "GET" || word == "READONLY" {
						if !answer(nc, word) {
							return
						}
					}
				}
			}()
		}
	}()
	return l.Addr().String()
}

// gets are GETs to a stand-in.
func gets(addr, prelude string) traffic {
	return traffic{addr: addr, prelude: prelude, request: numbered(get()), keys: 10}
}

func ok(nc net.Conn, _ string) bool {
	_, err := nc.Write([]byte("+OK\r\n"))
	return err == nil
}

// TestWaitingCounts: a server that takes no request for a while has made all wait that were due
// meanwhile, though only one request of each connection was on its way. A load that sent the next
// request only after the answer to the one before would see a few long latencies among many short
// ones.
func TestWaitingCounts(t *testing.T) {
	const (
		rate    = 2000
		lasting = 500 * time.Millisecond
		stall   = 300 * time.Millisecond
	)
	// asked by the first request
	goesOn := sync.OnceValue(func() time.Time { return time.Now().Add(stall) })
	addr := standIn(t, func(nc net.Conn, word string) bool {
		time.Sleep(time.Until(goesOn()))
		return ok(nc, word)
	})
	l, err := openLoad(t.Context(), gets(addr, ""), rate, lasting)
	if err != nil {
		t.Fatal(err)
	}
	if len(l.all) != rate/2 || len(l.late) != rate/2 || l.refused != 0 {
		t.Errorf("%d answers to %d requests, %d refused", len(l.all), len(l.late), l.refused)
	}
	// More than half of the requests were due while the server stood still; those due in its first
	// third waited for 200 ms.
	if p := percentile(l.all, 0.85); p < stall/2 {
		t.Errorf("the 85th percentile is %v after a stall of %v", p, stall)
	}
	if last := l.all[len(l.all)-1]; last < stall*2/3 {
		t.Errorf("the longest latency is %v after a stall of %v", last, stall)
	}
}

func TestOpenLoadCountsRefusals(t *testing.T) {
	var n atomic.Int64
	addr := standIn(t, func(nc net.Conn, word string) bool {
		if word == "GET" && n.Add(1)%2 == 0 {
			_, err := nc.Write([]byte("-CLUSTERDOWN no\r\n"))
			return err == nil
		}
		return ok(nc, word)
	})
	l, err := openLoad(t.Context(), gets(addr, "READONLY"), 1000, 100*time.Millisecond)
	if err != nil || l.refused != 50 || len(l.all) != 50 || l.reason == nil ||
		l.reason.Error() != "CLUSTERDOWN no" {
		t.Errorf("%d refused, %d answered, reason %v, %v", l.refused, len(l.all), l.reason, err)
	}
}

func TestLoadsEnd(t *testing.T) {
	gone := standIn(t, func(net.Conn, string) bool { return false })
	refusing := standIn(t, func(nc net.Conn, _ string) bool {
		_, err := nc.Write([]byte("-ERR no\r\n"))
		return err == nil
	})
	interrupted, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	silent := standIn(t, func(net.Conn, string) bool {
		interrupt()
		return true
	})
	short := func() context.Context {
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		t.Cleanup(cancel)
		return ctx
	}
	for _, c := range []struct {
		name string
		ctx  context.Context
		t    traffic
		says string
	}{
		// of reading a reply or of sending a request
		{"the server goes", t.Context(), gets(gone, ""), "re"},
		{"all refused", t.Context(), gets(refusing, ""), "ERR no"},
		{"no session", t.Context(), gets(refusing, "READONLY"), "beginning a session"},
		{"interrupted", interrupted, gets(silent, ""), "canceled"},
	} {
		if _, err := openLoad(c.ctx, c.t, 1000, 100*time.Millisecond); err == nil ||
			!strings.Contains(err.Error(), c.says) {
			t.Errorf("open load, %s: %v", c.name, err)
		}
	}
	_, err := closedLoad(t.Context(), gets(refusing, ""), 500*time.Millisecond)
	if !errors.As(err, new(refusal)) {
		t.Errorf("closed load: %v", err)
	}
	if _, err := closedLoad(short(), gets(silent, ""), time.Minute); err == nil {
		t.Error("closed load was not interrupted")
	}
	if l, err := closedLoad(t.Context(), gets(standIn(t, ok), ""),
		50*time.Millisecond); err != nil || l.rate() <= 0 {
		t.Errorf("closed load: %v/s, %v", l.rate(), err)
	}
}

// Clients with a rate count from when a request was due too: the second one of a client whose first
// is held up has waited nearly as long.
func TestPacedClientsCountWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		asked := 0
		ask := func() error {
			switch asked++; asked {
			case 1:
				return pause(t.Context(), 250*time.Millisecond)
			case 4:
				return refusal("no")
			}
			return nil
		}
		l := load{1, 10, func(context.Context, int) (func() error, error) { return ask, nil }}
		seen, err := l.during(t.Context(), waiting(450*time.Millisecond))
		if got := fmt.Sprint(seen.all, seen.refused, seen.took, err); got !=
			"[0s 50ms 150ms 250ms] 1 450ms <nil>" {
			t.Errorf("latencies, refusals, time and error: %s", got)
		}
	})
}

func TestRequests(t *testing.T) {
	const value = "$32\r\nxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx\r\n"
	const plain = "*3\r\n$3\r\nSET\r\n$16\r\nkey:000000001230\r\n" + value
	if got := string(numbered(set(""))(nil, 1230)); got != plain {
		t.Errorf("SET is %q", got)
	}
	const second = "before *2\r\n$3\r\nGET\r\n$16\r\nkey:999999999999\r\n"
	if got := string(numbered(get())([]byte("before "), 999_999_999_999)); got != second {
		t.Errorf("GET is %q", got)
	}
	const confirmed = "*3\r\n$3\r\nSET\r\n$20\r\n{0a}key:000000000007\r\n" + value +
		"*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n"
	request := numbered(client.AppendCommand(set("{0a}"), "WAIT", "1", "0"))
	if got := string(request(nil, 7)); got != confirmed {
		t.Errorf("SET with WAIT is %q", got)
	}
	buf := request(nil, 0)
	if n := testing.AllocsPerRun(10, func() { buf = request(buf[:0], 7) }); n != 0 {
		t.Errorf("a request makes %v allocations", n)
	}
}

func TestSkip(t *testing.T) {
	w := &wire{rd: bufio.NewReader(strings.NewReader(
		"+OK\r\n:1\r\n$3\r\na\r\n\r\n$0\r\n\r\n$-1\r\n-MOVED 1 h:1\r\n$-1\r\n" +
			"*2\r\n*1\r\n:1\r\n$1\r\na\r\n*-1\r\n"))}
	for i, want := range []string{"", "", "", "", "", "MOVED 1 h:1", "", "",
		errNoElement.Error()} {
		err := w.skip()
		if (err == nil) != (want == "") || err != nil && err.Error() != want {
			t.Errorf("reply %d: %v, want %q", i, err, want)
		}
		if want != "" && !errors.As(err, new(refusal)) {
			t.Errorf("reply %d is no refusal", i)
		}
	}
	if err := w.skip(); !errors.Is(err, io.EOF) {
		t.Errorf("at the end: %v", err)
	}
	for _, text := range []string{"*2\r\n$1\r\na\r\n", "\r\n", "$x\r\n", "$5\r\nab\r\n",
		"hello\r\n"} {
		w := &wire{rd: bufio.NewReader(strings.NewReader(text))}
		if err := w.skip(); err == nil {
			t.Errorf("%q passes for a reply", text)
		}
	}
}
