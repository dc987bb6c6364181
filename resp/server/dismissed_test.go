package server

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/lua"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/slotmap"
)

// These tests take a client's rights away while one of its commands waits.

// dialAsMe returns a client of the new user "me", who may do everything.
func (f *fixture) dialAsMe() *client {
	c := f.dial()
	c.want("+OK|+OK|", "ACL SETUSER me on nopass +@all ~* &*", "AUTH me x")
	return c
}

// delayRequests lets each request wait a second for the log.
func (f *fixture) delayRequests() {
	f.shard.do = func(_ context.Context, r *fsm.Request) error {
		time.Sleep(time.Second) // virtual
		return f.shard.apply(r)
	}
}

// wantInTheEnd checks what the client has got when all waits are over.
func (c *client) wantInTheEnd(t *testing.T, want string) {
	t.Helper()
	time.Sleep(time.Minute) // virtual
	if got := c.take(); got != want {
		t.Errorf("got %.200q, want %q", got, want)
	}
}

const killedReply = "-" + errKilled + "|"

// The group learns that the client of a waiting script is being closed.
func TestWaitingScriptOfDismissedClient(t *testing.T) {
	for _, stop := range []string{"ACL DELUSER me", "CLIENT KILL USER me"} {
		synctest.Test(t, func(t *testing.T) {
			f := newScriptFixture(t)
			defer f.close()
			f.delayRequests()
			c := f.dialAsMe()
			c.do("INCR k", "PING", "EVAL return(1) 0")
			f.dial().do(stop)
			c.wantInTheEnd(t, killedReply+"+PONG|"+killedReply+"<closed>")
		})
	}
}

// The same holds if the connection notices before closeGone that its user is deleted.
func TestClientThatFindsItsUserDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := lua.NewEngine(nil, nil)
		f := newFixtureOf(t, append(command.Specs(), lua.Specs(e)...), slowCompiler{e})
		defer f.close()
		f.delayRequests()
		c, m := f.dialAsMe(), f.topology.Map()
		without, err := m.Apply(slotmap.ChangeUsers(nil, []string{"me"}, m.Version))
		if err != nil {
			t.Fatal(err)
		}
		c.do("EVAL return(1) 0", "EVAL return(2) 0")
		time.Sleep(1500 * time.Millisecond) // virtual: the second script is being compiled
		f.topology.m.Store(without)
		time.Sleep(time.Second) // virtual: the first script waits for the log
		f.topology.show(without)
		c.wantInTheEnd(t, killedReply+"-"+errUserDeleted+"|<closed>")
	})
}

// A command that waits for the client's earlier writes does not run if its right is gone by then.
func TestCommandBehindAWrite(t *testing.T) {
	const kill, denied = "CLIENT KILL USER me", "-NOPERM User me has no permissions to run the "
	for _, tc := range []struct{ stop, request, want string }{
		{"ACL DELUSER me", "CONFIG GET masterauth", "<closed>"},
		{"ACL SETUSER me -@all", "PUBLISH c m", denied + "'publish' command|"},
		{kill, "GETRANGE k 0 0", killedReply + "<closed>"},
		{kill, "MULTI\r\nPUBLISH c m\r\nEXEC", "+OK|+QUEUED|" + killedReply + "<closed>"},
	} {
		bubble(t, func(t *testing.T, f *fixture) {
			f.lend()
			f.delayRequests()
			c := f.dialAsMe()
			c.do("ACL WHOAMI", "SET k v", tc.request) // the first ends the turn in the event loop
			f.dial().do(tc.stop)
			c.wantInTheEnd(t, "$2|me|+OK|"+tc.want)
		})
	}
}

// endlessReads is a Shard whose reads never get a processor.
type endlessReads struct{ Shard }

func (endlessReads) Read(ctx context.Context, _ *fsm.Op, _ *resp.Writer, _ ReadOptions) error {
	<-ctx.Done()
	return ErrBusy
}

// An unanswered write keeps the connection open, but does not keep its other commands waiting.
func TestWaitsEndWithTheClient(t *testing.T) {
	for _, request := range []string{"EVAL_RO x 1 k", "CONFIG REWRITE"} {
		bubble(t, func(t *testing.T, f *fixture) {
			c := f.dialAsMe()
			f.server.shard = endlessReads{f.shard}
			f.server.rewriting.take(t.Context())
			c.do("SET k v", request)
			f.dial().do("ACL DELUSER me")
			c.wantInTheEnd(t, "+OK|"+killedReply+"<closed>")
		})
	}
}

// slowData takes a second for a file of SYNC.
type slowData struct{ mapAdmin }

func (slowData) WriteData(context.Context, io.Writer) error {
	time.Sleep(time.Second) // virtual
	return nil
}

