package server

import (
	"bytes"
	"context"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How a transaction reaches the group: through the log if it writes, as a read if not, not at all
// if nothing of it is the state machine's.
func TestTransactionPaths(t *testing.T) {
	tests := []struct {
		lines   []string
		batches [][]string
		reads   []string
	}{
		{[]string{"MULTI", "SET k 1", "GET k", "EXEC"}, [][]string{{"exec"}}, nil},
		{[]string{"MULTI", "GET k", "PING", "EXEC"}, nil, []string{"exec"}},
		{[]string{"MULTI", "PING", "CLIENT ID", "EXEC"}, nil, nil},
		{[]string{"WATCH k", "MULTI", "PING", "EXEC"}, nil, []string{"exec"}},
		{[]string{"MULTI", "EXEC"}, nil, nil},
		{[]string{"MULTI", "EVAL x 1 k", "EXEC"}, [][]string{{"exec"}}, nil},
		{[]string{"MULTI", "EVAL_RO x 1 k", "EXEC"}, nil, []string{"exec"}},
		{[]string{"MULTI", "EVALSHA ffff 1 k", "EXEC"}, nil, nil},
		{[]string{"SET k 1", "MULTI", "SET k 2", "EXEC", "GET k", "MULTI", "GET k", "EXEC"},
			[][]string{{"set", "local", "exec", "get", "local"}},
			[]string{"exec"}},
	}
	for _, tt := range tests {
		t.Run(strings.Join(tt.lines, " "), func(t *testing.T) {
			bubble(t, func(t *testing.T, f *fixture) {
				f.dial().do(tt.lines...)
				batches, reads := f.shard.taken()
				if !reflect.DeepEqual(batches, tt.batches) || !reflect.DeepEqual(reads, tt.reads) {
					t.Errorf("batches %v reads %v, want %v %v", batches, reads, tt.batches,
						tt.reads)
				}
			})
		})
	}
}

// The frontend's commands in transactions run when those are over, in order, and answer in their
// places.
func TestFrontCommandsInTransactions(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		c.want("+OK|+QUEUED|+QUEUED|+QUEUED|+QUEUED|*4|+OK|:1|$1|x|$1|5|"+
			":6|"+
			"+OK|+QUEUED|+QUEUED|+QUEUED|*3|+PONG|:7|$1|x|"+
			"$1|7|",
			"MULTI", "CLIENT SETNAME x", "CLIENT ID", "CLIENT GETNAME", "ECHO 5", "EXEC",
			"INCRBY n 6",
			"MULTI", "PING", "INCR n", "CLIENT GETNAME", "EXEC",
			"GET n")
	})
}

// A transaction that did not run did not run the frontend's commands either.
func TestTransactionThatDoesNotRun(t *testing.T) {
	for outcome, reply := range map[error]string{ErrNotRun: resp.NotRunFor(resp.ErrTryAgain),
		ErrIndeterminate: resp.ErrIndeterminate} {
		bubble(t, func(t *testing.T, f *fixture) {
			f.shard.do = func(context.Context, *fsm.Request) error { return outcome }
			f.dial().wantLater("+OK|+QUEUED|+QUEUED|-"+reply+"|$-1|", "MULTI", "INCR n",
				"CLIENT SETNAME x", "EXEC", "CLIENT GETNAME")
		})
	}
	bubble(t, func(t *testing.T, f *fixture) {
		c, other := f.dial(), f.dial()
		c.want("+OK|", "WATCH k")
		other.want("+OK|", "SET k 1")
		c.want("+OK|+QUEUED|+QUEUED|*-1|$-1|", "MULTI", "INCR n", "CLIENT SETNAME x", "EXEC",
			"CLIENT GETNAME")
		c.want("+OK|", "WATCH k")
		other.want("+OK|", "SET k 2")
		c.want("+OK|+QUEUED|+QUEUED|*-1|$-1|", "MULTI", "GET n", "CLIENT SETNAME x", "EXEC",
			"CLIENT GETNAME")
	})
}

