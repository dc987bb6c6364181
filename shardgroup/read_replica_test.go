package shardgroup

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
)

// late makes what the leader sends to a replica late, and returns both.
func (g *trio) late(by time.Duration) (l, replica *testMember) {
	g.t.Helper()
	if out, err := g.do("SET k old"); err != nil || out != "+OK\r\n" {
		g.t.Fatalf("%q, %v", out, err)
	}
	g.applied()
	l, replica = g.leader(), g.followers()[0]
	g.readReplica(replica) // so that they are connected
	g.net.Delay(string(l.node), string(replica.node), by)
	return l, replica
}

func (g *trio) readReplica(replica *testMember) string {
	g.t.Helper()
	get, w := g.op("GET k"), new(resp.Writer)
	if _, err := replica.ReadReplica(context.Background(), &get, w, 0); err != nil {
		g.t.Error(err)
	}
	return string(w.Bytes())
}

// An answer that was asked for before a write was acknowledged is not for a read that came after.
func TestReplicaReadsAfterAcknowledgedWrites(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		_, replica := g.late(40 * time.Millisecond)
		var earlier sync.WaitGroup
		earlier.Go(func() { g.readReplica(replica) })
		time.Sleep(5 * time.Millisecond)
		if out, err := g.do("SET k new"); err != nil || out != "+OK\r\n" {
			t.Fatalf("%q, %v", out, err)
		}
		if got := g.readReplica(replica); !strings.Contains(got, "new") {
			t.Errorf("read %q after SET k new was acknowledged", got)
		}
		earlier.Wait()
	})
}

// Reads that come at the same time ask the leader together, and one whose client goes away takes
// nobody's answer along.
func TestReplicaReadsAskTogether(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l, replica := g.late(10 * time.Millisecond)
		var asked atomic.Int32
		l.dep.Bus.Handle(l.method(readIndexMethod),
			func(ctx context.Context, from bus.Identity, body []byte) ([]byte, error) {
				asked.Add(1)
				return l.serveReadIndex(ctx, from, body)
			})
		gone, leave := context.WithCancel(context.Background())
		var all sync.WaitGroup
		all.Go(func() {
			get := g.op("GET k")
			_, _ = replica.ReadReplica(gone, &get, new(resp.Writer), 0)
		})
		time.Sleep(time.Millisecond)
		leave()
		for range 100 {
			all.Go(func() {
				if got := g.readReplica(replica); !strings.Contains(got, "old") {
					t.Errorf("read %q", got)
				}
			})
		}
		all.Wait()
		if n := asked.Load(); n > 2 {
			t.Errorf("the leader was asked %d times", n)
		}
	})
}

// What a client has read on the leader it reads on replicas too, also if the leader is still busy
// with the entry that wrote it.
func TestReplicasShowWhatTheLeaderHasShown(t *testing.T) {
	var began, free chan struct{}
	stand := &command.Spec{Name: "stand", Arity: 2, Flags: command.Write, Do: command.Plain(
		func(c *command.Ctx) {
			select {
			case began <- struct{}{}:
			default:
			}
			<-free
			c.W.OK()
		})}
	inBubbleWith(t, "a b c", []*command.Spec{stand}, func(t *testing.T, g *trio) {
		l, done := g.leader(), make(chan error, 1)
		g.readByLease() // so that a read needs no waiting
		atOnce, cancel := context.WithCancel(context.Background())
		cancel()
		for range 100 {
			g.applied()
			began, free = make(chan struct{}), make(chan struct{})
			before := l.Machine().Applied()
			go func() {
				ops := []fsm.Op{g.op("INCR n"), g.op("STAND x")}
				done <- l.Do(&fsm.Request{Ops: ops, W: new(resp.Writer)})
			}()
			<-began
			get := g.op("GET n")
			shown := l.Read(atOnce, &get, new(resp.Writer)) == nil
			index, err := l.readIndex(atOnce)
			close(free)
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			if !shown || err != nil { // the others know of the entry already, and reads wait for it
				continue
			}
			if index <= before {
				t.Errorf("replicas answer with entry %d, and the leader has shown more", index)
			}
			return
		}
		t.Error("the leader never shows what it is busy with")
	})
}
