package forward

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Calls run a named handler at a group's leader. They are repeated when their link ends, so they
// are for what may run twice.

// maxCalls is how many handlers run for one link. Further calls are repeated after a pause.
const maxCalls = 1 << 14

// errAgain is returned by a handler that wants to be called again, at whichever member leads then.
var errAgain = errors.New("forward: call again")

// Errors of Call and Watch. Their texts are for clients.
var (
	errNoMaster = errors.New(resp.ErrNoMaster)
	errStopping = errors.New(resp.ErrStopping)
	errNoGroup  = errors.New("ERR the master's group has left the cluster")
	errNoName   = errors.New("ERR the master does not know this call")
)

// The statuses of kindAnswer.
const (
	answerOK    = 0
	answerError = 1
	answerAgain = 2
)

type answer struct {
	status int
	body   []byte
}

type handler func(ctx context.Context, s *session, body []byte) ([]byte, error)

// Handle registers the handler of a name. It runs on a goroutine of its own, and must return soon
// after ctx has ended. The caller gets the text of its error.
func (p *Proxy) Handle(name string, f func(ctx context.Context, body []byte) ([]byte, error)) {
	p.handlers.Store(name, handler(func(ctx context.Context, _ *session, body []byte) ([]byte, error) {
		return f(ctx, body)
	}))
}

// Call runs a handler at the present leader of a group. It gives up when ctx ends, or when it has
// reached no leader for standalone-timeout.
func (p *Proxy) Call(
	ctx context.Context, group slotmap.GroupID, name string, body []byte,
) (result []byte, err error) {
	err = p.repeat(ctx, func(*slotmap.Map) (slotmap.GroupID, error) { return group, nil },
		func(l *link) (err error) {
			result, err = l.call(ctx, name, body)
			return err
		})
	return result, err
}

// repeat calls try with the link to the group that where names, until it returns other than
// errAgain.
func (p *Proxy) repeat(
	ctx context.Context, where func(*slotmap.Map) (slotmap.GroupID, error), try func(*link) error,
) error {
	var waited time.Duration
	for pause := minRetryPause; waited < p.dep.Timeout(); pause = min(2*pause, maxRetryPause) {
		m, began := p.dep.Map(), time.Now()
		group, err := where(m)
		if err != nil {
			return err
		}
		if m.Group(group) == nil {
			return errNoGroup
		}
		p.mu.Lock()
		l, linked := p.linkTo(group), p.linked
		p.mu.Unlock()
		if l != nil {
			if err := try(l); err != errAgain {
				return err
			}
			if time.Since(began) > pollLimit { // the handler has waited, as that of WAIT does
				waited, began = 0, time.Now()
			}
		}
		select {
		case <-linked:
		case <-time.After(pause):
		case <-ctx.Done():
			return ctx.Err()
		case <-p.ctx.Done():
			return errStopping
		}
		waited += time.Since(began)
	}
	return errNoMaster
}

// call runs a handler at the link's leader. It returns errAgain if the link ends.
func (l *link) call(ctx context.Context, name string, body []byte) ([]byte, error) {
	return l.callUntil(ctx, nil, name, body)
}

// callUntil is call that also returns errAgain when silent is closed.
func (l *link) callUntil(
	ctx context.Context, silent <-chan struct{}, name string, body []byte,
) ([]byte, error) {
	answered := make(chan answer, 1)
	s := l.proxy.beginPass()
	s.mu.Lock()
	l.lastNumber++
	number := l.lastNumber
	if l.retired {
		answered <- answer{status: answerAgain}
	} else {
		l.calls[number] = answered
		s.buf = append(appendString(appendNumbers(s.buf[:0], number), name), body...)
		s.send(l, kindCall)
	}
	s.mu.Unlock()
	s.end()
	select {
	case a := <-answered:
		switch a.status {
		case answerOK:
			return a.body, nil
		case answerAgain:
			return nil, errAgain
		}
		return nil, errors.New(string(a.body))
	case <-silent:
		l.cancelCall(number)
		return nil, errAgain
	case <-ctx.Done():
		l.cancelCall(number)
		return nil, ctx.Err()
	}
}

func (l *link) cancelCall(number uint64) {
	l.proxy.mu.Lock()
	defer l.proxy.mu.Unlock()
	delete(l.calls, number)
	l.notify(kindCancel, number)
}

// notify sends a message that is only a number, and has nothing run. Proxy.mu is held.
func (l *link) notify(kind byte, number uint64) {
	if l.retired {
		return
	}
	if l.send(nil, kind, appendNumbers(nil, number)); l.tunnel != nil {
		l.tunnel.FlushSoon()
	}
}

func (l *link) takeAnswer(d *decoder, tail []byte) error {
	number, status := d.number(), d.upTo(answerAgain)
	if d.bad {
		return d.err()
	}
	a := answer{status, slices.Concat(d.rest, tail)}
	l.proxy.mu.Lock()
	defer l.proxy.mu.Unlock()
	if c := l.calls[number]; c != nil {
		delete(l.calls, number)
		c <- a
	}
	return nil
}

// takeCall returns the function that runs a call at the leader.
func (s *session) takeCall(d *decoder) (run func()) {
	number, name := d.number(), string(d.bytes())
	body := slices.Clone(d.rest)
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.calls) >= maxCalls {
		return func() { s.answer(number, nil, errAgain) }
	}
	ctx, cancel := context.WithCancel(s.ctx)
	s.calls[number] = cancel
	return func() {
		result, err := []byte(nil), errNoName
		if h, ok := s.proxy.handlers.Load(name); ok {
			result, err = h.(handler)(ctx, s, body)
		}
		if ctx.Err() != nil {
			err = errAgain
		}
		s.cancelCall(number)
		s.answer(number, result, err)
	}
}

func (s *session) cancelCall(number uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if cancel := s.calls[number]; cancel != nil {
		delete(s.calls, number)
		cancel()
	}
}

func (s *session) answer(number uint64, body []byte, err error) {
	var status uint64 = answerOK
	switch {
	case errors.Is(err, errAgain):
		status, body = answerAgain, nil
	case err != nil:
		status, body = answerError, []byte(err.Error())
	}
	s.send(kindAnswer, appendNumbers(nil, number, status), body)
	s.flush()
}
