package backup

import (
	"cmp"
	"context"
	crand "crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	// DefaultPause is the limit of a stand, unless the client names another up to MaxPause.
	DefaultPause = 80 * time.Millisecond
	MaxPause     = time.Second

	// Patience is for how long attempts are begun. That outlasts a failover.
	Patience    = 10 * time.Second
	stepTimeout = 2 * time.Second
	// After an attempt the coordinator waits for one or two retryTimes, and restFactor times as long
	// as it has paused writes.
	retryTime  = 10 * time.Millisecond
	restFactor = 9

	renewInterval = leaseTime / 6
	idleLimit     = 5 * time.Minute // between two reads of the client
)

// finalError is an error after which no further attempt is made.
type finalError string

const codeFinal = "final" // its code on the bus

func (e finalError) Error() string { return string(e) }
func (e finalError) Code() string  { return codeFinal }

const (
	errLevel = finalError("a backup needs release 0.3.0 on all nodes: finish the upgrade first. " +
		"CLUSTER INFO names the nodes that the cluster waits for")
	errNoSlots = finalError("no slot is assigned, so there is nothing to back up")
)

var errNoBackup = errors.New("this node has no such backup or file: a backup ends with the " +
	"connection that began it, and when nothing is read for " + idleLimit.String())

// backup is one attempt, and if that succeeds the backup.
type backup struct {
	s      *Service
	id     string
	limit  time.Duration // of the stands
	parts  []*part
	anchor *part       // among them; nil if it is the only one
	idle   *time.Timer // ends the backup
}

// part is one group in a backup.
type part struct {
	Group
	leader *slotmap.Node
	paused time.Duration

	reading sync.Mutex // guards offset
	offset  int64
}

