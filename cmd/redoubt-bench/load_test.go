package main

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// standIn is a server that answers every request line that begins a command, as it is told to.
func standIn(t *testing.T, answer func(nc net.Conn, word string) bool) string {
	t.Helper()
	l, err := net.Listen("tcp", local(0))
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
	l, err := openLoad(t.Context(), traffic{addr: addr, keys: 10, write: true}, rate, lasting)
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
	l, err := openLoad(t.Context(), traffic{addr: addr, keys: 10, prelude: []string{"READONLY"}},
		1000, 100*time.Millisecond)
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
		{"the server goes", t.Context(), traffic{addr: gone, keys: 1}, "re"},
		{"all refused", t.Context(), traffic{addr: refusing, keys: 1}, "ERR no"},
		{"no session", t.Context(), traffic{addr: refusing, keys: 1, prelude: []string{"READONLY"}},
			"beginning a session"},
		{"interrupted", interrupted, traffic{addr: silent, keys: 1}, "canceled"},
	} {
		if _, err := openLoad(c.ctx, c.t, 1000, 100*time.Millisecond); err == nil ||
			!strings.Contains(err.Error(), c.says) {
			t.Errorf("open load, %s: %v", c.name, err)
		}
	}
	_, _, err := closedLoad(t.Context(), []traffic{{addr: refusing, keys: 1}}, time.Second)
	if !errors.As(err, new(refusal)) {
		t.Errorf("closed load: %v", err)
	}
	if _, _, err := closedLoad(short(), []traffic{{addr: silent, keys: 1}}, time.Minute); err == nil {
		t.Error("closed load was not interrupted")
	}
	if _, rate, err := closedLoad(t.Context(), []traffic{{addr: standIn(t, ok), keys: 1}},
		50*time.Millisecond); err != nil || rate <= 0 {
		t.Errorf("closed load: %v/s, %v", rate, err)
	}
}

func TestRequests(t *testing.T) {
	const set = "*3\r\n$3\r\nSET\r\n$16\r\nkey:000000001230\r\n" +
		"$32\r\nxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx\r\n"
	if got := string(traffic{write: true}.requestFor(nil, 1230)); got != set {
		t.Errorf("SET is %q", got)
	}
	const get = "before *2\r\n$3\r\nGET\r\n$16\r\nkey:999999999999\r\n"
	if got := string(traffic{}.requestFor([]byte("before "), 999_999_999_999)); got != get {
		t.Errorf("GET is %q", got)
	}
	tagged := traffic{tag: "{0a}", write: true, waits: true}
	const confirmed = "*3\r\n$3\r\nSET\r\n$20\r\n{0a}key:000000000007" + setTail +
		"*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n"
	if got := string(tagged.requestFor(nil, 7)); got != confirmed || tagged.replies() != 2 {
		t.Errorf("SET with WAIT is %q", got)
	}
	if got := keyName(0); got != "key:000000000000" {
		t.Errorf("key %q", got)
	}
	if want := strings.Repeat("x", valueBytes); !strings.Contains(setTail, want) ||
		strings.Contains(setTail, want+"x") {
		t.Errorf("the value of SET is not %d bytes long", valueBytes)
	}
}

func TestSkip(t *testing.T) {
	w := &wire{rd: bufio.NewReader(strings.NewReader(
		"+OK\r\n:1\r\n$3\r\na\r\n\r\n$0\r\n\r\n$-1\r\n-MOVED 1 h:1\r\n$-1\r\n" +
			"*2\r\n*1\r\n:1\r\n$1\r\na\r\n"))}
	for i, want := range []string{"", "", "", "", "", "MOVED 1 h:1", "", ""} {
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

func TestEvent(t *testing.T) {
	began := time.Now()
	at := func(ms int) time.Time { return began.Add(time.Duration(ms) * time.Millisecond) }
	e := &event{old: "old", began: began, last: began, taken: make(chan struct{})}
	taken := func() bool {
		select {
		case <-e.taken:
			return true
		default:
			return false
		}
	}
	e.note("old", at(1), at(5))  // the old master still answers
	e.note("new", at(-1), at(7)) // sent before the event
	if taken() {
		t.Fatal("taken over before another node acknowledged a later write")
	}
	e.note("new", at(20), at(40))
	if !taken() || e.first != 40*time.Millisecond {
		t.Errorf("first acknowledgement after %v", e.first)
	}
	e.note("new", at(41), at(42))
	if e.first != 40*time.Millisecond || e.longest != 33*time.Millisecond {
		t.Errorf("first acknowledgement after %v, longest pause %v", e.first, e.longest)
	}
}

func TestLostWritesAreCounted(t *testing.T) {
	l := &load{}
	ack := func(numbers ...int) {
		for _, n := range numbers {
			l.acknowledged(3, n, "node", time.Now())
		}
	}
	check := func(lost, total int) {
		t.Helper()
		if l.lost != lost || l.total != total {
			t.Errorf("%d of %d lost, want %d of %d", l.lost, l.total, lost, total)
		}
	}
	l.found(3, 0) // nothing was written yet
	ack(1, 2, 4, 7)
	l.found(3, 7)
	check(0, 4)
	l.found(3, 9) // one that was written, but not acknowledged
	check(0, 4)
	l.found(3, 3) // 4 and 7 are gone; 3 was not acknowledged
	check(2, 4)
	l.found(3, 3) // they are counted once
	check(2, 4)
	ack(10, 11)
	l.found(3, 0)
	check(6, 6)
	l.found(4, 0) // another writer has lost nothing
	check(6, 6)
}
