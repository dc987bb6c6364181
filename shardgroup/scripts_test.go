package shardgroup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
)

// scripted runs a test on a group that knows EVAL: its script is a function of the test.
func scripted(
	t *testing.T, nodes string, script func(c *command.Ctx), test func(t *testing.T, g *trio),
) {
	t.Helper()
	inBubbleWith(t, nodes, []*command.Spec{{
		Name: "eval", Arity: -3, Flags: command.NoScript | command.Script | command.MayReplicate,
		Keys: []command.KeySpec{{Index: 1, Step: 1}}, Do: command.Plain(script),
	}}, test)
}

// write is a script's redis.call.
func write(c *command.Ctx, args ...string) {
	var list [][]byte
	for _, a := range args {
		list = append(list, []byte(a))
	}
	var w resp.Writer
	c.Call(list, &w)
	c.W.Raw(w.Bytes())
}

// TestScriptsThatFillEntries: each entry has the scripts evaluated that it has room for, and not
// all that wait.
func TestScriptsThatFillEntries(t *testing.T) {
	const clients = 20
	large := strings.Repeat("x", maxEntryBytes/3)
	var runs atomic.Int32
	script := func(c *command.Ctx) {
		runs.Add(1)
		write(c, "SET", string(c.Args[1]), large)
	}
	scripted(t, "a b c", script, func(t *testing.T, g *trio) {
		var wg sync.WaitGroup
		for i := range clients {
			wg.Go(func() {
				if out, err := g.do(fmt.Sprintf("EVAL k%d 0", i)); out != "+OK\r\n" || err != nil {
					t.Errorf("%q, %v", out, err)
				}
			})
		}
		wg.Wait()
		if n := runs.Load(); n > clients+clients/4 {
			t.Errorf("%d scripts were evaluated %d times", clients, n)
		}
	})
}

// TestScriptsWhereKeysExpire: a script is evaluated twice at most, though keys expire all the time
// and the entries that delete them come in between.
func TestScriptsWhereKeysExpire(t *testing.T) {
	var runs atomic.Int32
	script := func(c *command.Ctx) {
		runs.Add(1)
		write(c, "INCR", string(c.Args[1]))
	}
	scripted(t, "a b c", script, func(t *testing.T, g *trio) {
		for i := range 2000 {
			if _, err := g.do(fmt.Sprintf("SET k%d x PX %d", i, 5*i+1)); err != nil {
				t.Fatal(err)
			}
		}
		l := g.leader()
		for _, s := range g.followers() {
			g.net.Delay(string(l.node), string(s.node), 60*time.Millisecond)
		}
		const scripts = 20
		for i := range scripts {
			if out, err := g.do("EVAL n 0"); out != fmt.Sprintf(":%d\r\n", i+1) || err != nil {
				t.Fatalf("%q, %v", out, err)
			}
		}
		if n := runs.Load(); n > 2*scripts {
			t.Errorf("%d scripts were evaluated %d times", scripts, n)
		}
	})
}

// TestCloseEndsScripts: a member can be closed while a script runs that has no end.
func TestCloseEndsScripts(t *testing.T) {
	running := make(chan struct{})
	script := func(c *command.Ctx) {
		close(running)
		for !c.Stopped.Load() {
			runtime.Gosched()
		}
		c.Aborted = true
		c.W.Error("killed")
	}
	scripted(t, "a", script, func(t *testing.T, g *trio) {
		done := make(chan error)
		l := g.leader()
		go func() {
			reply, err := g.doOn(l, "EVAL n 0")
			if err == nil && reply == "-killed\r\n" {
				err = errors.New(reply) // the answer left before the member was closed
			}
			done <- err
		}()
		<-running
		g.stop(l)
		if err := <-done; err == nil {
			t.Error("the script was answered")
		}
	})
}

