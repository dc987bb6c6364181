package forward

import (
	"cmp"
	"context"
	"errors"
	"math"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/cross"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A coordinator's calls at a leader. None is ever repeated, so a part opens once.
const (
	callRun    = "cross.run"    // batch number, patience; the rest are steps. Answer: results, wrote
	callEnd    = "cross.end"    // anchor, fence, batch number, ending
	callAlarms = "cross.alarms" // Answer: all, then to the end: database, key
)

// parts is the leader's end of those calls. It is the cross.Anchor of the session of its own node.
type parts struct {
	session *session
	alarms  *fsm.Alarms

	mu     sync.Mutex // guards what follows
	number uint64     // of the batch
	part   *shardgroup.Part
}

// find returns the part of a batch, or ErrPartEnded.
func (ps *parts) find(batch uint64) (*shardgroup.Part, error) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.part == nil || ps.number != batch {
		return nil, shardgroup.ErrPartEnded
	}
	return ps.part, nil
}

func (ps *parts) open(ctx context.Context, batch uint64, patience time.Duration) error {
	s := ps.session
	if s.proxy.dep.Member() != s.group {
		return errNoMember
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	part, err := s.group.OpenPart(ctx, s.log, ps.alarms, 2*patience)
	if err == nil {
		ps.mu.Lock()
		defer ps.mu.Unlock()
		ps.number, ps.part = batch, part
	}
	return err
}

func (ps *parts) Run(
	ctx context.Context, batch uint64, patience time.Duration, steps []byte,
) (results []byte, wrote bool, err error) {
	if patience > 0 {
		if err := ps.open(ctx, batch, patience); err != nil {
			return nil, false, err
		}
	}
	part, err := ps.find(batch)
	if err != nil {
		return nil, false, err
	}
	return part.Run(steps, ps.session.judgeForCoordinator)
}

func (ps *parts) End(ctx context.Context, b fsm.Batch, how cross.Ending) error {
	part, err := ps.find(b.Number)
	switch {
	case how == cross.Commit || how == cross.Abort:
		if err == nil {
			part.Drop()
		}
		return ps.session.group.Settle(ctx, b.Number, how == cross.Commit)
	case err != nil:
		return err
	case how == cross.Confirm:
		return part.Confirm(ctx)
	case how == cross.Intend:
		return part.Intend(ctx, b)
	}
	part.Drop()
	return nil
}

func (ps *parts) AwaitAlarms(ctx context.Context) (keys []fsm.AlarmKey, all bool, err error) {
	select {
	case <-ps.alarms.Rang:
		keys, all = ps.alarms.Take()
		return keys, all, nil
	case <-ps.session.ctx.Done():
		return nil, false, errBye
	case <-ctx.Done():
		return nil, false, ctx.Err()
	}
}

func (ps *parts) Unlock(batch uint64) error {
	part, err := ps.find(batch)
	if err != nil {
		return err
	}
	return part.Unlock()
}

func (ps *parts) Decide(
	b fsm.Batch, groups []slotmap.GroupID, receipts []fsm.TicketedReceipt, tell func(cross.Verdict),
) {
	part, err := ps.find(b.Number)
	if err != nil {
		tell(cross.Aborted)
		return
	}
	part.Decide(b, groups, receipts, func(err error) {
		switch {
		case err == nil:
			tell(cross.Committed)
		case errors.Is(err, shardgroup.ErrPartEnded):
			tell(cross.Aborted)
		default:
			tell(cross.Unknown)
		}
	})
}

func (ps *parts) NewScripter() *fsm.Scripter { return ps.session.group.Machine().NewScripter() }

func (ps *parts) Now() int64 { return ps.session.group.TrustedTime(time.Now().UnixMilli()) }

func serveRun(ctx context.Context, s *session, body []byte) ([]byte, error) {
	d := decoder{rest: body}
	batch, patience := d.number(), time.Duration(d.upTo(math.MaxInt/2))
	if d.bad {
		return nil, d.err()
	}
	results, wrote, err := s.parts.Run(ctx, batch, patience, d.rest)
	return append(results, byte(bit(wrote, 1))), err
}

func serveEnd(ctx context.Context, s *session, body []byte) ([]byte, error) {
	d := decoder{rest: body}
	b := fsm.Batch{Anchor: slotmap.GroupID(d.bytes()), Fence: d.number(), Number: d.number()}
	how := cross.Ending(d.upTo(int(cross.Abort)))
	if err := d.end(); err != nil {
		return nil, err
	}
	return nil, s.parts.End(ctx, b, how)
}

func serveAlarms(ctx context.Context, s *session, _ []byte) ([]byte, error) {
	keys, all, err := s.parts.AwaitAlarms(ctx)
	b := appendNumbers(nil, bit(all, 1))
	for _, k := range keys {
		b = appendString(appendNumbers(b, uint64(k.Database)), k.Key)
	}
	return b, err
}

// remoteParts is the coordinator's end: a link as a cross.Group.
type remoteParts struct{ *link }

// ask makes a call that fails when the leader is silent.
func (r remoteParts) ask(ctx context.Context, name string, body []byte) ([]byte, error) {
	r.proxy.mu.Lock()
	silent := r.silent
	r.proxy.mu.Unlock()
	if silent == nil {
		return nil, errNoLeader
	}
	return r.callUntil(ctx, silent, name, body)
}

func (r remoteParts) Run(
	ctx context.Context, batch uint64, patience time.Duration, steps []byte,
) (results []byte, wrote bool, err error) {
	answer, err := r.ask(ctx, callRun, append(appendNumbers(nil, batch, uint64(patience)), steps...))
	if err != nil || len(answer) == 0 {
		return nil, false, cmp.Or(err, errMalformed)
	}
	last := len(answer) - 1
	return answer[:last], answer[last] != 0, nil
}

func (r remoteParts) End(ctx context.Context, b fsm.Batch, how cross.Ending) error {
	_, err := r.ask(ctx, callEnd,
		appendNumbers(appendString(nil, string(b.Anchor)), b.Fence, b.Number, uint64(how)))
	return err
}

func (r remoteParts) AwaitAlarms(ctx context.Context) (keys []fsm.AlarmKey, all bool, err error) {
	answer, err := r.call(ctx, callAlarms, nil)
	if err != nil {
		return nil, false, err
	}
	d := decoder{rest: answer}
	for all = d.bool(); len(d.rest) > 0; {
		keys = append(keys, fsm.AlarmKey{Database: d.database(), Key: string(d.bytes())})
	}
	return keys, all, d.err()
}
