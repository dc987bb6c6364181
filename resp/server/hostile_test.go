package server

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// These tests are about clients that mean harm, or behave as if they did. What compares with a real
// redis-server is in malformed_test.go, what needs a real process in jepsen/proc.

// stalled connects a client that does not read until it is told to.
func (f *fixture) stalled() net.Conn {
	near, far := net.Pipe()
	f.listener.conns <- far
	return near
}

// A client that stays above the soft limit is dropped when its time is over, although nothing more
// happens on its connection; one that reads in time is not.
func TestSoftLimitOfSilentClient(t *testing.T) {
	for _, reads := range []bool{false, true} {
		bubble(t, func(t *testing.T, f *fixture) {
			f.set("client-output-buffer-limit", "normal 0 1000 5")
			nc := f.stalled()
			for range 2 { // the first goes into the stalled write, the second waits behind it
				fmt.Fprintf(nc, "ECHO %s\r\n", strings.Repeat("x", 2000))
				time.Sleep(maxStallMilli * 2 * time.Millisecond)
			}
			time.Sleep(4 * time.Second)
			if n := f.server.clientCount(); n != 1 {
				t.Fatalf("%d clients before the time is over", n)
			}
			if reads {
				c := &client{t: t, nc: nc}
				go c.collect()
				if got := c.take(); strings.Count(got, "x") != 4000 {
					t.Errorf("%d bytes", len(got))
				}
			}
			time.Sleep(time.Hour)
			synctest.Wait()
			want := int64(1)
			if reads {
				want = 0
			}
			if n := f.server.stats.OutputClosed.Load(); n != want ||
				f.server.clientCount() != int(1-want) {
				t.Errorf("reads %t: %d clients dropped, %d left", reads, n, f.server.clientCount())
			}
		})
	}
}

// A client that is above the soft limit again and again, but never for long, stays.
func TestSoftLimitBeginsAnew(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.set("client-output-buffer-limit", "normal 0 1000 5")
		nc := f.stalled()
		reply := strings.Repeat("x", 2000)
		for range 10 {
			fmt.Fprintf(nc, "ECHO %s\r\n", reply)
			time.Sleep(4 * time.Second)
			if _, err := io.ReadFull(nc, make([]byte, len(reply)+len("$2000\r\n\r\n"))); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
	})
}

// What a client that is dropped had not read is given up at once, it gets no time to read it.
func TestDroppedClientLosesItsReplies(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.set("client-output-buffer-limit", "normal 100000 0 0")
		nc := f.stalled()
		begin := time.Now()
		for {
			if _, err := fmt.Fprintf(nc, "ECHO %s\r\n", strings.Repeat("x", 10_000)); err != nil {
				break
			}
		}
		synctest.Wait()
		if f.server.clientCount() != 0 || time.Since(begin) > maxStallMilli*time.Millisecond {
			t.Errorf("%d clients left after %v", f.server.clientCount(), time.Since(begin))
		}
	})
}

// Who has not authenticated is dropped as soon as he leaves more than a few replies unread,
// whatever the limits are; who has may let them wait.
func TestStrangerWhoDoesNotRead(t *testing.T) {
	const sent = 1 << 20
	for _, greeting := range []string{"AUTH wrong\r\n", "AUTH secret\r\n"} {
		bubble(t, func(t *testing.T, f *fixture) {
			nc := f.stalled()
			_, err := io.WriteString(nc, greeting)
			for n := 0; n < sent && err == nil; n += 1000 {
				_, err = io.WriteString(nc, strings.Repeat("nonsense\r\n", 100))
			}
			if dropped := err != nil; dropped != (greeting == "AUTH wrong\r\n") {
				t.Errorf("after %q: dropped: %t", greeting, dropped)
			}
			_ = nc.Close()
		}, "--requirepass", "secret")
	}
}

// What strangers do, as often as they like, does not fill the disk with lines in the log.
func TestStrangersInTheLog(t *testing.T) {
	for _, nuisance := range []string{"POST / HTTP/1.1\r\n", strings.Repeat("nonsense\r\n", 1000)} {
		bubble(t, func(t *testing.T, f *fixture) {
			var log bytes.Buffer
			f.server.log = slog.New(slog.NewTextHandler(&log, nil))
			for range 130 { // one each second
				nc := f.stalled()
				_, _ = io.WriteString(nc, nuisance)
				time.Sleep(time.Second)
				_ = nc.Close()
			}
			if lines := strings.Count(log.String(), "\n"); lines != 3 {
				t.Errorf("%.10q: %d lines, want one a minute", nuisance, lines)
			}
		}, "--requirepass", "secret")
	}
}