// A watched key whose slot has gone to another group may have been changed there.
func TestWatchedKeyWhoseSlotIsGone(t *testing.T) {
	for _, command := range []string{"INCR n", "GET n"} {
		bubble(t, func(t *testing.T, f *fixture) {
			c := f.dial()
			c.want("+OK|+OK|", "SET k 1", "WATCH k")
			slot := slotmap.KeySlot([]byte("k"))
			f.shard.gate(t, fsm.GateChange{From: slot, To: slot, Gate: fsm.GateNone, Epoch: 2})
			c.want("+OK|+QUEUED|*-1|", "MULTI", command, "EXEC")
		})
	}
}

// The only command in the watched key's slot does not reach the state machine, which so has no
// reason of its own to ask that slot's gate.
func TestWatchedSlotIsGoneInTransactionOfSeveralSlots(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		got := c.do("WATCH a") + c.do("MULTI") + c.do("SPUBLISH a x") + c.do("SET b 1")
		slot := slotmap.KeySlot([]byte("a"))
		f.shard.gate(t, fsm.GateChange{From: slot, To: slot, Epoch: 2})
		got += c.do("EXEC") + c.do("EXISTS b")
		if want := "+OK|+OK|+QUEUED|+QUEUED|*-1|:0|"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}, "--cluster-allow-cross-slot", "yes")
}

// A client whose reply is too long is closed, but its transaction has been committed: the commands
// of the frontend in it run too.
func TestTransactionWithTooLongReplyRunsWhole(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		c.do("SETRANGE long 100000 x", "ACL SETUSER bob on nopass")
		c.do("MULTI", "INCR {long}n", "GET long", "GET long", "ACL DELUSER bob")
		c.want("<closed>", "EXEC")
		f.dial().want("$1|1|*1|$7|default|", "GET {long}n", "ACL USERS")
	}, "--client-output-buffer-limit", "normal", "1kb", "0", "0")
}

// What is routed elsewhere when it is queued spoils the transaction; what has moved since then is
// routed by EXEC.
func TestTransactionRouting(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.addPartner()
		c := f.dial()
		c.want("+OK|+QUEUED|", "MULTI", "INCR n")
		f.shard.setLeader(nodePartner)
		c.want("-MOVED 3432 10.0.0.2:7002|-ERR EXEC without MULTI|", "EXEC", "EXEC")
		c.want("+OK|-MOVED 3432 10.0.0.2:7002|+QUEUED|-EXECABORT Transaction discarded because "+
			"of previous errors.|", "MULTI", "GET n", "PING", "EXEC")
		c.want("+OK|+OK|+QUEUED|+QUEUED|*2|$-1|:0|", "READONLY", "MULTI", "GET n", "DBSIZE", "EXEC")
		c.want("+OK|-READONLY You can't write against a read only replica.|-EXECABORT "+
			"Transaction discarded because of previous errors.|", "MULTI", "FLUSHALL", "EXEC")
		c.want("+OK|+QUEUED|*1|$9|eval_ro x|", "MULTI", "EVAL x 1 n", "EXEC")
		f.shard.setLeader("")
		c.want("+OK|", "READWRITE")
		c.wantLater("+OK|-CLUSTERDOWN The cluster is down|-EXECABORT Transaction discarded "+
			"because of previous errors.|", "MULTI", "GET n", "EXEC")
	})
}

// ASKING holds for one command, or for the transaction that follows it.
func TestAsking(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.addPartner()
		n := []slotmap.Range{{Start: 3432, End: 3432}} // its gate stays open
		f.topology.change(t, slotmap.UnassignSlots(groupSelf, n, true),
			slotmap.AssignSlots(groupOther, n))
		const moved = "-MOVED 3432 1.2.3.4:9999|"
		c := f.dial()
		c.want("+OK|:1|"+moved+"+OK|+PONG|"+moved+"+OK|+OK|:2|",
			"ASKING", "INCR n", "INCR n", "ASKING", "PING", "INCR n", "ASKING", "ASKING", "INCR n")
		c.want("+OK|+OK|+QUEUED|*1|:3|"+moved, "ASKING", "MULTI", "INCR n", "EXEC", "INCR n")
	})
}

