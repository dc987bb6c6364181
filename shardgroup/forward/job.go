package forward

import (
	"bytes"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
)

// job is a client's request at the proxy.
type job struct {
	proxy   *Proxy
	request *fsm.Request
	tell    func(err error)
	since   time.Time // of its last progress; standalone-timeout counts from here
	tried   bool      // it has been routed before
	wait    *wait     // nil unless it is a blocking command

	next, end int  // the piece is request.Ops[next:end]; the ops before it are answered
	writes    bool // the piece goes through the log
	scripts   bool // it has a script
	crosses   bool // it goes to the coordinator
	sentBack  bool // the last piece did not run

	reached *fsm.Op // the op of which a script has reached for the keys of another group

	// While the piece is in link.sent; guarded by Proxy.mu.
	link   *link
	number uint64
	bytes  int // its share of link.unanswered
}

var jobs = sync.Pool{New: func() any { return &job{} }}

func (p *Proxy) newJob(r *fsm.Request, tell func(err error), now time.Time) *job {
	j := jobs.Get().(*job)
	j.proxy, j.request, j.tell, j.since = p, r, tell, now
	if r.Waiting != nil {
		j.wait = &wait{client: r.Waiting}
		p.mu.Lock()
		p.waits[r.Waiting] = j
		p.mu.Unlock()
	}
	return j
}

// goesOn reports whether a job that has had to wait is still wanted. If not, it has ended the job.
func (j *job) goesOn(now time.Time) bool {
	switch {
	case j.wait != nil:
		return j.renew(now)
	case j.isDismissed():
		j.giveUp(resp.ErrDismissed)
		return false
	}
	return true
}

func (j *job) isDismissed() bool { return j.request.Dismissed != nil && j.request.Dismissed() }

// skipPlaces passes the frontend's commands, and reports whether an op is left to run. None is run
// for a client whose output has overflowed: it is about to be closed.
func (j *job) skipPlaces() bool {
	r := j.request
	if r.W.Overflowed() {
		j.refuse(len(r.Ops), resp.ErrDismissed)
	}
	for ; j.next < len(r.Ops) && r.Ops[j.next].Place != nil; j.next++ {
		r.Ops[j.next].Place.At = r.W.Len()
	}
	return j.next < len(r.Ops)
}

// refuse answers the ops up to end with an error.
func (j *job) refuse(end int, text string) {
	r := j.request
	for ; j.next < end; j.next++ {
		if op := &r.Ops[j.next]; op.Place != nil {
			op.Place.At = r.W.Len()
		} else {
			op.SetPlace(fsm.NoPlace)
			r.W.Error(text)
		}
	}
}

// giveUp answers all remaining ops with an error, so that none runs without those before it.
func (j *job) giveUp(text string) {
	j.refuse(len(j.request.Ops), text)
	j.finish()
}

// giveUpUnknown ends a job whose piece may have run, or may yet.
func (j *job) giveUpUnknown() {
	if j.onlyReads() {
		j.giveUp(resp.ErrNoMaster)
		return
	}
	j.proxy.indeterminate.Add(1)
	j.refuse(j.end, resp.ErrIndeterminate)
	j.giveUp(resp.ErrNoMaster)
}

// endOf returns the index behind the first n ops that were sent with the piece.
func (j *job) endOf(n int) int {
	i := j.next
	for ; i < j.end && n > 0; i++ {
		if j.request.Ops[i].Place == nil {
			n--
		}
	}
	return i
}

// settle takes the last outcome of the job's piece. The caller owns the job.
func (j *job) settle(o *outcome) {
	p := j.proxy
	if j.sentBack = o.Ran == 0; o.crosses {
		j.noteReached(j.endOf(o.Ran))
	}
	switch {
	case o.Kind == fsm.ReceiptEnded:
		j.settleWait(o)
		return
	case o.Ran == 0 && o.crosses:
		p.again(j)
		return
	case o.Ran == 0:
		p.repeated.Add(1)
		p.stall(j, time.Now())
		return
	}
	if len(o.notes) > 0 {
		takeNotes(o.notes, p.dep.Table, j.request, j.request.Ops[j.next:j.end])
	}
	j.take(o, j.endOf(o.Ran))
}

// take answers the ops up to end by an outcome, and lets the job go on.
func (j *job) take(o *outcome, end int) {
	p, r := j.proxy, j.request
	if o.NoReply {
		p.indeterminate.Add(1)
		j.refuse(end, resp.ErrIndeterminate)
	} else {
		setPlaces(r.Ops[j.next:end], o.Reply, r.W.Len())
		r.W.AppendReplies(o.Reply, o.errors, o.overflowed)
		j.next = end
	}
	if !j.skipPlaces() {
		j.finish()
		return
	}
	j.since = time.Now()
	p.later(j, &p.ready)
}

// setPlaces finds where the frontend's replies belong among the replies to ops, which are appended
// at base.
func setPlaces(ops []fsm.Op, replies []byte, base int) {
	last := len(ops) - 1
	for last >= 0 && !hasPlace(&ops[last]) {
		last--
	}
	findPlaces(ops[:last+1], replies, 0, base)
}

func hasPlace(op *fsm.Op) bool {
	return op.Place != nil ||
		slices.ContainsFunc(op.Queue, func(q fsm.Op) bool { return q.Place != nil })
}

// findPlaces sets the places of ops whose replies begin at an offset, and returns where they end.
func findPlaces(ops []fsm.Op, replies []byte, at, base int) int {
	for i := range ops {
		switch op, rest := &ops[i], replies[at:]; {
		case op.Place != nil:
			op.Place.At = base + at
		case len(op.Queue) > 0 && len(rest) > 1 && rest[0] == '*' && rest[1] != '-': // it has run
			at = findPlaces(op.Queue, replies, at+bytes.IndexByte(rest, '\n')+1, base)
		default:
			op.SetPlace(fsm.NoPlace)
			at += resp.Skip(rest)
		}
	}
	return at
}

// finish hands a request back whose ops are all answered.
func (j *job) finish() {
	if j.wait != nil {
		j.endWait(fsm.EndServed, j.request.W)
		return
	}
	p, r, tell := j.proxy, j.request, j.tell
	*j = job{}
	jobs.Put(j)
	for i := range r.Ops {
		if watches := r.Ops[i].Watch; len(watches) > 0 {
			p.Unwatch(watches)
		}
	}
	p.dep.Events.OrderMessages(r)
	tell(nil)
}