// A hard limit holds for a single reply too, and for all of a pipeline that becomes one request:
// memory does not follow what the client asks for.
func TestHardLimitInsideARequest(t *testing.T) {
	const asked = 500
	value := strings.Repeat("v", 60_000)
	for name, talk := range map[string]string{
		"one reply":           "LRANGE l 0 -1\r\n",
		"reads behind writes": "SET other 1\r\n" + strings.Repeat("GET k\r\n", asked),
		"a transaction": "MULTI\r\nSET {k}other 1\r\n" + strings.Repeat("GET k\r\n", asked) +
			"EXEC\r\n",
		"a reading one": "MULTI\r\n" + strings.Repeat("GET k\r\n", asked) + "EXEC\r\n",
	} {
		bubble(t, func(t *testing.T, f *fixture) {
			c := f.dial()
			c.send("SET k " + value + "\r\nRPUSH l " + value + "\r\n")
			for range 30 {
				c.send("RPUSH l " + value + "\r\n")
			}
			c.take()
			f.set("client-output-buffer-limit", "normal 1mb 0 0")
			before := allocated()
			greedy := f.dial()
			greedy.send(talk)
			if got := greedy.take(); !strings.HasSuffix(got, "<closed>") || len(got) > 2<<20 {
				t.Errorf("%s: the client got %d bytes, the end is %q", name, len(got),
					got[max(0, len(got)-20):])
			}
			if grown := allocated() - before; grown > 10<<20 {
				t.Errorf("%s: %d MB were allocated", name, grown>>20)
			}
			c.want("+PONG|", "PING")
			if n := f.server.stats.OutputClosed.Load(); n != 1 {
				t.Errorf("%s: %d clients dropped", name, n)
			}
		})
	}
}

// allocated is all memory allocated so far, freed or not.
func allocated() uint64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.TotalAlloc
}

// Headers that announce much allocate nothing: memory follows what was really sent.
func TestPromisesOfGigabytes(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		const clients, kept = 200, 64 << 10
		var all []*client
		before := allocated()
		for i := range clients {
			c := f.dial()
			all = append(all, c)
			switch i % 4 {
			case 0:
				c.send("*2147483647\r\n$536870912\r\nabc")
			case 1:
				c.send("*2\r\n$4\r\nECHO\r\n$536870912\r\nabc")
			case 2:
				c.send("*2147483647\r\n$1\r\na\r\n$536870912\r\n")
			default:
				c.send("*2147483647\r\n")
			}
		}
		synctest.Wait()
		if grown := allocated() - before; grown > clients*kept {
			t.Errorf("%d clients that promised gigabytes made the server allocate %d bytes",
				clients, grown)
		}
		for _, c := range all {
			_ = c.nc.Close()
		}
		f.dial().want("+PONG|", "PING")
	})
}

// A request that arrives in small pieces costs no more than a few times its bytes: the buffer
// doubles.
func TestLargeRequestInSmallPieces(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		const size = 2 << 20
		before := allocated()
		c := f.dial()
		c.send(fmt.Sprintf("*2\r\n$6\r\nSTRLEN\r\n$%d\r\n", size))
		piece := strings.Repeat("x", 4<<10)
		for range size / len(piece) {
			c.send(piece)
		}
		c.send("\r\n")
		if got := c.take(); got != ":0|" {
			t.Errorf("got %q", got)
		}
		if grown := allocated() - before; grown > 6*size {
			t.Errorf("%d bytes allocated for a request of %d", grown, size)
		}
	})
}

// A new timeout counts for clients that are idle already, from when they became idle; taking it
// away does too.
func TestTimeoutOfIdleClientsChanges(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		idle, busy := f.dial(), f.dial()
		idle.want("+PONG|", "PING")
		time.Sleep(time.Minute)
		busy.want("+PONG|", "PING")
		f.set("timeout", "10")
		if got := idle.take(); got != "<closed>" {
			t.Errorf("idle for a minute: %q", got)
		}
		time.Sleep(9 * time.Second)
		f.set("timeout", "3600")
		time.Sleep(59 * time.Minute)
		busy.want("+PONG|", "PING")
		f.set("timeout", "0")
		time.Sleep(100 * time.Hour)
		busy.want("+PONG|", "PING")
		f.set("timeout", "10")
		time.Sleep(9 * time.Second)
		if got := busy.take(); got != "" {
			t.Errorf("idle for nine seconds: %q", got)
		}
		time.Sleep(2 * time.Second)
		if got := busy.take(); got != "<closed>" {
			t.Errorf("idle for eleven seconds: %q", got)
		}
	})
}

