package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
)

const (
	// compareTimeout bounds one such question.
	compareTimeout = 500 * time.Millisecond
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

// Comparisons returns what the comparisons have shown.
func (v *Verifier) Comparisons() Comparisons {
	return Comparisons{Checked: v.checked.Load(), Mismatches: v.mismatches.Load()}
}

// Agreed reports whether this leader has found all data members equal at its newest sample.
func (v *Verifier) Agreed() bool { return v.Samples.newest() == v.agreed.Load() }

// Compare collects the samples of all data members and acts on what they say.
func (v *Verifier) Compare(ctx context.Context, data []string) {
	mine := v.Samples.list()
	seen := map[string][]fsm.Sample{v.Self: mine}
	var mu sync.Mutex // guards seen
	var wg sync.WaitGroup
	for _, id := range data {
		if id == v.Self {
			continue
		}
		wg.Go(func() {
			list, err := v.askSamples(ctx, id, mine)
			if err != nil {
				return // the member is unreachable
			}
			mu.Lock()
			defer mu.Unlock()
			seen[id] = list
		})
	}
	wg.Wait()
	c := compareSamples(data, seen)
	if c.compared > 0 {
		v.checked.Store(c.compared)
	}
	if c.index != 0 {
		v.alarm(c.index, "samples", c.samples, "wrong", c.wrong)
		v.stopMinority(ctx, c)
	} else if c.all {
		v.agreed.Store(c.compared)
	}
}

func (v *Verifier) askSamples(
	ctx context.Context, serverID string, mine []fsm.Sample,
) ([]fsm.Sample, error) {
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	body, err := v.Call(ctx, serverID, samplesMethod, encodeSamples(mine))
	if err != nil {
		return nil, err
	}
	return decodeSamples(body)
}

// alarm logs that members differ, at most once in repeatAlarm.
func (v *Verifier) alarm(index uint64, args ...any) {
	v.mismatches.Add(1)
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.alarmed.IsZero() && time.Since(v.alarmed) < repeatAlarm {
		return
	}
	v.alarmed = time.Now()
	v.Log.Error("THE MEMBERS OF A GROUP HAVE DIFFERENT STATES",
		append([]any{"entry", index}, args...)...)
}

// stopMinority tells the members to stop that differ from a majority.
func (v *Verifier) stopMinority(ctx context.Context, c comparison) {
	for _, id := range c.wrong {
		if id == v.Self {
			v.diverged(c.right)
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, compareTimeout)
		if _, err := v.Call(ctx, id, divergedMethod, encodeSamples([]fsm.Sample{c.right})); err != nil {
			v.Log.Warn("a member whose state is wrong could not be told so", "server", id, "error",
				err)
		}
		cancel()
	}
}

// diverged fails this member if its own sample differs from right, the majority's.
func (v *Verifier) diverged(right fsm.Sample) {
	mine, ok := v.Samples.at(right.Index)
	if !ok || mine == right {
		return
	}
	v.Diverged(fmt.Errorf("%w: at entry %d its log hash is %016x and its sample %016x, "+
		"theirs are %016x and %016x",
		ErrDiverged, right.Index, mine.Log, mine.State, right.Log, right.State))
}

// serveSamples takes the leader's samples and answers with this member's.
func (v *Verifier) serveSamples(_ context.Context, from bus.Identity, body []byte) ([]byte, error) {
	if !slices.Contains(v.DataMembers(), from.ServerID()) {
		return nil, errRefused
	}
	theirs, err := decodeSamples(body)
	if err != nil {
		return nil, err
	}
	mine := v.Samples.list()
	c := compareSamples(nil, map[string][]fsm.Sample{v.Self: mine, from.ServerID(): theirs})
	if c.compared > 0 {
		v.checked.Store(c.compared)
	}
	if c.index != 0 {
		v.alarm(c.index, "samples", c.samples)
	}
	return encodeSamples(mine), nil
}

// serveDiverged receives the majority's sample from a leader that found this member to differ.
func (v *Verifier) serveDiverged(
	_ context.Context, from bus.Identity, body []byte,
) ([]byte, error) {
	if !slices.Contains(v.DataMembers(), from.ServerID()) {
		return nil, errRefused
	}
	list, err := decodeSamples(body)
	if err == nil && len(list) == 1 {
		v.diverged(list[0])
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
