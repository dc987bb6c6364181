package server

import (
	"bufio"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"math/big"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/resp/processors"
)

func pushed(text string) *message {
	return &message{resp2: []byte("*1\r\n+" + text + "\r\n"),
		resp3: []byte(">1\r\n+" + text + "\r\n")}
}

// Messages come at any time, in the client's protocol, before the replies to what it sends later.
func TestMessages(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.withReplicas()
		c := f.dial()
		c.want("+PONG|", "PING")
		to := f.server.client(1)
		to.push(pushed("a"))
		if got := c.take(); got != "*1|+a|" {
			t.Errorf("to an idle client: %q", got)
		}
		to.push(pushed("b"))
		c.want("*1|+b|+PONG|", "PING")
		c.do("HELLO 3")
		to.push(pushed("c"))
		to.push(&message{resp2: []byte("*0\r\n")}) // not for RESP3
		c.want(">1|+c|+PONG|", "PING")
		c.want("", "CLIENT REPLY OFF", "PING")
		to.push(pushed("d"))
		to.push(&message{resp3: []byte("+line\r\n"), muted: true})
		c.want(">1|+d|", "PING")
		to.push(&message{resp3: []byte("+line\r\n"), muted: true})
		synctest.Wait()
		if pieces, bytes := to.box.waiting(); pieces != 0 || bytes != 0 {
			t.Errorf("%d messages, %d bytes wait", pieces, bytes)
		}
		c.want("+OK|", "CLIENT REPLY ON")
		c.want("", "WAIT 1 0", "PING")
		to.push(pushed("e"))
		if got := c.take(); got != ">1|+e|" {
			t.Errorf("to a client that waits: %q", got)
		}
		f.dial().want(":1|", "CLIENT UNBLOCK 1")
		if got := c.take(); got != ":0|+PONG|" {
			t.Errorf("got %q", got)
		}
		c.want("+OK|<closed>", "QUIT")
		to.push(pushed("f"))
	})
}

// Several send to a client that talks, too. Nothing stands inside something else, and all that one
// sends is in order.
func TestMessagesOfMany(t *testing.T) {
	const senders, each = 4, 500
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		c.do("HELLO 3")
		to := f.server.client(2 - 1)
		var all sync.WaitGroup
		for s := range senders {
			all.Go(func() {
				for i := range each {
					to.push(pushed(fmt.Sprintf("%d %d", s, i)))
				}
			})
		}
		for i := range each {
			c.send(fmt.Sprintf("ECHO %d\r\nSET k %d\r\n", i, i))
		}
		all.Wait()
		rest := c.take()
		next, replies := make([]int, senders), 0
		for rest != "" {
			var s, i, n int
			if _, err := fmt.Sscanf(rest, ">1|+%d %d|", &s, &i); err == nil {
				if i != next[s] {
					t.Fatalf("message %d of %d, want %d", i, s, next[s])
				}
				next[s]++
				rest = strings.TrimPrefix(rest, fmt.Sprintf(">1|+%d %d|", s, i))
				continue
			}
			n = len(fmt.Sprint(replies / 2))
			want := fmt.Sprintf("$%d|%d|", n, replies/2)
			if replies%2 == 1 {
				want = "+OK|"
			}
			if !strings.HasPrefix(rest, want) {
				t.Fatalf("reply %d: %.40q", replies, rest)
			}
			rest = rest[len(want):]
			replies++
		}
		if replies != 2*each || next[0]+next[1]+next[2]+next[3] != senders*each {
			t.Errorf("%d replies, messages %v", replies, next)
		}
	})
}

// flooded is a client for which a new message comes with each write.
type flooded struct {
	net.Conn
	push func()
}

func (f *flooded) Write(b []byte) (int, error) {
	f.push()
	return f.Conn.Write(b)
}

// A client that gets messages without an end is heard all the same.
func TestMessagesWithoutEnd(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		near, far := net.Pipe()
		f.listener.conns <- &flooded{far, func() { f.server.client(1).push(pushed("a")) }}
		_, _ = io.WriteString(near, "PING\r\n")
		read := bufio.NewReader(near)
		for range 100 {
			_, _ = read.ReadString('\n')
		}
		go func() { _, _ = io.WriteString(near, "QUIT\r\n") }()
		for range 200_000 { // QUIT is sent at some time: server and reader may keep the processor
			runtime.Gosched()
			if line, _ := read.ReadString('\n'); line == "+OK\r\n" {
				return
			}
		}
		t.Error("QUIT is not answered")
	})
}

