package forward

import (
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
)

// Blocking commands.
//
// Such a command is a piece by itself, with up to two outcomes. The first says that it has left a
// waiter, and has the command as the group keeps it, with XREAD's $ resolved. The proxy then hands
// the request back, and keeps the job with a request of its own. The second says how the wait has
// ended. If that was by a new term, a migration or the end of the link, nothing was taken, and the
// job is routed again with the time that is left.
//
// A withdrawal follows its command into the same link, ahead of all later pushes. It is answered
// when the job ends, which may still be with an element. A job that is in no link ends when it is
// next routed.

// wait is the part of a job that only a blocking command has. While the job is in a link, Proxy.mu
// guards it; withdrawals always.
type wait struct {
	client      *fsm.Waiting
	begun       bool      // the command has left a waiter, and its request was handed back
	args        [][]byte  // by which it is renewed
	until       time.Time // zero: for ever
	withdrawals []withdrawal
}

// withdrawal is a request that ends a wait.
type withdrawal struct {
	request *fsm.Request
	tell    func(err error)
}

func (d withdrawal) how() fsm.Ending { return d.request.Ops[0].Ending() }

// answer tells whether the withdrawal has ended the wait.
func (d withdrawal) answer(ended bool) {
	d.request.W.Int(int64(bit(ended, 1)))
	d.tell(nil)
}

func (s *pass) withdraw(client *fsm.Waiting, d withdrawal) {
	s.mu.Lock()
	j := s.waits[client]
	if j != nil {
		j.wait.withdrawals = append(j.wait.withdrawals, d)
		if j.link != nil {
			s.buf = appendNumbers(s.buf[:0], j.number)
			s.send(j.link, kindWithdraw)
		}
	}
	s.mu.Unlock()
	if j == nil {
		d.answer(false)
	}
}

// withdrawn returns how the first withdrawal wants the wait to end. Proxy.mu is held.
func (j *job) withdrawn() (how fsm.Ending, yes bool) {
	if j.wait == nil || len(j.wait.withdrawals) == 0 {
		return 0, false
	}
	return j.wait.withdrawals[0].how(), true
}

// onlyReads reports whether it is harmless to run the piece twice, as it is for XREAD BLOCK.
func (j *job) onlyReads() bool {
	op := &j.request.Ops[j.next]
	return !j.writes || op.Waits && op.Spec.Flags.Has(command.ReadOnly)
}

// waitsNow takes the outcome that says that the command has left a waiter. It returns what hands
// the request back, or nil if that has been done. The caller owns the job or holds Proxy.mu.
func (j *job) waitsNow(c *fsm.Receipt) (tell func(err error)) {
	w, r := j.wait, j.request
	if w.begun {
		return nil
	}
	w.begun, w.args = true, fsm.CloneArgs(c.Args)
	if c.Millis > 0 && c.Millis < maxWaitMillis {
		w.until = time.Now().Add(time.Duration(c.Millis) * time.Millisecond)
	}
	op := &r.Ops[j.next]
	j.request = &fsm.Request{W: r.W.Fresh(), Client: r.Client, Ops: []fsm.Op{{
		Spec: op.Spec, Args: w.args, Slot: op.Slot, Database: op.Database, Waits: true,
	}}}
	j.next, j.end = 0, 1
	w.client.SetWaits()
	return j.tell
}

// maxWaitMillis is a time-out of a hundred years. A longer one may not fit into a time.Duration.
const maxWaitMillis = 100 * 365 * 24 * 60 * 60 * 1000

// settleWait takes the outcome that says how the waiter has ended.
func (j *job) settleWait(o *outcome) {
	switch p := j.proxy; {
	case o.How == fsm.EndTimeout:
		j.endWait(fsm.EndTimeout, nil)
	case o.How == fsm.EndServed && string(o.Reply) != "-"+resp.ErrServedLooked+"\r\n" &&
		!(o.NoReply && j.onlyReads()):
		j.take(o, j.end)
	default:
		j.since = time.Now()
		p.again(j)
	}
}

// renew prepares a blocking command that has no waiter anywhere to be sent again. It reports false
// if it has ended the job instead.
func (j *job) renew(now time.Time) bool {
	w := j.wait
	j.proxy.mu.Lock()
	how, withdrawn := j.withdrawn()
	j.proxy.mu.Unlock()
	switch {
	case withdrawn:
	case w.client.IsGone():
		how = fsm.EndGone
	case w.until.IsZero():
		return true
	case !now.Before(w.until):
		how = fsm.EndTimeout
	default:
		op := &j.request.Ops[0]
		op.Args = op.Spec.WithTimeout(w.args, w.until.Sub(now).Milliseconds()+1)
		return true
	}
	j.endWait(how, nil)
	return false
}

// endWait ends the job of a blocking command, and answers its withdrawals.
func (j *job) endWait(how fsm.Ending, reply *resp.Writer) {
	p, w := j.proxy, j.wait
	p.mu.Lock()
	delete(p.waits, w.client)
	p.mu.Unlock()
	if w.begun || how != fsm.EndServed {
		w.client.SetWaits()
		w.client.End(how, reply)
	}
	if !w.begun {
		j.tell(nil)
	}
	for i, d := range w.withdrawals {
		d.answer(i == 0 && how == d.how())
	}
}

// waiter is a blocking command at the leader.
type waiter struct {
	fsm.Waiting
	session *session
	number  uint64

	mu        sync.Mutex // guards what follows; held while an outcome is sent, to keep their order
	waits     bool       // the first outcome has been sent
	withdrawn bool
	end       *outcome // it may come before the first
}

func (s *session) newWaiter(p *piece) *waiter {
	w := &waiter{session: s, number: p.number}
	w.End, w.Gone = w.ended, s.hasEnded
	p.request.Waiting = &w.Waiting
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waiters[p.number] = w
	return w
}

// told sends the outcome of the command.
func (w *waiter) told(o *outcome) {
	s := w.session
	w.mu.Lock()
	defer w.mu.Unlock()
	s.send(kindOutcome, o.appendHead(nil), o.Reply)
	switch w.waits = o.Kind == fsm.ReceiptWaits; {
	case !w.waits:
		w.forget()
	case w.end != nil:
		w.sendEnd()
	case w.withdrawn: // that withdrawal may have reached the group before the command
		go func() {
			r, tell := w.withdraw()
			s.log.Submit([]*fsm.Request{r}, []func(err error){tell})
		}()
	}
}

// ended is fsm.Waiting.End.
func (w *waiter) ended(how fsm.Ending, reply *resp.Writer) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.end != nil || how == fsm.EndUnknown { // the tunnel has ended, and the proxy will ask
		return
	}
	w.end = &outcome{Receipt: fsm.Receipt{Number: w.number, Kind: fsm.ReceiptEnded, How: how}}
	if reply != nil {
		w.end.setReply(reply)
	}
	if w.waits {
		w.sendEnd()
	}
}

func (w *waiter) sendEnd() {
	w.session.sendInOrder(kindOutcome, w.end.appendHead(nil), w.end.Reply)
	w.session.flushSoon()
	w.forget()
}

func (w *waiter) forget() {
	s := w.session
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.waiters, w.number)
}

// withdraw returns the request that ends the wait. If that fails the session ends, which ends all
// its waits.
func (w *waiter) withdraw() (*fsm.Request, func(err error)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.withdrawn = true
	r := &fsm.Request{Ops: []fsm.Op{w.Withdraw(fsm.EndGone)}, W: &resp.Writer{}}
	return r, func(err error) {
		if err != nil {
			w.session.cancel()
		}
	}
}
