package server

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// These tests take one right away from a user whose client is waiting for something.

// revokeElsewhere changes the rules of the user "me" as another node does.
func (f *fixture) revokeElsewhere(t *testing.T, rules string) {
	me := &slotmap.User{Name: "me", Rules: "on nopass +@all ~* &* " + rules}
	f.topology.change(t, slotmap.ChangeUsers([]*slotmap.User{me}, nil, f.topology.Map().Version))
	synctest.Wait()
}

// A waiting pop takes no element without the right to, and goes on waiting if it still has it.
func TestWaitingPopLosesItsRight(t *testing.T) {
	for rules, want := range map[string]string{
		"-blpop":             "<closed>",
		"resetkeys ~other":   "<closed>",
		"resetkeys %R~l":     "<closed>",
		"-get resetkeys ~l*": "*2|$1|l|$1|x|",
	} {
		for _, elsewhere := range []bool{false, true} {
			bubble(t, func(t *testing.T, f *fixture) {
				owner, c := f.dial(), f.dialAsMe()
				c.do("BLPOP l 0")
				if elsewhere {
					f.revokeElsewhere(t, rules)
				} else {
					owner.want("+OK|", "ACL SETUSER me "+rules)
				}
				owner.want(":1|", "RPUSH l x")
				c.wantInTheEnd(t, want)
				if want == "<closed>" {
					owner.want(":2|", "RPUSH l y")
				}
			})
		}
	}
}

// lateReads is a Shard whose reads wait a second for a processor.
type lateReads struct{ Shard }

func (s lateReads) Read(ctx context.Context, op *fsm.Op, w *resp.Writer, o ReadOptions) error {
	time.Sleep(time.Second) // virtual
	return s.Shard.Read(ctx, op, w, o)
}

// A read that has waited does not tell what was written after its user lost the key.
func TestWaitingReadLosesItsRight(t *testing.T) {
	for _, requests := range [][]string{{"GET k"}, {"MULTI", "GET k", "EXEC"}} {
		for rules, tells := range map[string]bool{"resetkeys ~other": false, "resetkeys ~k": true} {
			bubble(t, func(t *testing.T, f *fixture) {
				owner, c := f.dial(), f.dialAsMe()
				f.server.shard = lateReads{f.shard}
				c.do(requests...)
				owner.want("+OK|+OK|", "ACL SETUSER me "+rules, "SET k later")
				time.Sleep(time.Minute) // virtual
				if got := c.take(); strings.Contains(got, "later") != tells {
					t.Errorf("%q with %s: got %q", requests, rules, got)
				}
			})
		}
	}
}

// A write that has waited for a reserved key does not run once its user has lost that key.
func TestWaitingWriteLosesItsRight(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		owner, c := f.dial(), f.dialAsMe()
		owner.want("+OK|", "SET k first")
		ended := make(chan struct{})
		f.server.reserved.Store(
			&reservation{keys: map[string]bool{"k": true}, slot: fsm.NoSlot, ended: ended})
		c.do("SET k second GET")
		owner.want("+OK|", "ACL SETUSER me resetkeys")
		close(ended)
		c.wantInTheEnd(t, "<closed>")
		owner.want("$5|first|", "GET k")
	})
}

// A subscriber gets no message of a channel that it has lost, even before its node has looked at
// its subscriptions. A monitor gets no line.
func TestListenerLosesItsRight(t *testing.T) {
	for request, rules := range map[string]string{
		"SUBSCRIBE c": "resetchannels", "PSUBSCRIBE c*": "resetchannels &c", "MONITOR": "-monitor",
	} {
		bubble(t, func(t *testing.T, f *fixture) {
			owner, c := f.dial(), f.dialAsMe()
			c.do(request)
			told := f.topology.changed
			f.topology.changed = make(chan struct{}) // the watchers are late
			f.revokeElsewhere(t, rules)
			owner.do("PUBLISH c secret")
			close(told)
			c.wantInTheEnd(t, "<closed>")
		})
	}
}