// Neither waiting for the server nor taking replies slowly is idleness.
func TestTimeoutSparesTheBusy(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.set("timeout", "10")
		waiting, slow := f.dial(), f.stalled()
		f.dial().want("+OK|", "CLIENT PAUSE 60000 WRITE")
		waiting.send("SET k v\r\n")
		fmt.Fprintf(slow, "*2\r\n$4\r\nECHO\r\n$%d\r\n%s\r\n", 20*maxPieceBytes,
			strings.Repeat("x", 20*maxPieceBytes))
		for range 19 {
			time.Sleep(9 * time.Second)
			if _, err := io.ReadFull(slow, make([]byte, maxPieceBytes)); err != nil {
				t.Fatal(err)
			}
		}
		// answered after a minute, idle from then on
		if got := waiting.take(); got != "+OK|<closed>" {
			t.Errorf("the waiting one: %q", got)
		}
		time.Sleep(11 * time.Second)
		synctest.Wait()
		if n := f.server.clientCount(); n != 0 {
			t.Errorf("%d clients left", n)
		}
	})
}

// Who has just been answered is not idle, however long the answer took, when a new timeout makes
// all look at the clock.
func TestTimeoutChangesAfterALongWait(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		f.dial().want("+OK|", "CLIENT PAUSE 60000 WRITE")
		c.send("SET k v\r\n")
		time.Sleep(61 * time.Second)
		f.set("timeout", "10")
		if got := c.take(); got != "+OK|" {
			t.Errorf("got %q", got)
		}
		time.Sleep(10 * time.Second)
		if got := c.take(); got != "<closed>" {
			t.Errorf("ten seconds later: %q", got)
		}
	})
}

// A client that sends one byte a second is served, and holds up nobody; with a timeout it is not
// idle.
func TestOneByteASecond(t *testing.T) {
	for _, timeout := range []string{"0", "2"} {
		bubble(t, func(t *testing.T, f *fixture) {
			slow := f.dial()
			for _, b := range []byte("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nhello\r\nGET k\r\n") {
				slow.send(string(b))
				time.Sleep(time.Second)
				f.dial().want("+PONG|+OK|<closed>", "PING", "QUIT")
			}
			if got := slow.take(); got != "+OK|$5|hello|" {
				t.Errorf("got %q", got)
			}
			if n := len(oldestFirst(f.server.allClients())[0].in.buf); n > minReadBufferBytes {
				t.Errorf("its buffer has %d bytes", n)
			}
		}, "--timeout", timeout)
	}
}

// All clients together hold no more than maxmemory-clients: the one that holds most is closed,
// whether by replies it does not read, by a request without an end, or by a queue; who asked for
// CLIENT NO-EVICT is spared.
func TestMemoryOfAllClients(t *testing.T) {
	const limit, kept = 4 << 20, 50
	piece := strings.Repeat("x", 50_000)
	grow := map[string]struct{ begin, more string }{
		"replies": {"", "ECHO " + piece + "\r\n"},
		"request": {"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$50000000\r\n", piece},
		"queue":   {"MULTI\r\n", "SET k " + piece + "\r\n"},
	}
	for name, g := range grow {
		bubble(t, func(t *testing.T, f *fixture) {
			f.set("maxmemory-clients", fmt.Sprint(limit))
			modest, spared, greedy := f.dial(), f.stalled(), f.stalled()
			_, _ = io.WriteString(spared, "CLIENT NO-EVICT ON\r\n")
			for range kept { // it holds most
				_, _ = io.WriteString(spared, "ECHO "+piece+"\r\n")
			}
			_, _ = io.WriteString(greedy, g.begin)
			if name == "queue" {
				c := &client{t: t, nc: greedy}
				go c.collect()
			}
			sent := 0
			for ; sent < 2*limit; sent += len(piece) {
				if _, err := io.WriteString(greedy, g.more); err != nil {
					break
				}
			}
			if sent > limit || f.server.stats.Evicted.Load() != 1 {
				t.Errorf("%s: %d bytes were taken, %d clients closed", name, sent,
					f.server.stats.Evicted.Load())
			}
			modest.want("+PONG|", "PING")
			reader := &client{t: t, nc: spared}
			go reader.collect()
			if got := reader.take(); strings.Count(got, "x") != kept*len(piece) {
				t.Errorf("%s: the spared one got %d bytes", name, len(got))
			}
			_, _ = modest.do("QUIT"), reader.do("QUIT")
			synctest.Wait()
			if held := f.server.clientMemory.Load(); held != 0 {
				t.Errorf("%s: without a client %d bytes are held", name, held)
			}
		})
	}
}

