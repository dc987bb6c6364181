package server

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/redoubtdb/redoubt/fsm"
)

// reservingPreparer is a slowPreparer whose keys have changed.
type reservingPreparer struct{ slowPreparer }

func (p reservingPreparer) Prepare(_ context.Context, _ *fsm.Op, reserve func()) {
	reserve()
	<-p.hold
}

// Writers of a reserved key run after the long write. Its readers, and other keys, do not wait.
func TestReservation(t *testing.T) {
	const store, queued = "SUNIONSTORE {k}to {k}s", "+OK|+QUEUED|*1|:1|"
	multi := func(line string) string { return "MULTI\r\n" + line + "\r\nEXEC" }
	for _, c := range []struct{ long, reply, waits, waited, free string }{
		{store, ":1|", "SADD {k}s b", ":1|", "{k}other"},
		{multi(store), queued, multi("SADD {k}s b"), queued, "{k}other"},
		{store, ":1|", "SMOVE {k}s {k}t a", ":1|", "{k}other"},
		{"SORT {k}s BY {k}* STORE {k}to", ":1|", "SET {k}a x", "+OK|", "elsewhere"},
	} {
		bubble(t, func(t *testing.T, f *fixture) {
			hold := make(chan struct{})
			usePreparer(f.server, reservingPreparer{slowPreparer{hold}})
			long, writer, other := f.dial(), f.dial(), f.dial()
			writer.want(":1|", "SADD {k}s a")
			long.send(c.long + "\r\n")
			synctest.Wait()
			writer.send(c.waits + "\r\n")
			synctest.Wait()
			other.want("+OK|:1|", "SET "+c.free+" 1", "SCARD {k}s")
			close(hold)
			long.want(c.reply)
			writer.want(c.waited)
			other.want(":1|", "SADD {k}s c")
		})
	}
}

// Two clients want to wait for a reserved key, and the first hangs up. It takes nothing.
func TestHangUpDuringAReservation(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		hold := make(chan struct{})
		usePreparer(f.server, reservingPreparer{slowPreparer{hold}})
		long, gone, stays := f.dial(), f.dial(), f.dial()
		long.want(":2|", "RPUSH {k}s 1 2")
		long.want("", "SORT {k}s STORE {k}to")
		gone.want("", "BLPOP {k}to 0")
		stays.want("", "BLPOP {k}to 0")
		_ = gone.nc.Close()
		synctest.Wait()
		close(hold)
		stays.want("*2|$5|{k}to|$1|1|")
		long.want(":2|:1|", "LLEN {k}to")
	})
}