// TestScriptsAfterTheirEnd: a script that comes when scripts have ended, while the member serves
// its last clients, is refused at once. Otherwise the commit loop makes empty entries of it without
// a pause.
func TestScriptsAfterTheirEnd(t *testing.T) {
	script := func(c *command.Ctx) { t.Error("a script ran") }
	scripted(t, "a", script, func(t *testing.T, g *trio) {
		l := g.leader()
		l.EndScripts()
		before := l.proposals.Load()
		if _, err := g.doOn(l, "EVAL n 0"); !errors.Is(err, ErrNotRun) {
			t.Errorf("a script is answered %v", err)
		}
		if out, err := g.doOn(l, "SET k 1"); out != "+OK\r\n" || err != nil {
			t.Errorf("a write is answered %q, %v", out, err)
		}
		if n := l.proposals.Load() - before; n > 2 {
			t.Errorf("%d entries were made", n)
		}
	})
}

// TestReplicaReadWhileScriptRuns: a member that led until now may still run a script. A read there
// has an answer.
func TestReplicaReadWhileScriptRuns(t *testing.T) {
	running, finish := make(chan struct{}), make(chan struct{})
	script := func(c *command.Ctx) {
		write(c, "SET", "k", "1")
		close(running)
		<-finish
	}
	scripted(t, "a b c", script, func(t *testing.T, g *trio) {
		s := g.followers()[0]
		done := make(chan struct{})
		go func() {
			defer close(done)
			eval := g.op("EVAL k 0")
			r := &fsm.Request{Ops: []fsm.Op{eval}, W: new(resp.Writer)}
			s.Machine().Evaluate(fsm.Header{}, []*fsm.Request{r}, nil)
		}()
		<-running
		s.scripts.mu.Lock()
		for e := range s.scripts.running {
			e.TellBusy()
		}
		s.scripts.mu.Unlock()
		op, w := g.op("GET k"), new(resp.Writer)
		if err := s.ReadStale(context.Background(), &op, w); !errors.Is(err, ErrBusy) ||
			!bytes.Equal(w.Bytes(), nil) {
			t.Errorf("%q, %v", w.Bytes(), err)
		}
		close(finish)
		<-done
	})
}

// TestDeposedLeaderEndsScripts: a member that does not lead any more ends a script without an end,
// and follows.
func TestDeposedLeaderEndsScripts(t *testing.T) {
	running := make(chan struct{})
	script := func(c *command.Ctx) {
		close(running)
		for !c.Stopped.Load() {
			time.Sleep(time.Millisecond)
		}
		c.Aborted = true
		c.W.Error("killed")
	}
	scripted(t, "a b c", script, func(t *testing.T, g *trio) {
		done := make(chan error)
		old := g.leader()
		go func() {
			_, err := g.doOn(old, "EVAL n 0")
			done <- err
		}()
		<-running
		for _, s := range g.followers() {
			g.net.CutBoth(string(old.node), string(s.node))
		}
		if err := <-done; !errors.Is(err, ErrNotRun) {
			t.Errorf("the script ended with %v", err)
		}
		g.net.HealAll()
		g.fill(1)
		g.applied()
	})
}

// TestKillSparesShortScripts: SCRIPT KILL goes to all masters, also to those that are well.
func TestKillSparesShortScripts(t *testing.T) {
	for takes, killed := range map[time.Duration]bool{killAfter / 100: false, 2 * killAfter: true} {
		var running chan struct{}
		script := func(c *command.Ctx) {
			close(running)
			time.Sleep(takes) // its work
			if c.Stopped.Load() != killed {
				t.Errorf("a script of %v is stopped: %v", takes, !killed)
			}
			c.W.OK()
		}
		scripted(t, "a", script, func(t *testing.T, g *trio) {
			l, done := g.leader(), make(chan struct{})
			running = make(chan struct{})
			go func() {
				defer close(done)
				_, _ = g.doOn(l, "EVAL n 0")
			}()
			<-running
			if l.KillScript() != killed {
				t.Errorf("a script of %v counts as killed: %v", takes, !killed)
			}
			<-done
		})
	}
}

