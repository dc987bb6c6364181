package server

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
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
