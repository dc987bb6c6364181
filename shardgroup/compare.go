package shardgroup

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The members of a group compare their states all the time: each takes samples at the same entries,
// and the leader asks for them. A difference means that a machine is broken or that the state
// machine is not deterministic; either way acknowledged data are at stake.
const (
	// compareInterval is how often a leader asks the data members for their samples.
	compareInterval = time.Second
	// compareTimeout bounds one such question.
	compareTimeout = 500 * time.Millisecond
	// idleCompare is how long a group is idle before its leader proposes a tick, so that its
	// members take a sample. While the group stays idle the pause doubles, up to maxIdleCompare,
	// because each tick wakes all members and their disks.
	idleCompare    = 2 * time.Second
	maxIdleCompare = 32 * time.Second
	// repeatAlarm is how often a difference that lasts is logged.
	repeatAlarm = time.Minute
)

// ErrDiverged is why a member stops whose state differs from that of a majority.
var ErrDiverged = errors.New("this member's state differs from that of the majority of its group")

// Comparisons is what a member knows of the comparison of states.
type Comparisons struct {
	Checked    uint64 // the last entry at which this member was compared with another, 0: none yet
	Mismatches uint64 // comparisons that found a difference, since the member was opened
}

// comparisons has the counters that Comparisons reports.
type comparisons struct {
	checked    atomic.Uint64
	mismatches atomic.Uint64
	agreed     atomic.Uint64 // the last entry at which this leader found all data members equal

	mu      sync.Mutex // guards alarmed
	alarmed time.Time  // when a difference was last logged
}

// Comparisons returns what the comparisons have shown.
func (g *Group) Comparisons() Comparisons {
	return Comparisons{Checked: g.compared.checked.Load(), Mismatches: g.compared.mismatches.Load()}
}

// compareStates compares the data members in the background, at most once in compareInterval,
// unless they have already agreed on this leader's newest sample.
func (r *leaderTerm) compareStates(ctx context.Context, m *slotmap.Map) {
	w := r.want(m)
	if len(w.Data) < 2 || time.Since(r.compared) < compareInterval ||
		r.g.member.samples.newest() == r.g.compared.agreed.Load() || !r.comparing.start() {
		return
	}
	r.compared = time.Now()
	r.wg.Go(func() {
		defer r.comparing.finish()
		r.g.compare(ctx, w.Data)
	})
}

// idlePace spaces the ticks of an idle group: see idleCompare.
type idlePace struct {
	pause time.Duration
	index uint64 // of the latest such tick
}

// due reports whether a tick is due. since is how long the group has been idle, index its last
// applied entry.
func (p *idlePace) due(since time.Duration, index uint64) bool {
	if index != p.index || p.pause == 0 {
		p.pause = idleCompare
	}
	return since > p.pause
}

// done records the index of the tick, and doubles the pause.
func (p *idlePace) done(index uint64) {
	p.index, p.pause = index, min(2*p.pause, maxIdleCompare)
}

// idle reports whether a tick is due so that there is something to compare.
func (r *leaderTerm) idle(m *slotmap.Map) bool {
	machine := r.g.Machine()
	since := time.Duration(r.g.clock.trusted()-machine.Now()) * time.Millisecond
	return len(r.want(m).Data) > 1 && r.idlePace.due(since, machine.Applied())
}

// compare collects the samples of all data members and acts on what they say.
func (g *Group) compare(ctx context.Context, data []string) {
	mine := g.member.samples.list()
	seen := map[string][]fsm.Sample{g.opt.ServerID: mine}
	var mu sync.Mutex // guards seen
	var wg sync.WaitGroup
	for _, id := range data {
		if id == g.opt.ServerID {
			continue
		}
		wg.Go(func() {
			list, err := g.askSamples(ctx, id, mine)
			if err != nil {
				return // the member is unreachable
			}
			mu.Lock()
			defer mu.Unlock()
			seen[id] = list
		})
	}
	wg.Wait()
	v := compareSamples(data, seen)
	if v.compared > 0 {
		g.compared.checked.Store(v.compared)
	}
	if v.index != 0 {
		g.alarm(v.index, "samples", v.samples, "wrong", v.wrong)
		g.stopMinority(ctx, v)
	} else if v.all {
		g.compared.agreed.Store(v.compared)
	}
}

