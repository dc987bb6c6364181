package server

import (
	"bytes"
	"context"
	"reflect"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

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
	holds func()   // called by Proved, which then fails; nil: it holds
	fails bool     // from a Proved that has failed until AwaitProof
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

func (*lender) Ticket() (ticket, member uint64) { return 0, 1 }

func (l *lender) Proved(term, _ uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.fails {
		l.asked = append(l.asked, term)
		if l.holds != nil {
			l.holds()
		}
		l.fails = l.holds != nil || term != l.term
	}
	return !l.fails
}

func (*lender) RequestProof(_, _ uint64, then func()) { then() }

func (l *lender) AwaitProof(context.Context, uint64, uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fails = false
	return false
}

// lend makes the fixture's shard a Peeker.
func (f *fixture) lend() *lender {
	l := &lender{shard: f.shard, term: 7}
	usePeeker(f.server, l)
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
		c.want("$1|1|$1|1|:1|", "GET n", "GETRANGE n 0 0", "EXISTS n")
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
		c.wantLater(notRun(resp.ErrTryAgain)+"-ERR unknown "+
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
		c.wantLater("+OK|+QUEUED|+QUEUED|"+notRun(resp.ErrTryAgain)+"+PONG|",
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

// roundProof is a Peeker whose proofs take a round, which ends when the test says so.
type roundProof struct {
	*lender
	rounds  uint64   // that have ended; each covers the tickets before it
	waiters []func() // of the present round
	awaited int      // calls of AwaitProof
}

func (f *fixture) proveByRounds() *roundProof {
	p := &roundProof{lender: f.lend()}
	usePeeker(f.server, p)
	return p
}

func (p *roundProof) Peek(op *fsm.Op, w *resp.Writer, now int64) (Proof, uint64) {
	_, term := p.lender.Peek(op, w, now)
	return p, term
}

func (p *roundProof) Ticket() (ticket, member uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.rounds, 1
}

func (p *roundProof) Proved(_, ticket uint64) bool {
	now, _ := p.Ticket()
	return now > ticket
}

func (p *roundProof) RequestProof(_, _ uint64, then func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiters = append(p.waiters, then)
}

func (p *roundProof) AwaitProof(_ context.Context, term, ticket uint64) bool {
	done := make(chan struct{})
	p.RequestProof(term, ticket, func() { p.awaited++; close(done) })
	<-done
	return true
}

// endRound ends the round for which all wait by now.
func (p *roundProof) endRound() {
	synctest.Wait()
	p.mu.Lock()
	p.rounds++
	waiters := p.waiters
	p.waiters = nil
	p.mu.Unlock()
	for _, then := range waiters {
		then()
	}
	synctest.Wait()
}

// The reads of many connections, and all of a long pipeline, share a round. No reply leaves before
// it has ended, and no goroutine waits for it. What is sent later needs another round.
func TestReadsShareARound(t *testing.T) {
	looped(t, func(t *testing.T, f *fixture) {
		p := f.proveByRounds()
		f.write("SET", "n", "1")
		clients, lengths := []*client{f.dial(), f.dial(), f.dial()}, []int{1, 16, 2 * maxDirect}
		for range 2 {
			for i, c := range clients {
				c.send(strings.Repeat("GET n\r\n", lengths[i]))
				if got := c.take(); got != "" {
					t.Errorf("before the round: %.50q", got)
				}
			}
			f.dial().want("+PONG|", "PING")
			p.endRound()
			for i, c := range clients {
				if got := c.take(); got != strings.Repeat("$1|1|", lengths[i]) {
					t.Errorf("%d reads: %.50q, %d bytes", lengths[i], got, len(got))
				}
			}
		}
		if p.awaited != 0 {
			t.Errorf("%d goroutines have waited", p.awaited)
		}
	})
}

// What stands behind a read takes effect after the round, and needs no second one.
func TestCommandsWaitForTheRoundBeforeThem(t *testing.T) {
	for pipeline, want := range map[string]string{
		"GET n\r\nINCR n\r\nGET n\r\n":           "$1|1|:2|$1|2|",
		"GET n\r\nPING\r\nGET n\r\n":             "$1|1|+PONG|$1|1|",
		"GET n\r\nINCR n\r\nKEYS *\r\nGET n\r\n": "$1|1|:2|*1|$1|n|$1|2|",
	} {
		bubble(t, func(t *testing.T, f *fixture) {
			p := f.proveByRounds()
			f.write("SET", "n", "1")
			f.shard.taken()
			c := f.dial()
			c.send(pipeline)
			got := c.take()
			if writes, _ := f.shard.taken(); got != "" || len(writes) > 0 {
				t.Errorf("%q, before the round: %q, writes %v", pipeline, got, writes)
			}
			p.endRound()
			if got := c.take(); got != want {
				t.Errorf("%q: got %q, want %q", pipeline, got, want)
			}
		})
	}
}