func TestTransactionLimits(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		c.do("MULTI")
		big := strings.Repeat("x", 8<<20)
		got := ""
		for range 9 {
			c.send("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$8388608\r\n" + big + "\r\n")
			got += c.take()
		}
		if !strings.Contains(got, errTransactionTooLarge) {
			t.Errorf("got %q", got)
		}
		c.want("-"+resp.ErrExecAbort+"|$-1|", "EXEC", "GET k")
	})
}

// EVALSHA makes a transaction longer than what was queued; WATCH does, too.
func TestTransactionTooLargeAtExec(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		script := strings.Repeat("x", 10<<20)
		c.send("*3\r\n$6\r\nSCRIPT\r\n$4\r\nLOAD\r\n$10485760\r\n" + script + "\r\n")
		sha := strings.Split(c.take(), "|")[1]
		c.do("MULTI")
		for range 7 {
			c.do("EVALSHA " + sha + " 1 k")
		}
		c.want("-"+errTransactionTooLarge+"|+PONG|", "EXEC", "PING")
	})
}

// preparer notes the writes that it was to prepare.
type preparer struct{ lines []string }

func (p *preparer) TakesLong(op *fsm.Op) bool { return len(op.Args) > 3 }

func (p *preparer) Prepare(_ context.Context, op *fsm.Op, _ func()) {
	p.lines = append(p.lines, string(bytes.Join(op.Args, []byte(" "))))
}

// Writes that take long are prepared, and so is the first one of a transaction.
func TestLongWritesArePrepared(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		p := &preparer{}
		usePreparer(f.server, p)
		c := f.dial()
		c.do("SADD {k}a 1 2", "SADD {k}b 2 3", "SUNIONSTORE {k}x {k}a", "SUNIONSTORE {k}x {k}a {k}b")
		c.want("+OK|+QUEUED|+QUEUED|+QUEUED|*3|:2|:1|:3|", "MULTI", "SINTERSTORE {k}y {k}a",
			"SDIFFSTORE {k}y {k}a {k}b", "SUNIONSTORE {k}x {k}a {k}b", "EXEC")
		want := []string{"SUNIONSTORE {k}x {k}a {k}b", "SDIFFSTORE {k}y {k}a {k}b"}
		if !slices.Equal(p.lines, want) {
			t.Errorf("prepared %q, want %q", p.lines, want)
		}
	})
}

// The watcher may have read the key while it was there.
func TestWatchedKeyComesAndGoes(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c, other := f.dial(), f.dial()
		const aborted, ran = "+OK|+QUEUED|*-1|", "+OK|+QUEUED|*1|+OK|"
		c.want("+OK|", "WATCH k")
		other.want("+OK|", "SET k 1")
		c.want("$1|1|", "GET k")
		other.want(":1|+OK|", "DEL k", "WATCH k")
		c.want(aborted, "MULTI", "SET k 2", "EXEC")
		other.want(ran, "MULTI", "SET {k}other 2", "EXEC") // its watch began later
		c.want("+OK|:1|:1|"+aborted, "WATCH k", "SADD k a", "SREM k a", "MULTI", "SET k 2", "EXEC")
		c.want("+OK|+OK|"+ran, "WATCH k", "FLUSHALL", "MULTI", "SET {k}other 2", "EXEC")

		c.want("+OK|", "WATCH k") // it may come and go in another group
		f.shard.gates(t, fsm.GateNone, 2)
		f.shard.gates(t, fsm.GateOwned, 3)
		c.want(aborted, "MULTI", "SET k 2", "EXEC")

		c.want("+OK|+OK|", "WATCH k", "UNWATCH")
		other.do("WATCH k", "QUIT")
		if f.shard.events.Absent().Watched() {
			t.Error("a watch has not ended")
		}
	})
}
