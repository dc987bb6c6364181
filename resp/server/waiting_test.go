package server

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
)

// replicas are those that WAIT waits for.
type replicas struct {
	fakeInspector
	mu      sync.Mutex
	have    int
	deposed bool
	changed chan struct{} // closed when any of it changes
}

func (r *replicas) Data() DataInspector { return r }

func (r *replicas) set(have int, deposed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.have, r.deposed = have, deposed
	close(r.changed)
	r.changed = make(chan struct{})
}

func (r *replicas) WaitReplicas(ctx context.Context, n int) (int, error) {
	for {
		r.mu.Lock()
		have, deposed, changed := r.have, r.deposed, r.changed
		r.mu.Unlock()
		switch {
		case deposed:
			return 0, ErrNotMaster
		case have >= n:
			return have, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return have, nil
		}
	}
}

func (r *replicas) WaitSynced(ctx context.Context, _ uint64, want Copies) (Copies, error) {
	have, err := r.WaitReplicas(ctx, want.Replicas)
	return Copies{Local: 1, Replicas: have}, err
}

// withReplicas gives the fixture's node a replica that holds nothing yet.
func (f *fixture) withReplicas() *replicas {
	r := &replicas{changed: make(chan struct{})}
	f.inspect.Inspector = r
	return r
}

// WAIT holds up its own client only, and answers once.
func TestWaitIsParked(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		r := f.withReplicas()
		c, other := f.dial(), f.dial()
		c.want("+OK|:0|", "SET k v", "WAIT 0 0")
		for _, tt := range []struct {
			command string
			end     func()
			reply   string
		}{
			{"WAIT 1 0", func() { r.set(1, false) }, ":1|"},
			{"WAIT 2 9223372036854775807", func() { r.set(2, false) }, ":2|"},
			{"WAIT 3 5000", func() { time.Sleep(5 * time.Second) }, ":2|"},
			{"WAIT 3 0", func() { other.want(":1|", "CLIENT UNBLOCK 1") }, ":2|"},
			{"WAIT 3 0", func() { other.want(":1|", "CLIENT UNBLOCK 1 timeout") }, ":2|"},
			{"WAIT 3 0", func() { other.want(":1|", "CLIENT UNBLOCK 1 ERROR") },
				"-" + resp.ErrUnblockedByClient + "|"},
			{"CLIENT REPLY SKIP|WAIT 3 0", func() { r.set(3, false) }, ""},
			{"WAIT 4 0", func() { r.set(0, true) }, "-" + resp.ErrUnblockedNewMaster + "|<closed>"},
		} {
			c.send(strings.ReplaceAll(tt.command, "|", "\r\n") + "\r\nECHO behind\r\n")
			time.Sleep(time.Second)
			if got := c.take(); got != "" {
				t.Fatalf("%s: answered at once: %q", tt.command, got)
			}
			if list := other.do("CLIENT LIST ID 1"); !strings.Contains(list, " flags=b ") {
				t.Errorf("%s: %s", tt.command, list)
			}
			if info := other.do("INFO clients"); !strings.Contains(info, "|blocked_clients:1|") {
				t.Errorf("%s: %s", tt.command, info)
			}
			tt.end()
			want := tt.reply
			if !strings.HasSuffix(want, "<closed>") {
				want += "$6|behind|"
			}
			if got := c.take(); got != want {
				t.Errorf("%s: %q, want %q", tt.command, got, want)
			}
			other.want(":0|", "CLIENT UNBLOCK 1")
		}
	})
}

// WAITAOF waits as WAIT does.
func TestWaitAOF(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		r := f.withReplicas()
		c := f.dial()
		c.want("*2|:1|:0|*2|:1|:0|", "WAITAOF 1 0 0", "WAITAOF 0 0 100")
		c.want("+OK|+QUEUED|*1|*2|:1|:0|", "MULTI", "WAITAOF 1 5 0", "EXEC")
		c.send("WAITAOF 1 1 500\r\nWAITAOF 1 1 0\r\n")
		time.Sleep(time.Second)
		if got := c.take(); got != "*2|:1|:0|" {
			t.Errorf("after the time-out: %q", got)
		}
		r.set(1, false)
		if got := c.take(); got != "*2|:1|:1|" {
			t.Errorf("when a replica has it: %q", got)
		}
		for command, text := range map[string]string{
			"WAITAOF 2 0 0":  errWaitAOFLocal,
			"WAITAOF x 0 0":  resp.ErrNotInteger,
			"WAITAOF 1 x 0":  resp.ErrNotInteger,
			"WAITAOF 1 -1 0": resp.ErrNotPositive,
			"WAITAOF 1 0 -1": resp.ErrTimeoutNegative,
		} {
			c.want("-"+text+"|", command)
		}
	})
}

