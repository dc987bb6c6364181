package server

import (
	"bytes"
	"time"

	"github.com/redoubtdb/redoubt/resp"
)

// How a pipeline is told that some of its commands did not run.
//
// A refusal is an error on which client libraries retry (resp.IsRefusal). Some of them then send
// the whole pipeline again: go-redis if its first reply is any refusal, redis-py if any of its
// replies is CLUSTERDOWN or LOADING. So a refusal leaves only if nothing of its pipeline has run,
// before it or behind it. Otherwise it becomes NOTRUN, on which no library retries. MOVED needs no
// such care: libraries send only that command again.
//
// Refusals arise in routing, in reads, when an entry is applied and when a wait ends. All of them
// pass the output buffer, so the rule is applied there, just before the replies are sent (review).
// Nothing has run if the buffer has an error that says so for each command of the pipeline.
//
// The protocol does not mark the end of a pipeline. Here it ends when replies are sent and no input
// is left. More of it may still be in the socket or on its way, and might run. So refusals are held
// back until the client has sent nothing for refusalQuiet, and what arrives until then is part of
// the pipeline.

const (
	refusalQuiet = 10 * time.Millisecond
	refusalLimit = 200 * time.Millisecond // if the input does not end by then, it gets NOTRUN
)

// refusals applies that rule to the pipelines of one connection.
type refusals struct {
	c        *Conn
	commands int  // of the pipeline so far
	preludes int  // those of them that only prepare a later one: MULTI, queued commands, ASKING
	loading  bool // one of them got LOADING, the only refusal of a standalone port

	timer     *time.Timer // notifies the connection; nil: no replies are held back
	heldSince time.Time
	seen      int       // commands at the last review
	seenAt    time.Time // when seen last changed
	final     bool      // the connection is ending
}

// count notes a command that has been dispatched.
func (r *refusals) count(rejected bool) {
	r.commands++
	if c := r.c; !rejected && (c.tx.open || c.session.asking || c.session.caching) {
		r.preludes++
	}
}

// review is called before the replies are sent, and reports whether they may leave now. If not, the
// connection goes on reading, and is notified when it should ask again.
func (r *refusals) review() (send bool) {
	if r.c.out.Errors() > 0 && (!r.c.standalone || r.loading) && !r.settle() {
		return false
	}
	if r.timer != nil {
		r.timer.Stop()
		r.timer = nil
	}
	if !r.continues() {
		r.commands, r.preludes, r.loading = 0, 0, false
	}
	return true
}

// continues reports whether the pipeline is known to have more replies to come.
func (r *refusals) continues() bool {
	c := r.c
	return c.in.waiting() > 0 || c.in.full() || c.blocking.active
}

// settle decides whether the refusals in the output stay or become NOTRUN. False: it is too early
// to tell.
func (r *refusals) settle() (decided bool) {
	c := r.c
	if c.out.Overflowed() {
		return true
	}
	found, notRun := findRefusals(c.out.Bytes())
	switch {
	case len(found) == 0:
		return true
	case notRun != r.commands-r.preludes: // something has run, or is waiting
	case r.final || c.over() || c.dismissed() || r.quiet(): // nothing more will run
		return true
	case r.hold():
		return false
	}
	c.pipeline.rewrite(len(found),
		func(i int) (from, to int) { return found[i].from, found[i].to },
		func(i int) { c.out.Error(resp.NotRunFor(found[i].text)) })
	return true
}

// quiet reports whether the client has sent nothing for refusalQuiet while replies were held back.
func (r *refusals) quiet() bool {
	return r.timer != nil && r.seen == r.commands && !r.continues() &&
		time.Since(r.seenAt) >= refusalQuiet
}

// hold keeps the replies back for a while longer, unless they have reached a limit.
func (r *refusals) hold() (held bool) {
	c, now := r.c, time.Now()
	switch {
	case c.out.Len() > maxRoundReplyBytes:
		return false
	case r.timer == nil:
		r.timer, r.heldSince, r.seen = time.AfterFunc(refusalQuiet, c.notify), now, 0
	case now.Sub(r.heldSince) >= refusalLimit && (r.seen != r.commands || r.continues()):
		return false
	}
	if r.seen != r.commands || r.continues() {
		r.seen, r.seenAt = r.commands, now
	}
	r.timer.Reset(refusalQuiet - now.Sub(r.seenAt))
	c.unread = maxUnreadRounds // read before the next review, even if the timer has fired by then
	return true
}

// end sends the replies that are held back: a client that has closed its side may still read.
func (r *refusals) end() {
	if r.timer != nil {
		r.final = true
		_ = r.c.sendReplies()
	}
}

// refusal is such an error, and where it stands in the output.
type refusal struct {
	from, to int
	text     string
}

// findRefusals returns the refusals among replies, and how many replies say that their command did
// not run: these, redirections and discarded transactions.
func findRefusals(replies []byte) (found []refusal, notRun int) {
	for from, to := 0, 0; from < len(replies); from = to {
		to = from + resp.Skip(replies[from:])
		if replies[from] != '-' {
			continue
		}
		switch text := replies[from+1 : to-len("\r\n")]; {
		case resp.IsRefusal(text):
			found = append(found, refusal{from, to, string(text)})
			notRun++
		case bytes.HasPrefix(text, []byte("MOVED ")), bytes.HasPrefix(text, []byte("EXECABORT ")):
			notRun++
		}
	}
	return found, notRun
}
