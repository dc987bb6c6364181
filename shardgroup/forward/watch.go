package forward

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/slotmap"
)

// WATCH.
//
// EXEC compares a key's revision in the log. That is not enough if the key was absent, since it may
// have come and gone (keyspace/absent.go), or if the slot has had another owner, which may have
// given out the same revision. Only the leader sees either in time. So its session keeps a record
// of each watch, under an id that EXEC brings back. A session that lacks the record, because the
// leader or the link has changed, lets EXEC fail as if the key had changed. Ids begin at a
// random number, so that a batch across groups can name the watch of any proxy.

// callWatch has the body: id, database, key. Its answer is: exists, revision.
const callWatch = "forward.watch"

// impossibleRev is a revision that no key has.
const impossibleRev = math.MaxUint64

var errNoOwner = errors.New(resp.ErrNoOwner)

// Watch notes the state of a key at its master. The watch ends with the request that has it in an
// EXEC, or by Unwatch. An error has the text for the client.
func (p *Proxy) Watch(ctx context.Context, database uint32, key []byte) (fsm.Watch, error) {
	w := fsm.Watch{Key: slices.Clone(key), Database: database}
	owner := func(m *slotmap.Map) (slotmap.GroupID, error) {
		if group := m.Owner(slotmap.KeySlot(key)); group != "" {
			return group, nil
		}
		return "", errNoOwner
	}
	err := p.repeat(ctx, owner, func(l *link) error {
		p.mu.Lock()
		p.lastWatch++
		w.ID, p.watches[p.lastWatch] = p.lastWatch, l
		p.mu.Unlock()
		body := appendString(appendNumbers(nil, w.ID, uint64(database)), key)
		answer, err := l.call(ctx, callWatch, body)
		if err == nil {
			d := decoder{rest: answer}
			w.Exists, w.Rev = d.bool(), d.number()
			err = d.end()
		}
		if err != nil {
			p.Unwatch([]fsm.Watch{w})
		}
		return err
	})
	return w, err
}

// Unwatch ends watches. It does not wait, and may be repeated.
func (p *Proxy) Unwatch(watches []fsm.Watch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range watches {
		if l := p.watches[watches[i].ID]; l != nil {
			delete(p.watches, watches[i].ID)
			l.notify(kindUnwatch, watches[i].ID)
		}
	}
}

// watch is the leader's record of a watched key.
type watch struct {
	epoch  uint64           // of the slot's gate
	absent *fsm.AbsentWatch // nil if the key existed
}

func serveWatch(ctx context.Context, s *session, body []byte) ([]byte, error) {
	d := decoder{rest: body}
	id, database, key := d.number(), d.database(), d.bytes()
	if err := d.end(); err != nil {
		return nil, err
	}
	if s.group.Busy() {
		return nil, errors.New(s.proxy.dep.Frontend().BusyText())
	}
	w := watch{epoch: s.epochOf(key), absent: s.proxy.dep.Events.Absent().Watch(database, key)}
	seen, err := s.group.Watch(ctx, database, key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		err = ctx.Err() // the message that ends the watch may have come already
	}
	if err != nil || seen.Exists {
		w.absent.End()
		w.absent = nil
	}
	if errors.Is(err, shardgroup.ErrNotRun) {
		return nil, errAgain
	} else if err != nil {
		return nil, err
	}
	s.watches[id] = w
	return appendNumbers(nil, bit(seen.Exists, 1), seen.Rev), nil
}

func (s *session) epochOf(key []byte) uint64 {
	_, epoch := s.group.Machine().Gate(slotmap.KeySlot(key))
	return epoch
}

func (s *session) unwatch(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watches[id].absent.End()
	delete(s.watches, id)
}

// judge makes the comparison of those watched keys fail whose revisions say too little.
func (s *session) judge(watches []fsm.Watch) {
	for i := range watches {
		if w := &watches[i]; !s.vouchesFor(w) {
			w.Exists, w.Rev = true, impossibleRev
		}
	}
}

// judgeForCoordinator is judge for a watch that another proxy has made at this leader.
func (s *session) judgeForCoordinator(w *fsm.Watch) {
	for key := range s.proxy.sessions.Range {
		if other := key.(*session); other.group == s.group && other.log.Term == s.log.Term &&
			other.vouchesFor(w) {
			return
		}
	}
	w.Exists, w.Rev = true, impossibleRev
}

// vouchesFor reports whether the session has a watch, and its revision says all.
func (s *session) vouchesFor(w *fsm.Watch) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	noted, ok := s.watches[w.ID]
	return ok && noted.epoch == s.epochOf(w.Key) && (noted.absent == nil || !noted.absent.Appeared())
}