func (g *Group) askSamples(
	ctx context.Context, serverID string, mine []fsm.Sample,
) ([]fsm.Sample, error) {
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	body, err := g.call(ctx, serverID, "samples", encodeSamples(mine))
	if err != nil {
		return nil, err
	}
	return decodeSamples(body)
}

// alarm logs that members differ, at most once in repeatAlarm.
func (g *Group) alarm(index uint64, args ...any) {
	g.compared.mismatches.Add(1)
	g.compared.mu.Lock()
	defer g.compared.mu.Unlock()
	if !g.compared.alarmed.IsZero() && time.Since(g.compared.alarmed) < repeatAlarm {
		return
	}
	g.compared.alarmed = time.Now()
	g.log.Error("THE MEMBERS OF A GROUP HAVE DIFFERENT STATES",
		append([]any{"entry", index}, args...)...)
}

// stopMinority tells the members to stop that differ from a majority.
func (g *Group) stopMinority(ctx context.Context, v comparison) {
	for _, id := range v.wrong {
		if id == g.opt.ServerID {
			g.diverged(v.right)
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, compareTimeout)
		if _, err := g.call(ctx, id, "diverged", encodeSamples([]fsm.Sample{v.right})); err != nil {
			g.log.Warn("a member whose state is wrong could not be told so", "server", id, "error",
				err)
		}
		cancel()
	}
}

// diverged fails this member if its own sample differs from right, the majority's.
func (g *Group) diverged(right fsm.Sample) {
	mine, ok := g.member.samples.at(right.Index)
	if !ok || mine == right {
		return
	}
	g.member.broken.Store(true)
	g.replica.Fail(fmt.Errorf("%w: at entry %d its log hash is %016x and its sample %016x, "+
		"theirs are %016x and %016x",
		ErrDiverged, right.Index, mine.Log, mine.State, right.Log, right.State))
}

// serveSamples takes the leader's samples and answers with this member's.
func (g *Group) serveSamples(_ context.Context, from bus.Identity, body []byte) ([]byte, error) {
	if g.member == nil || !g.isDataMember(from) {
		return nil, ErrNotOwned
	}
	theirs, err := decodeSamples(body)
	if err != nil {
		return nil, err
	}
	mine := g.member.samples.list()
	v := compareSamples(nil, map[string][]fsm.Sample{g.opt.ServerID: mine, from.ServerID(): theirs})
	if v.compared > 0 {
		g.compared.checked.Store(v.compared)
	}
	if v.index != 0 {
		g.alarm(v.index, "samples", v.samples)
	}
	return encodeSamples(mine), nil
}

// serveDiverged receives the majority's sample from a leader that found this member to differ.
func (g *Group) serveDiverged(_ context.Context, from bus.Identity, body []byte) ([]byte, error) {
	if g.member == nil || !g.isDataMember(from) {
		return nil, ErrNotOwned
	}
	list, err := decodeSamples(body)
	if err == nil && len(list) == 1 {
		g.diverged(list[0])
	}
	return nil, err
}

// comparison is what a comparison of samples says.
type comparison struct {
	// the last entry at which two members at least have a sample, 0: none
	compared uint64
	all      bool                  // every data member has a sample at compared
	index    uint64                // the first entry at which members differ, 0: they do not
	samples  map[string]fsm.Sample // the samples at index, by server id
	// the majority's sample at index; valid if wrong is not empty
	right fsm.Sample
	wrong []string // the members that differ from right, in the order of the data members
}

// compareSamples compares the samples that data members took at the same entries. A member is wrong
// if it differs from a majority of all data members, counting those that did not answer. Without
// such a majority, as between two members, none is called wrong.
func compareSamples(data []string, seen map[string][]fsm.Sample) comparison {
	var v comparison
	for _, index := range indexes(seen) {
		there := make(map[string]fsm.Sample)
		for id, list := range seen {
			if s, ok := sampleAt(list, index); ok {
				there[id] = s
			}
		}
		if len(there) < 2 {
			continue
		}
		v.compared, v.all = index, len(there) == len(data)
		if v.index == 0 && differ(there) {
			v.index, v.samples = index, there
			v.right, v.wrong = minority(data, there)
		}
	}
	return v
}