// TestOneKillForManyClients: several clients have sent a script without an end, and were taken for
// the same entry. One SCRIPT KILL is enough: the others get BUSY, like those in the queue.
func TestOneKillForManyClients(t *testing.T) {
	const clients = 5
	script := func(c *command.Ctx) {
		time.Sleep(100 * time.Millisecond) // meanwhile the clients gather behind the first script
		for string(c.Args[1]) == "endless" && !c.Stopped.Load() {
			time.Sleep(time.Millisecond) // its work
		}
		c.W.OK()
	}
	scripted(t, "a", script, func(t *testing.T, g *trio) {
		var wg sync.WaitGroup
		var refused atomic.Int32
		l := g.leader()
		l.opt.BusyAfter = func() time.Duration { return time.Second }
		wg.Go(func() { _, _ = g.doOn(l, "EVAL first 0") })
		time.Sleep(50 * time.Millisecond) // until it runs
		for range clients {
			wg.Go(func() {
				if _, err := g.doOn(l, "EVAL endless 0"); errors.Is(err, ErrBusy) {
					refused.Add(1)
				}
			})
		}
		kills := 0
		for range clients {
			time.Sleep(2 * time.Second) // until the group is busy
			if l.KillScript() {
				kills++
			}
		}
		wg.Wait()
		if kills != 1 || refused.Load() != clients-1 {
			t.Errorf("%d kills were needed, and %d clients got BUSY", kills, refused.Load())
		}
	})
}

// TestVerifyRestartsNoScript: an entry that overtakes a script has it evaluated again, even if it
// was killed.
func TestVerifyRestartsNoScript(t *testing.T) {
	var l *Group
	var verify sync.WaitGroup
	script := func(c *command.Ctx) {
		defer c.W.OK()
		if c.Again {
			t.Error("the script runs again")
			return
		}
		verify.Go(func() {
			if _, err := l.Verify(context.Background()); err != nil {
				t.Error(err)
			}
		})
		synctest.Wait() // it has proposed its entry, or waits for the script
	}
	scripted(t, "a b c", script, func(t *testing.T, g *trio) {
		leader := g.leader()
		l = leader.Group
		for _, name := range []string{"a", "b", "c"} { // nothing is committed while the script runs
			g.net.Delay(string(leader.node), name, time.Millisecond)
		}
		if _, err := g.doOn(leader, "EVAL n 0"); err != nil {
			t.Error(err)
		}
		verify.Wait()
	})
}

// TestLongScriptShortensNoTTL: the time of another client's script is not taken off a key's TTL.
func TestLongScriptShortensNoTTL(t *testing.T) {
	script := func(c *command.Ctx) {
		time.Sleep(300 * time.Millisecond) // its work
		c.W.OK()
	}
	scripted(t, "a", script, func(t *testing.T, g *trio) {
		var scripts sync.WaitGroup
		defer scripts.Wait()
		l := g.leader()
		for range 2 { // the second one waits for an entry together with the SET
			scripts.Go(func() { _, _ = g.doOn(l, "EVAL n 0") })
			time.Sleep(50 * time.Millisecond)
		}
		for _, want := range []string{"+OK\r\n", "$-1\r\n"} {
			if out, err := g.doOn(l, "SET lock a NX PX 200"); out != want {
				t.Errorf("the lock is answered %q, %v", out, err)
			}
		}
	})
}

// TestScriptOfDismissedClient: nothing of its request runs, and the group goes on.
func TestScriptOfDismissedClient(t *testing.T) {
	script := func(c *command.Ctx) { write(c, "INCR", string(c.Args[1])) }
	scripted(t, "a b c", script, func(t *testing.T, g *trio) {
		for i := range 3 {
			if out, err := g.do("EVAL n 0"); out != fmt.Sprintf(":%d\r\n", i+1) || err != nil {
				t.Fatalf("%q, %v", out, err)
			}
			r := &fsm.Request{Ops: []fsm.Op{g.op("INCR n"), g.op("EVAL n 0")}, W: new(resp.Writer),
				Dismissed: func() bool { return true }}
			if err := g.leader().Do(r); !errors.Is(err, ErrDismissed) {
				t.Fatalf("%q, %v", r.W.Bytes(), err)
			}
		}
	})
}