// What waits for a client that does not read is bounded by the limits of its class, and seen.
func TestLimitsOfMessages(t *testing.T) {
	for _, tt := range []struct {
		limits    string
		pubsub    bool
		messages  int // of 100 bytes, one a second
		closesAt  int // message; 0: never
		remaining int64
	}{
		{"normal 1000 0 0", false, 20, 10, 0},
		{"normal 1000 0 0", true, 20, 0, 2000},
		{"pubsub 1000 0 0", true, 20, 10, 0},
		{"pubsub 0 500 3", true, 20, 8, 0},
		{"pubsub 0 0 0 normal 1 1 1", true, 20, 0, 2000},
	} {
		bubble(t, func(t *testing.T, f *fixture) {
			f.set("client-output-buffer-limit", tt.limits)
			other := f.dial()
			nc := f.stalled()
			defer nc.Close()
			synctest.Wait()
			c := f.server.client(2)
			if tt.pubsub {
				c.shared.setFlag(flagPubSub, true)
			}
			closed := 0
			for i := range tt.messages {
				c.push(&message{resp2: make([]byte, 100)})
				time.Sleep(time.Second)
				if f.server.client(2) == nil && closed == 0 {
					closed = i + 1
				}
			}
			if closed != tt.closesAt {
				t.Errorf("%s: closed at message %d, want %d", tt.limits, closed, tt.closesAt)
			}
			if _, n := c.box.waiting(); closed == 0 && n != tt.remaining {
				t.Errorf("%s: %d bytes wait", tt.limits, n)
			}
			list := other.do("CLIENT LIST ID 2")
			if closed == 0 && !strings.Contains(list, " oll=20 omem=2000 ") {
				t.Errorf("%s", list)
			}
			if n := f.server.stats.OutputClosed.Load(); n != int64(min(closed, 1)) {
				t.Errorf("%s: %d clients dropped", tt.limits, n)
			}
		})
	}
}

// certificate makes one that nobody has signed.
func certificate(t *testing.T) *tls.Config {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotBefore: time.Unix(0, 0),
		NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	return &tls.Config{Certificates: []tls.Certificate{
		{Certificate: [][]byte{der}, PrivateKey: key}}}
}

// pipelineBeforeReading sends requests for more than any buffer of the way takes, reads nothing
// meanwhile, and then expects all replies and a clean end.
func pipelineBeforeReading(t *testing.T, nc net.Conn) {
	t.Helper()
	const requests, size = 2000, 10_000
	value := strings.Repeat("v", size)
	for i := range requests {
		const echo = "*2\r\n$4\r\nECHO\r\n$%d\r\n%s%04d\r\n"
		if _, err := fmt.Fprintf(nc, echo, size+4, value, i); err != nil {
			t.Fatal(err)
		}
	}
	_, _ = io.WriteString(nc, "QUIT\r\n")
	read, want := bufio.NewReader(nc), ""
	for i := range requests {
		want = fmt.Sprintf("$%d\r\n%s%04d\r\n", size+4, value, i)
		got := make([]byte, len(want))
		if _, err := io.ReadFull(read, got); err != nil || string(got) != want {
			t.Fatalf("reply %d: %.20q, %v", i, got, err)
		}
	}
	if rest, err := io.ReadAll(read); string(rest) != "+OK\r\n" || err != nil {
		t.Errorf("the end is %q, %v", rest, err)
	}
}

// dialForTLS connects a client in memory, which has to begin with TLS. stop ends the server.
func (f *fixture) dialForTLS() (near net.Conn, stop func()) {
	f.t.Helper()
	ln, served := newPipeListener(), make(chan error, 1)
	f.server.certificates.Use(certificate(f.t), nil)
	go func() { served <- f.server.ServeTLS(ln) }()
	near, far := net.Pipe()
	ln.conns <- far
	return near, func() {
		f.server.Close()
		<-served
	}
}

// A client with TLS may send a long pipeline before it reads as well: a write that stalls does not
// end the connection.
func TestTLSInVirtualTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		defer f.close()
		near, stop := f.dialForTLS()
		nc := tls.Client(near, &tls.Config{InsecureSkipVerify: true})
		c := &client{t: t, nc: nc}
		if err := nc.Handshake(); err != nil {
			t.Fatal(err)
		}
		c.send("PING\r\n")
		time.Sleep(time.Minute) // it reads nothing for long
		f.server.client(1).push(pushed("a"))
		c.send("ECHO x\r\n")
		time.Sleep(time.Minute)
		go c.collect()
		if got := c.take(); got != "+PONG|*1|+a|$1|x|" {
			t.Errorf("got %q", got)
		}
		c.want("+OK|<closed>", "QUIT")
		stop()
	})
}