// indexes lists all entries at which there are samples.
func indexes(seen map[string][]fsm.Sample) (all []uint64) {
	for _, list := range seen {
		for _, s := range list {
			all = append(all, s.Index)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func differ(there map[string]fsm.Sample) bool {
	var one *fsm.Sample
	for _, s := range there {
		if one != nil && s != *one {
			return true
		}
		one = &s
	}
	return false
}

// minority returns the majority's sample and the members that differ from it, or zero values if no
// sample has a majority.
func minority(data []string, there map[string]fsm.Sample) (right fsm.Sample, wrong []string) {
	count := make(map[fsm.Sample]int)
	for _, id := range data {
		if s, ok := there[id]; ok {
			if count[s]++; 2*count[s] > len(data) {
				right = s
			}
		}
	}
	if 2*count[right] <= len(data) {
		return fsm.Sample{}, nil
	}
	for _, id := range data {
		if s, ok := there[id]; ok && s != right {
			wrong = append(wrong, id)
		}
	}
	return right, wrong
}

const (
	// keptSamples is how many samples a member remembers: some seconds of a busy group.
	keptSamples = 64
	// minSampleGap is the shortest time between two samples. A member that catches up applies many
	// rounds at once, and most of those samples would never be compared.
	minSampleGap = 50 * time.Millisecond
	// roundEntries is after how many entries a round begins in any case.
	roundEntries = 4096
)

// samples are the latest ones that this member has taken of its state (see fsm.Sample).
type samples struct {
	last time.Time // when the latest sample was taken; only the applier uses it

	mu   sync.Mutex   // guards what follows
	kept []fsm.Sample // by index, growing
}

// takeIfDue takes a sample if the entry just applied begins a round. before is the time of the
// entry before it. Every roundEntries entries begin one too: if the leader's clock was set back,
// the group's time does not advance for a while.
func (s *samples) takeIfDue(machine *fsm.Machine, index uint64, before int64) {
	if fsm.SampleRound(machine.Now()) == fsm.SampleRound(before) && index%roundEntries != 0 {
		return
	}
	now := time.Now()
	if now.Sub(s.last) < minSampleGap {
		return
	}
	s.last = now
	s.keep(machine.Sample())
}

func (s *samples) keep(sample fsm.Sample) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.kept) == keptSamples {
		copy(s.kept, s.kept[1:])
		s.kept = s.kept[:keptSamples-1]
	}
	s.kept = append(s.kept, sample)
}

// forget drops all samples. It is called when a snapshot replaces the state.
func (s *samples) forget() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.kept = s.kept[:0]
}

// newest is the last entry with a sample, 0 for none.
func (s *samples) newest() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.kept) == 0 {
		return 0
	}
	return s.kept[len(s.kept)-1].Index
}

// list returns a copy of the kept samples.
func (s *samples) list() []fsm.Sample {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]fsm.Sample(nil), s.kept...)
}

// at returns the sample taken at an entry.
func (s *samples) at(index uint64) (fsm.Sample, bool) {
	return sampleAt(s.list(), index)
}

func sampleAt(list []fsm.Sample, index uint64) (fsm.Sample, bool) {
	for _, s := range list {
		if s.Index == index {
			return s, true
		}
	}
	return fsm.Sample{}, false
}

// Samples travel as: version, then for each: index:8 log:8 state:8, big-endian.
const sampleBytes = 3 * 8

func encodeSamples(list []fsm.Sample) []byte {
	b := make([]byte, 1, 1+len(list)*sampleBytes)
	b[0] = fsm.SampleVersion
	for _, s := range list {
		b = binary.BigEndian.AppendUint64(b, s.Index)
		b = binary.BigEndian.AppendUint64(b, s.Log)
		b = binary.BigEndian.AppendUint64(b, s.State)
	}
	return b
}

// decodeSamples returns no samples for another version: they could not be compared with ours.
func decodeSamples(b []byte) ([]fsm.Sample, error) {
	if len(b) == 0 || (len(b)-1)%sampleBytes != 0 && b[0] == fsm.SampleVersion {
		return nil, fmt.Errorf("malformed samples of %d bytes", len(b))
	}
	if b[0] != fsm.SampleVersion {
		return nil, nil
	}
	var list []fsm.Sample
	for b = b[1:]; len(b) > 0; b = b[sampleBytes:] {
		list = append(list, fsm.Sample{Index: binary.BigEndian.Uint64(b),
			Log: binary.BigEndian.Uint64(b[8:]), State: binary.BigEndian.Uint64(b[16:])})
	}
	return list, nil
}