// BeginBackup freezes the cluster, and returns a Moment as JSON. No group's writes are paused for
// longer than limit at a time; 0 means DefaultPause. users are this node's own, which count if the
// map has none. The backup can be read until ctx ends.
func (s *Service) BeginBackup(
	ctx context.Context, limit time.Duration, users []*slotmap.User,
) ([]byte, error) {
	if limit < 0 || limit > MaxPause {
		return nil, fmt.Errorf("the longest pause may be %v at most", MaxPause)
	}
	var longest time.Duration
	for pauses, began := 0, time.Now(); ; {
		b := &backup{s: s, id: crand.Text(), limit: cmp.Or(limit, DefaultPause)}
		m, paused, err := b.attempt(ctx)
		if longest = max(longest, paused); err == nil || paused > 0 {
			pauses++
		}
		switch {
		case err == nil:
			moment := b.describe(m)
			moment.Paused, moment.Pauses = longest, pauses
			if len(moment.Users) == 0 {
				moment.Users = users
			}
			s.keep(ctx, b)
			s.dep.Logger.Info("all groups were frozen for a backup", "paused", longest, "pauses", pauses)
			return json.Marshal(moment)
		case errors.As(err, new(finalError)):
			return nil, err
		case time.Since(began) >= Patience:
			return nil, fmt.Errorf("no backup could be begun in %v: %w", Patience, err)
		}
		select {
		case <-time.After(retryTime + rand.N(retryTime) + restFactor*paused):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// attempt takes the steps of the package comment. It returns the map of the moment, and how long
// writes were paused; after an error, how long at most.
func (b *backup) attempt(ctx context.Context) (m *slotmap.Map, paused time.Duration, err error) {
	if err := b.probe(ctx); err != nil {
		return nil, 0, err
	}
	began := time.Now()
	if m, err = b.freeze(ctx); err != nil {
		b.tell(methodDrop)
		return nil, min(time.Since(began), b.limit), err
	}
	for _, p := range b.parts {
		paused = max(paused, p.paused)
	}
	return m, paused, nil
}

// probe finds the leaders, and returns an error if freezing them would be in vain.
func (b *backup) probe(ctx context.Context) error {
	m, err := b.latestMap(ctx)
	switch {
	case err != nil:
		return err
	case m.Assigned() == 0:
		return errNoSlots
	case !m.Allows(slotmap.LevelThird) && len(m.Nodes()) > 1: // a lone node calls nobody
		return errLevel
	}
	for _, g := range m.Groups() {
		if m.Count(g.ID) == 0 {
			continue
		}
		slots := slices.Clone(m.Ranges(g.ID)) // the answers are decoded into it
		p := &part{Group: Group{ID: g.ID, Slots: slots}, leader: m.Node(g.Leader)}
		if p.leader == nil {
			return fmt.Errorf("slots %s have no master", brief(p.Slots))
		}
		b.parts = append(b.parts, p)
		if g.ID == m.Anchor() && m.Count(g.ID) < m.Assigned() {
			b.anchor = p
		}
	}
	slices.SortFunc(b.parts, func(p, q *part) int {
		return cmp.Compare(p.Slots[0].Start, q.Slots[0].Start)
	})
	if err := b.step(ctx, methodProbe, func(p *part) any { return &p.Group }); err != nil {
		return err
	}
	return b.covers(m)
}

// freeze takes steps 2 to 4, and returns the map of the moment.
func (b *backup) freeze(ctx context.Context) (*slotmap.Map, error) {
	if err := b.holdBatches(ctx); err != nil {
		return nil, err
	}
	if err := b.step(ctx, methodFreeze, func(p *part) any { return &p.Group }); err != nil {
		return nil, err
	}
	m, err := b.latestMap(ctx)
	if err != nil {
		return nil, err
	}
	if err := b.covers(m); err != nil {
		return nil, err
	}
	return m, b.step(ctx, methodConfirm, func(p *part) any { return &p.paused })
}

// holdBatches returns when the anchor runs no batch. It is not enough that the anchor stands: the
// next batch would open parts in other groups, which could not stand while it waits for the anchor.
func (b *backup) holdBatches(ctx context.Context) error {
	if b.anchor == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	_, err := b.call(ctx, b.anchor, methodHold, 0)
	return err
}

func (b *backup) latestMap(ctx context.Context) (*slotmap.Map, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	m, err := b.s.dep.LatestMap(ctx)
	if err != nil {
		return nil, errors.New("this node reaches no leader of the metadata group: start the " +
			"nodes that are down")
	}
	return m, nil
}

// covers returns an error unless the parts serve each assigned slot, in the group that owns it.
func (b *backup) covers(m *slotmap.Map) error {
	covered := 0
	for _, p := range b.parts {
		g := m.Group(p.ID)
		if g == nil || g.Generation != p.Generation || !slices.Equal(p.Slots, m.Ranges(p.ID)) {
			return fmt.Errorf("slots of the master %s are changing hands: see CLUSTER "+
				"GETSLOTMIGRATIONS there", p.leader.ClientAddr())
		}
		covered += m.Count(p.ID)
	}
	if covered != m.Assigned() {
		return errors.New("slots are being given to a new master")
	}
	return nil
}

// step calls all leaders at once, and decodes each answer into what answer returns for its part.
// The first error ends the other calls.
func (b *backup) step(ctx context.Context, method string, answer func(*part) any) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	var (
		calls  sync.WaitGroup
		first  sync.Once
		result error
	)
	for _, p := range b.parts {
		calls.Go(func() {
			body, err := b.call(ctx, p, method, 0)
			if err == nil {
				err = json.Unmarshal(body, answer(p))
			}
			if err != nil {
				first.Do(func() { result = err })
				cancel()
			}
		})
	}
	calls.Wait()
	return result
}

// tell calls all leaders at once, and ignores failures: a lease ends by itself.
func (b *backup) tell(method string) {
	ctx, cancel := context.WithTimeout(b.s.dep.Ctx, stepTimeout)
	defer cancel()
	var calls sync.WaitGroup
	for _, p := range b.parts {
		calls.Go(func() { _, _ = b.call(ctx, p, method, 0) })
	}
	calls.Wait()
}

// call runs a method at a part's leader. Its error names that node.
func (b *backup) call(
	ctx context.Context, p *part, method string, offset int64,
) (answer []byte, err error) {
	body, _ := json.Marshal(request{b.id, p.ID, b.limit, offset}) // strings and numbers cannot fail
	switch dep := &b.s.dep; {
	case p.leader.ID == dep.Self():
		answer, err = b.s.leader.serve(ctx, method, body)
	case method == methodRead:
		answer, err = dep.Fetch(ctx, p.leader.ServerID(), method, body)
	default:
		answer, err = dep.Call(ctx, p.leader.ServerID(), method, body)
	}
	if err == nil {
		return answer, nil
	}
	reason := strings.ReplaceAll(err.Error(), "shardgroup: ", "")
	if errors.Is(err, context.DeadlineExceeded) {
		reason = "it, or the majority of its group, does not answer"
	}
	text := fmt.Sprintf("the master %s of slots %s: %s", p.leader.ClientAddr(), brief(p.Slots), reason)
	remote, _ := errors.AsType[*bus.RemoteError](err)
	if errors.As(err, new(finalError)) || remote != nil && remote.Code == codeFinal {
		return nil, finalError(text)
	}
	return nil, errors.New(text)
}

// brief writes the first few ranges.
func brief(slots []slotmap.Range) string {
	const shown = 3
	if len(slots) > shown {
		return slotmap.FormatRanges(slots[:shown]) + " and others"
	}
	return slotmap.FormatRanges(slots)
}

func (b *backup) describe(m *slotmap.Map) *Moment {
	moment := &Moment{ID: b.id, Cluster: m.ClusterID, Time: time.Now().UTC(), MapVersion: m.Version,
		Users: m.Users(), Libraries: m.Libraries()}
	for _, p := range b.parts {
		p.Leader = p.leader.ClientAddr()
		moment.Groups = append(moment.Groups, p.Group)
	}
	var unassigned []uint16
	for slot := range uint16(slotmap.SlotCount) {
		if m.Owner(slot) == "" {
			unassigned = append(unassigned, slot)
		}
	}
	moment.Unassigned = slotmap.RangesOf(unassigned)
	return moment
}

// keep renews a backup's freezes until ctx ends or its client is idle, and then drops them.
func (s *Service) keep(ctx context.Context, b *backup) {
	ctx, end := context.WithCancel(ctx)
	b.idle = time.AfterFunc(idleLimit, end)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.backups[b.id] = b
	s.dep.Background(func() {
		defer end()
		defer b.idle.Stop()
		for ctx.Err() == nil && s.dep.Ctx.Err() == nil {
			select {
			case <-time.After(renewInterval):
				b.tell(methodRenew)
			case <-ctx.Done():
			case <-s.dep.Ctx.Done():
			}
		}
		b.tell(methodDrop)
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.backups, b.id)
	})
}

// ReadBackup returns the next piece of the file of Moment.Groups[file], and nothing at its end.
func (s *Service) ReadBackup(ctx context.Context, id string, file int) ([]byte, error) {
	s.mu.Lock()
	b := s.backups[id]
	s.mu.Unlock()
	if b == nil || file < 0 || file >= len(b.parts) {
		return nil, errNoBackup
	}
	b.idle.Reset(idleLimit)
	p := b.parts[file]
	p.reading.Lock()
	defer p.reading.Unlock()
	piece, err := b.call(ctx, p, methodRead, p.offset)
	p.offset += int64(len(piece))
	return piece, err
}