// However many clients begin with TLS, processors are left to the others: few of their
// handshakes go on at once.
func TestHandshakesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		defer f.close()
		all := f.server.handshakes
		f.holdHandshakes()
		near, stop := f.dialForTLS()
		nc := tls.Client(near, &tls.Config{InsecureSkipVerify: true})
		greeted := make(chan error, 1)
		go func() { greeted <- nc.Handshake() }()
		f.dial().want("+PONG|", "PING")
		time.Sleep(time.Minute)
		if len(greeted) > 0 {
			t.Fatal("there is one handshake too many")
		}
		all.Free()
		if err := <-greeted; err != nil {
			t.Fatal(err)
		}
		go nc.Close()
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if !all.Take(ctx, nil) {
			t.Error("a handshake that is over has a processor")
		}
		stop()
	})
}

// A handshake is no more for the processors than what other connections do: it waits for them.
func TestHandshakesWaitForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		defer f.close()
		var taken []processors.Taken
		for range max(runtime.GOMAXPROCS(0), 2) {
			one, _ := f.server.rounds.Take(t.Context(), processors.First)
			taken = append(taken, one)
		}
		near, stop := f.dialForTLS()
		nc := tls.Client(near, &tls.Config{InsecureSkipVerify: true})
		greeted := make(chan error, 1)
		go func() { greeted <- nc.Handshake() }()
		synctest.Wait()
		if len(greeted) > 0 {
			t.Error("a handshake went on although others had all processors")
		}
		for _, one := range taken {
			f.server.rounds.Free(one)
		}
		if err := <-greeted; err != nil {
			t.Error(err)
		}
		go nc.Close()
		stop()
		f.checkProcessors()
	})
}

// Who lacks a certificate is told so.
func TestTLSSaysWhatIsWrong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		defer f.close()
		near, stop := f.dialForTLS()
		cfg := certificate(t)
		cfg.ClientAuth = tls.RequireAnyClientCert
		f.server.certificates.Use(cfg, nil)
		nc := tls.Client(near, &tls.Config{InsecureSkipVerify: true})
		_, err := nc.Read(make([]byte, 1))
		if err == nil || !strings.Contains(err.Error(), "certificate required") {
			t.Errorf("got %v", err)
		}
		_ = near.Close()
		stop()
	})
}

// TLS by itself would buffer 256 KB of certificates for anybody.
func TestLongHandshakeIsRefused(t *testing.T) {
	for size, served := range map[int]bool{20 << 10: true, 200 << 10: false} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			defer f.close()
			near, stop := f.dialForTLS()
			cfg, own := certificate(t), certificate(t).Certificates
			cfg.ClientAuth, cfg.SessionTicketsDisabled = tls.RequireAnyClientCert, true
			f.server.certificates.Use(cfg, nil)
			own[0].Certificate = slices.Repeat(own[0].Certificate, size/len(own[0].Certificate[0]))
			nc := tls.Client(near, &tls.Config{InsecureSkipVerify: true, Certificates: own})
			if _, err := nc.Write([]byte("PING\r\n")); (err == nil) != served {
				t.Errorf("%d bytes of certificates: %v", size, err)
			}
			_ = near.Close()
			stop()
		})
	}
}

// Long pipelines over real sockets, with TLS and without.
func TestPipelineBeforeReading(t *testing.T) {
	t.Parallel()
	toy := startToys(t, 1).nodes[0]
	pipelineBeforeReading(t, dialReal(t, toy.addr()))
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := toy.server
	served := make(chan error, 1)
	s.certificates.Use(certificate(t), nil)
	go func() { served <- s.ServeTLS(ln) }()
	pipelineBeforeReading(t, tls.Client(dialReal(t, ln.Addr().String()),
		&tls.Config{InsecureSkipVerify: true}))
	s.Close()
	<-served
}

// A connection that is woken while its client has yet to begin with TLS does not go round and
// round: TLS answers each further read with the error of the first. The new time-out holds for it.
func TestWakeBeforeTLS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		defer f.close()
		near, stop := f.dialForTLS()
		defer near.Close()
		synctest.Wait()
		f.set("timeout", "1000")
		time.Sleep(1000 * time.Second) // the time-out
		synctest.Wait()
		if n := f.server.clientCount(); n != 0 {
			t.Errorf("%d clients", n)
		}
		stop()
	})
}
