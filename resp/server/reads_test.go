package server

import (
	"bytes"
	"reflect"
	"strings"
	"sync"
	"testing"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// lender is a Peeker whose proofs hold or not as the test says.
type lender struct {
	shard *machineShard
	mu    sync.Mutex
	term  uint64
	asked []uint64 // terms that proofs were asked for
	holds func()   // called by LeaseValid, which then fails; nil: it holds
	ahead []string // the keys of each Prefetch
	peeks int
	most  int // no more peeks are served; 0: all are
}

var (
	_ Peeker = (*lender)(nil)
	_ Proof  = (*lender)(nil)
)

func (l *lender) Peek(op *fsm.Op, w *resp.Writer, now int64) (Proof, uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.peeks++
	if l.most > 0 && l.peeks > l.most {
		return nil, 0
	}
	if l.shard.machine.View(op, w, now) != fsm.Served {
		return nil, 0
	}
	return l, l.term
}

func (*lender) PeekReplica(*fsm.Op, *resp.Writer, ReadIndex) bool { return false }

func (l *lender) Prefetch(_ uint32, keys [][]byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ahead = append(l.ahead, string(bytes.Join(keys, []byte(" "))))
}

func (l *lender) LeaseValid(term uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.asked = append(l.asked, term)
	if l.holds != nil {
		l.holds()
		return false
	}
	return term == l.term
}

// lend makes the fixture's shard a Peeker.
func (f *fixture) lend() *lender {
	l := &lender{shard: f.shard, term: 7}
	f.server.peeker = l
	return l
}

// write changes the state as another client's entry does.
func (f *fixture) write(words ...string) {
	args := make([][]byte, len(words))
	for i, w := range words {
		args[i] = []byte(w)
	}
	spec, _ := f.server.table.Resolve(args)
	w := &resp.Writer{}
	if err := f.shard.apply(&fsm.Request{W: w,
		Ops: []fsm.Op{{Spec: spec, Args: args,
			Slot: int32(slotmap.KeySlot(args[1]))}}}); err != nil {
		f.t.Error(err)
	}
}

// The reads of a pipeline share one proof.
func TestReadsShareAProof(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		l := f.lend()
		c := f.dial()
		c.want("+OK|", "SET n 1")
		f.shard.taken()
		c.want("$1|1|$1|1|:1|", "GET n", "GET n", "EXISTS n")
		if _, reads := f.shard.taken(); len(reads) != 0 ||
			!reflect.DeepEqual(l.asked, []uint64{7}) {
			t.Errorf("reads %v, proofs %v", reads, l.asked)
		}
	})
}

// The shard is told once of the keys that stand behind a read, if there are enough of them.
func TestKeysOfAPipelineArePrefetched(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		l := f.lend()
		c := f.dial()
		for _, keys := range []string{"a", "ab", "abcde"} {
			var requests []string
			for _, key := range keys {
				requests = append(requests, "*2\r\n$6\r\nEXISTS\r\n$1\r\n"+string(key))
			}
			c.want(strings.Repeat(":0|", len(keys)), requests...)
		}
		if want := []string{"a b c d e"}; !reflect.DeepEqual(l.ahead, want) {
			t.Errorf("prefetched %q, want %q", l.ahead, want)
		}
	})
}

// Without a proof all of them are read again, each in its place, and what was seen first does not
// leave.
func TestReadsWithoutProofAreReadAgain(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		l := f.lend()
		c := f.dial()
		c.want("+OK|", "SET n 1")
		l.holds = func() { f.write("SET", "n", "22") }
		c.want("$2|22|-ERR unknown command 'NOSUCH', with args beginning with: |$2|22|:1|", "GET n",
			"NOSUCH", "GET n", "EXISTS n")
		f.shard.fault = ErrNotRun
		c.wantLater("-TRYAGAIN Multiple keys request during rehashing of slot|-ERR unknown "+
			"command 'NOSUCH', with args beginning with: |", "GET n", "NOSUCH")
	})
}

// What they are changed to is not taken for the reply of the command behind them.
func TestReadsThatAreReadAgainAreNotCounted(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		l := f.lend()
		c := f.dial()
		c.want("+OK|", "SET n 1")
		l.holds = func() { f.write("SET", "n", "12-an error?") } // where the first reply ended
		c.want("$12|12-an error?|+PONG|", "GET n", "PING")
		f.write("SET", "n", "1")
		l.most = l.peeks + 1
		c.want("$12|12-an error?|:0|", "GET n", "STRLEN nosuch")
		for _, name := range []string{"ping", "strlen"} {
			stat := f.server.history.Stat(nil, f.server.table.Find([]byte(name)))
			if calls, failed := stat.Calls.Load(), stat.Failed.Load(); calls != 1 || failed != 0 {
				t.Errorf("%s was called %d times, and failed %d times", name, calls, failed)
			}
		}
	})
}

// The same holds for a transaction of reads with commands of the frontend in it.
func TestTransactionWithoutProofIsReadAgain(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		l := f.lend()
		c := f.dial()
		c.want("+OK|", "SET n 1")
		l.holds = func() { f.write("SET", "n", "22") }
		c.want("+OK|+QUEUED|+QUEUED|+QUEUED|+QUEUED|*4|$2|22|+OK|$1|x|$2|22|+PONG|",
			"MULTI", "GET n", "CLIENT SETNAME x", "CLIENT GETNAME", "GET n", "EXEC", "PING")
		f.shard.fault = ErrNotRun
		c.wantLater("+OK|+QUEUED|+QUEUED|-TRYAGAIN Multiple keys request during rehashing of "+
			"slot|+PONG|",
			"MULTI", "GET n", "PING", "EXEC", "PING")
	})
}

// A read is proved before a write behind it takes effect: afterwards it could only be read again
// too late.
func TestReadsAreProvedBeforeWrites(t *testing.T) {
	for _, behind := range []string{"SET n 2", "FLUSHALL", "CLIENT SETNAME x"} {
		bubble(t, func(t *testing.T, f *fixture) {
			l := f.lend()
			c := f.dial()
			c.want("+OK|", "SET n 1")
			l.holds = func() {}
			c.want("$1|1|+OK|", "GET n", behind)
		})
	}
}

// A new term in the middle of a pipeline: what was read in the old one is proved for that one.
func TestReadsOfTwoTerms(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		l := f.lend()
		c := f.dial()
		c.want("+OK|", "SET n 1")
		f.server.checks = append(f.server.checks, check{"term", func(c *Conn, q *call) string {
			if q.spec.Name == "strlen" {
				l.mu.Lock()
				l.term = 8
				l.mu.Unlock()
			}
			return ""
		}})
		f.shard.taken()
		c.want("$1|1|:1|$1|1|", "GET n", "STRLEN n", "GET n")
		if want := []uint64{7, 8}; !reflect.DeepEqual(l.asked, want) {
			t.Errorf("proofs of %v, want %v", l.asked, want)
		}
		// again, and with its own proof
		if _, reads := f.shard.taken(); !reflect.DeepEqual(reads, []string{"get", "strlen"}) {
			t.Errorf("reads %v", reads)
		}
	})
}