// A client that is evicted while it waits for a key gets its last replies, however slowly it reads.
// But not if all clients hold far too much then: one after another could take all memory so.
func TestEvictedClientReadsSlowly(t *testing.T) {
	const size, values = 50_000, 20
	for limit, all := range map[int]bool{size * values * 3 / 4: true, size * values / 4: false} {
		waiters(t, func(f *fixture, _, _ *client) {
			nc := f.stalled()
			defer nc.Close()
			for range values {
				_, _ = fmt.Fprintf(nc, "ECHO %s\r\n", strings.Repeat("v", size))
			}
			_, _ = io.WriteString(nc, "BLPOP q 0\r\n")
			synctest.Wait()
			f.set("maxmemory-clients", fmt.Sprint(limit))
			f.server.evict()
			got := 0
			for buf := make([]byte, maxPieceBytes); ; time.Sleep(700 * time.Millisecond) {
				n, err := nc.Read(buf)
				if got += n; err != nil {
					break
				}
			}
			if got >= size*values != all || f.server.stats.Evicted.Load() != 1 {
				t.Errorf("with a limit of %d it got %d bytes", limit, got)
			}
		})
	}
}

// The replies of a client that reads slowly all get through before the connection is closed after
// QUIT, those to its writes too.
func TestSlowClientQuits(t *testing.T) {
	const size, values = 50_000, 20
	for _, pause := range []time.Duration{100 * time.Millisecond, 20 * time.Second} {
		bubble(t, func(t *testing.T, f *fixture) {
			nc := f.stalled()
			defer nc.Close()
			for range values {
				_, _ = fmt.Fprintf(nc, "ECHO %s\r\n", strings.Repeat("v", size))
			}
			_, _ = io.WriteString(nc, "SET k v\r\nQUIT\r\n")
			var got strings.Builder
			for buf := make([]byte, size); ; time.Sleep(pause) {
				n, err := nc.Read(buf)
				got.Write(buf[:n])
				if err != nil {
					break
				}
			}
			if !strings.HasSuffix(got.String(), "v\r\n+OK\r\n+OK\r\n") {
				t.Errorf("only %d bytes when the client reads every %v", got.Len(), pause)
			}
		})
	}
}

// What a client makes the server remember counts as held by it, and is given back.
func TestEverythingRememberedIsHeld(t *testing.T) {
	long := strings.Repeat("x", 5000)
	many := strings.Repeat("PING\r\n", 49) + "PING"
	for remembered, forgotten := range map[string]string{
		"WATCH " + long + " " + long:              "UNWATCH",
		"SELECT 1\r\nWATCH " + long:               "MULTI\r\nEXEC",
		"MULTI\r\n" + many:                        "DISCARD",
		"CLIENT TRACKING ON BCAST PREFIX " + long: "CLIENT TRACKING OFF",
		"CLIENT SETNAME " + long:                  "CLIENT SETNAME y",
		"HELLO 2 SETNAME " + long:                 "RESET",
		"CLIENT SETINFO LIB-NAME " + long:         "CLIENT SETINFO LIB-NAME y",
		"SUBSCRIBE " + long:                       "UNSUBSCRIBE",
	} {
		bubble(t, func(t *testing.T, f *fixture) {
			c := f.dial()
			c.do("ECHO " + long + long) // the read buffer is large enough then
			before := f.server.clientMemory.Load()
			c.do(remembered)
			if more := f.server.clientMemory.Load() - before; more < 5000 {
				t.Errorf("%.40q: %d bytes more are held", remembered, more)
			}
			c.do(forgotten)
			if more := f.server.clientMemory.Load() - before; more > 100 || more < 0 {
				t.Errorf("%.40q, then %q: %d bytes more are held", remembered, forgotten, more)
			}
		})
	}
}

// Logs keep no more than the beginning of what a client names, be it a key or itself.
func TestLogsKeepLittle(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		c.want("+OK|", "ACL SETUSER low on nopass +@all ~a")
		long, low := strings.Repeat("x", 50_000), f.dial()
		low.do("AUTH low x", "CLIENT SETNAME "+long)
		for i := range 3 {
			low.do(fmt.Sprintf("GET %d%s", i, long))
		}
		f.set("slowlog-log-slower-than", "0")
		low.do("PING")
		if got := len(c.do("ACL LOG") + c.do("SLOWLOG GET")); got < 3*maxNotedBytes ||
			got > 20*maxNotedBytes {
			t.Errorf("the logs have %d bytes", got)
		}
	})
}