// Whatever makes clients wait and go on, in whatever order, each gets all its replies, in order.
func TestWaitingAtRandom(t *testing.T) {
	const clients, commands = 4, 60
	for seed := range uint64(20) {
		bubble(t, func(t *testing.T, f *fixture) {
			f.withReplicas()
			var all sync.WaitGroup
			talkers, want := make([]*client, clients), make([]string, clients)
			for i := range talkers {
				talkers[i] = f.dial()
				synctest.Wait() // so that client i has the id i+1
			}
			for i, c := range talkers {
				chance := rand.New(rand.NewPCG(seed, uint64(i)))
				all.Go(func() { want[i] = c.waitAtRandom(chance, commands) })
			}
			admin, chance := f.dial(), rand.New(rand.NewPCG(seed, clients))
			for range 2 * commands {
				id := 1 + chance.IntN(clients)
				admin.do([]string{
					"CLIENT PAUSE 3 WRITE", "CLIENT PAUSE 2 ALL", "CLIENT UNPAUSE",
					fmt.Sprintf("CLIENT UNBLOCK %d", id), fmt.Sprintf("CLIENT UNBLOCK %d ERROR", id),
				}[chance.IntN(5)])
				f.server.client(int64(id)).push(pushed("x"))
				time.Sleep(time.Duration(chance.IntN(3000)) * time.Microsecond)
			}
			all.Wait()
			time.Sleep(time.Second)
			for i, c := range talkers {
				got := strings.ReplaceAll(c.take(), "*1|+x|", "")
				got = strings.ReplaceAll(got, "-"+resp.ErrUnblockedByClient+"|", ":0|")
				if got != want[i] {
					t.Errorf("seed %d, client %d:\n got %q\nwant %q", seed, i+1, got, want[i])
				}
			}
		})
	}
}

// waitAtRandom sends commands, some of which wait, and returns what the replies must be.
func (c *client) waitAtRandom(chance *rand.Rand, commands int) (want string) {
	for i := range commands {
		command, reply := "", ""
		switch chance.IntN(5) {
		case 0:
			command, reply = fmt.Sprintf("WAIT 1 %d\r\n", 1+chance.IntN(5)), ":0|"
		case 1:
			command, reply = "SET k v\r\n", "+OK|"
		case 2:
			command, reply = "CLIENT REPLY SKIP\r\nWAIT 1 2\r\n", ""
		case 3:
			command, reply = "CLIENT REPLY SKIP\r\nSET k v\r\n", ""
		}
		command += fmt.Sprintf("ECHO %03d\r\n", i)
		want += reply + fmt.Sprintf("$3|%03d|", i)
		cut := chance.IntN(len(command))
		c.send(command[:cut])
		time.Sleep(time.Duration(chance.IntN(2)) * time.Millisecond)
		c.send(command[cut:])
	}
	return want
}

// A client that disconnects while it waits is noticed, at once and not when the wait is over; what
// it waited to do is not done.
func TestWaitingClientGoes(t *testing.T) {
	long := "WAIT 1 0" + strings.Repeat("\r\nECHO "+strings.Repeat("x", 1000), 1000)
	for _, command := range []string{"WAIT 1 0", long, "SET k v", "MULTI\r\nINCR k\r\nEXEC"} {
		bubble(t, func(t *testing.T, f *fixture) {
			f.withReplicas()
			if !strings.HasPrefix(command, "WAIT") {
				f.dial().want("+OK|+OK|<closed>", "CLIENT PAUSE 1000000 WRITE", "QUIT")
			}
			nc := f.stalled()
			go func() { _, _ = io.Copy(io.Discard, nc) }()
			go func() { _, _ = io.WriteString(nc, command+"\r\n"+strings.Repeat("PING\r\n", 100)) }()
			time.Sleep(time.Minute)
			if n := f.server.clientCount(); n != 1 {
				t.Fatalf("%.20s: %d clients are connected", command, n)
			}
			_ = nc.Close()
			time.Sleep(time.Second)
			if n := f.server.clientCount(); n != 0 {
				t.Errorf("%.20s: %d clients are left", command, n)
			}
			f.dial().want("+OK|$-1|", "CLIENT UNPAUSE", "GET k")
		})
	}
}

// What a client sends while it waits is answered afterwards, in order, however it arrives; a new
// timeout and the old one pass over it.
func TestWaitingClientSendsMore(t *testing.T) {
	for _, size := range []int{1000, 7000, maxAheadBytes, 100_000} {
		bubble(t, func(t *testing.T, f *fixture) {
			c := f.dial()
			f.dial().want("+OK|+OK|<closed>", "CLIENT PAUSE 60000 WRITE", "QUIT")
			var talk, want strings.Builder
			for i := range 3000 {
				fmt.Fprintf(&talk, "*2\r\n$4\r\nECHO\r\n$5\r\n%05d\r\n", i)
				fmt.Fprintf(&want, "$5|%05d|", i)
			}
			c.send("SET k v\r\n" + talk.String()[:100])
			sent := make(chan struct{})
			go func() {
				defer close(sent)
				for rest := talk.String()[100:]; rest != ""; time.Sleep(time.Second) {
					n := min(size, len(rest))
					_, _ = io.WriteString(c.nc, rest[:n])
					rest = rest[n:]
				}
			}()
			time.Sleep(5 * time.Second)
			f.set("timeout", "20")
			if got := c.take(); got != "" {
				t.Errorf("answered in the pause: %.100q", got)
			}
			time.Sleep(56 * time.Second)
			<-sent
			if got := c.take(); got != "+OK|"+want.String() {
				t.Errorf("pieces of %d: %d bytes, the end is %q", size, len(got), got[max(0, len(got)-40):])
			}
		}, "--timeout", "30")
	}
}