// A user can keep his SYNC waiting for as long as he likes, by reading other files slowly.
func TestSyncThatWaitsForOthers(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dialAsMe()
		f.server.admin = slowData{mapAdmin{f: f}}
		for range maxSyncs {
			f.dial().do("SYNC")
		}
		c.do("SYNC")
		f.dial().do("ACL SETUSER me -sync")
		c.wantInTheEnd(t, "-NOPERM User me has no permissions to run the 'sync' command|")
	})
}

// CONFIG SET waits for others, each of which may wait for the metadata group.
func TestConfigSetThatWaitsForOthers(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		owner, c := f.dial(), f.dialAsMe()
		_ = f.config.Set(nil, config.SetOptions{}, func(_, _ *config.Config) error {
			// A wait for a mutex stops virtual time, and synctest.Wait would not return.
			c.send("CONFIG SET masterauth mine\r\n")
			conn := oldestFirst(f.server.allClients())[1]
			for conn.shared.last.Load().Name != "config|set" {
				runtime.Gosched()
			}
			conn.dismiss()
			return nil
		})
		synctest.Wait()
		owner.want("*2|$10|masterauth|$0||", "CONFIG GET masterauth")
	})
}

// A client is closed at some point of a random pipeline. Each write that runs is answered. Nothing
// is published afterwards, and the client learns no later setting.
func TestRandomDismissals(t *testing.T) {
	const write = "SET k written GET"
	commands := []string{write, write, write, "MULTI\r\n" + write + "\r\nEXEC", "PING", "STRLEN k",
		"ACL WHOAMI", "CONFIG GET masteruser", "PUBLISH c m", "MULTI\r\nPUBLISH c m\r\nEXEC",
		"EVAL_RO x 1 k", "BLPOP l 1"}
	bubble(t, func(t *testing.T, f *fixture) {
		f.dial().do(write)
		f.lend()
		f.delayRequests()
		for seed := range uint64(50) {
			chance, requests := rand.New(rand.NewPCG(seed, 0)), make([]string, 20)
			for i := range requests {
				requests[i] = commands[chance.IntN(len(commands))]
			}
			f.set("masteruser", "earlier")
			f.shard.taken()
			c := f.dialAsMe()
			got := c.do(requests...)
			time.Sleep(time.Duration(1+2*chance.IntN(4)) * time.Second / 2) // virtual: in a request
			f.dial().do([]string{"ACL DELUSER me", "CLIENT KILL USER me"}[seed%2])
			f.set("masteruser", "later")
			published := len(f.peers.sent)
			time.Sleep(time.Minute) // virtual: until all waits are over
			got += c.take()
			batches, _ := f.shard.taken()
			ran := fmt.Sprint(batches)
			writes := strings.Count(ran, "set") + strings.Count(ran, "exec")
			if strings.Count(got, "written") != writes ||
				strings.Contains(got, "later") || len(f.peers.sent) != published {
				t.Fatalf("seed %d: %q ran %s, and got %q", seed, requests, ran, got)
			}
		}
	})
}

// What waits for the compiler is dropped with its client, or with the server. Each script may take
// seconds and hundreds of megabytes.
func TestNothingIsCompiledForClosedClients(t *testing.T) {
	for _, deletes := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			e := &busyEngine{}
			f := newFixtureOf(t, dataSpecs(), e)
			for range max(runtime.GOMAXPROCS(0), 2) {
				f.server.compiling.Take(t.Context(), nil)
			}
			for _, request := range []string{"EVAL_RO a 0", "EVAL #!lua 0", "SCRIPT LOAD a",
				"FUNCTION LOAD a", "MULTI\r\nEVAL a 0\r\nEXEC"} {
				f.dialAsMe().do(request)
			}
			if deletes {
				f.dial().do("ACL DELUSER me")
				time.Sleep(time.Second) // virtual: those that wait look from time to time
				if n := f.server.clientCount(); n != 1 {
					t.Errorf("%d clients are left", n)
				}
			}
			f.close()
			if batches, reads := f.shard.taken(); e.most > 0 || len(batches)+len(reads) > 0 {
				t.Errorf("%d were compiled; the group got %v and %v", e.most, batches, reads)
			}
		})
	}
}

// Users are deleted on another node. The withdrawal of the first one's BLPOP waits, as behind an
// endless script. The second one's subscriber is closed all the same.
func TestDeletionBehindAStuckWithdrawal(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.dialAsMe().do("BLPOP l 0")
		c := f.dial()
		c.do("ACL SETUSER you on nopass +@all &*", "AUTH you x", "SUBSCRIBE c")
		f.delayRequests()
		for _, name := range []string{"me", "you"} {
			f.topology.change(t, slotmap.ChangeUsers(nil, []string{name}, f.topology.Map().Version))
			synctest.Wait()
		}
		if got := c.take(); got != "<closed>" {
			t.Errorf("got %q", got)
		}
	})
}