// A command that names very many channels takes many times its own memory: it is refused.
func TestTooManyNames(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		names := strings.Repeat("$1\r\nx\r\n", maxNames)
		c.send(fmt.Sprintf("*%d\r\n$9\r\nSUBSCRIBE\r\n%s$1\r\ny\r\n", maxNames+2, names))
		if got := c.take(); got != "-"+errTooManyNames+"|" {
			t.Errorf("got %.100q", got)
		}
		c.want("*3|$9|subscribe|$1|x|:1|", "SUBSCRIBE x")
	})
}

// Whether thousands of prefixes overlap is found out at once.
func TestManyPrefixes(t *testing.T) {
	given := make([]string, 200_000)
	for i := range given {
		given[i] = fmt.Sprintf("%d:", i)
	}
	began := time.Now()
	if text := overlap(given[:100_000], given[100_000:]); text != "" ||
		time.Since(began) > 10*time.Second {
		t.Errorf("%q after %v", text, time.Since(began))
	}
}

// A request of many short arguments takes much more than its bytes, and counts for that.
func TestShortArgumentsAreHeld(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		const arguments = 200_000
		c := f.dial()
		c.send("*1000000\r\n" + strings.Repeat("$0\r\n\r\n", arguments))
		c.take()
		if held := f.server.clientMemory.Load(); held < 40*arguments {
			t.Errorf("%d bytes are held for %d arguments", held, arguments)
		}
		_ = c.nc.Close()
		synctest.Wait()
		if held := f.server.clientMemory.Load(); held != 0 {
			t.Errorf("without a client %d bytes are held", held)
		}
	})
}

// What requests have needed is given back once their client is idle. A pool of connections, each of
// which has sent a large value or a long pipeline, would hold more than clients may hold together.
func TestIdleClientsHoldLittle(t *testing.T) {
	long := strings.Repeat("v", 2<<20)
	for _, request := range []string{
		fmt.Sprintf("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n%s\r\n", len(long), long),
		strings.Repeat("SET k v\r\n", 2000) + strings.Repeat("GET k\r\n", 2000),
	} {
		bubble(t, func(t *testing.T, f *fixture) {
			const clients = 3
			all := make([]*client, clients)
			for i := range all {
				all[i] = f.dial()
				all[i].send(request)
				all[i].take()
			}
			time.Sleep(10 * time.Second)
			synctest.Wait()
			if held := f.server.clientMemory.Load(); held > clients*minReadBufferBytes {
				t.Errorf("%d idle clients hold %d bytes", clients, held)
			}
			for _, c := range f.server.allClients() {
				if r := c.pipeline.request; r != nil && cap(r.Ops)+cap(c.reads.peeked) > 0 {
					t.Errorf("an idle client has room for %d commands", cap(r.Ops))
				}
			}
			for _, c := range all { // it can go on
				c.send(request)
				if got := c.take(); !strings.HasPrefix(got, "+OK|") {
					t.Errorf("got %.100q", got)
				}
			}
		})
	}
}

// Each word of an inline request takes twelve times its bytes, which no limit counts. A client
// must not keep that by leaving a request unfinished behind it.
func TestClientsKeepNoArguments(t *testing.T) {
	const clients, uncounted = 20, 200 << 10 // the words of one line take 750 KiB
	bubble(t, func(t *testing.T, f *fixture) {
		f.set("requirepass", "secret")
		unknown := func() int64 {
			var m runtime.MemStats
			runtime.GC()
			runtime.GC() // empties the pools
			runtime.ReadMemStats(&m)
			return int64(m.HeapAlloc) - f.server.clientMemory.Load()
		}
		before := unknown()
		for range clients {
			c := f.dial()
			c.want("+OK|", "AUTH secret") // a stranger may not send so many words
			c.send("GET" + strings.Repeat(" a", 32_000) + "\nx")
			c.take()
		}
		if each := (unknown() - before) / clients; each > uncounted {
			t.Errorf("each holds %d bytes that are not counted", each)
		}
	})
}

// A share of the largest maxmemory does not become a negative limit, which would evict everybody.
func TestLargestLimitEvictsNobody(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.set("maxmemory", "18446744073709551615")
		f.set("maxmemory-clients", "100%")
		c := f.dial()
		c.want("+OK|", "MULTI")
		c.want("+QUEUED|", "PING")
		c.want("*1|+PONG|", "EXEC")
	})
}