// slowPreparer prepares each write until hold is closed.
type slowPreparer struct{ hold chan struct{} }

func (slowPreparer) TakesLong(*fsm.Op) bool                     { return true }
func (p slowPreparer) Prepare(context.Context, *fsm.Op, func()) { <-p.hold }

// CLIENT PAUSE is answered when the writes are over that were under way, or the pause is: who then
// reads or copies keys would miss them.
func TestPauseWaitsForWrites(t *testing.T) {
	for _, write := range []string{
		"SET k v", "MULTI\r\nSET k v\r\nEXEC",
		"SUNIONSTORE k {k}l", "MULTI\r\nSUNIONSTORE k {k}l\r\nEXEC",
	} {
		for _, ends := range []bool{true, false} {
			bubble(t, func(t *testing.T, f *fixture) {
				hold := make(chan struct{})
				if strings.Contains(write, "STORE") {
					usePreparer(f.server, slowPreparer{hold})
				} else {
					f.shard.do = func(_ context.Context, r *fsm.Request) error {
						<-hold
						return f.shard.apply(r)
					}
				}
				writer, admin, another := f.dial(), f.dial(), f.dial()
				writer.send(write + "\r\n")
				synctest.Wait()
				admin.send("CLIENT PAUSE 10000 WRITE\r\n")
				another.send("MULTI\r\nCLIENT PAUSE 10000 WRITE\r\nEXEC\r\n")
				time.Sleep(5 * time.Second)
				if got := admin.take(); got != "" {
					t.Errorf("%q is under way, and the answer to CLIENT PAUSE is %q", write, got)
				}
				if ends {
					close(hold)
					time.Sleep(time.Second)
				} else {
					defer close(hold)
					time.Sleep(6 * time.Second)
				}
				if got := admin.take(); got != "+OK|" {
					t.Errorf("%q is over, or the pause is, and the answer is %q", write, got)
				}
				if got := another.take(); got != "+OK|+QUEUED|*1|+OK|" {
					t.Errorf("%q is over, or the pause is, and the answer to EXEC is %q", write, got)
				}
			})
		}
	}
}

// Nothing in a transaction waits.
func TestWaitInTransaction(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.withReplicas()
		f.dial().want("+OK|+QUEUED|+QUEUED|*2|+OK|:0|", "MULTI", "SET k v", "WAIT 5 0", "EXEC")
		synctest.Wait()
	})
}

// MIGRATE does not only wait, so CLIENT UNBLOCK does not end it: the client would be told that it
// was, and find its keys gone.
func TestWorkIsNotUnblocked(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c, other := f.dial(), f.dial()
		c.want("+PONG|", "PING")
		hold := make(chan struct{})
		f.server.fronts[f.server.table.Find([]byte("migrate"))].run = func(
			_ *Server, c *Conn, _ [][]byte, _ *resp.Writer,
		) {
			c.blocking.work(func(ctx context.Context) func(*resp.Writer) {
				select {
				case <-hold:
				case <-ctx.Done():
				}
				return (*resp.Writer).OK
			})
		}
		c.send("MIGRATE host 1 k 0 0\r\n")
		synctest.Wait()
		other.want(":0|:0|", "CLIENT UNBLOCK 1", "CLIENT UNBLOCK 1 ERROR")
		if got := c.take(); got != "" {
			t.Errorf("the client was answered %q", got)
		}
		close(hold)
		if got := c.take(); got != "+OK|" {
			t.Errorf("the client got %q", got)
		}
	})
}

// A panic costs the client its connection, or the command its reply, and nobody else anything.
func TestPanicOfAConnection(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.server.checks = append(f.server.checks, check{"panics", func(_ *Conn, q *call) string {
			if string(q.args[0]) == "ECHO" {
				panic("in a check")
			}
			return ""
		}})
		f.server.fronts[f.server.table.Find([]byte("wait"))].run = func(
			_ *Server, c *Conn, _ [][]byte, _ *resp.Writer,
		) {
			c.blocking.await(0, func(context.Context) func(*resp.Writer) { panic("aside") })
		}
		c, other := f.dial(), f.dial()
		c.want("+OK|-"+resp.ErrInternal+"|+PONG|", "SET k v", "WAIT 1 0", "PING")
		c.want("*3|$9|subscribe|$1|x|:1|", "SUBSCRIBE x")
		c.want("+RESET|", "RESET")
		c.want("<closed>", "HELLO 3", "SUBSCRIBE x", "ECHO x")
		other.want("$1|v|:0|", "GET k", "PUBLISH x y")
		if n := f.server.clientCount(); n != 1 {
			t.Errorf("%d clients", n)
		}
	})
}
