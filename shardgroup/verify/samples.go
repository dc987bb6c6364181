package verify

import (
	"encoding/binary"
	"fmt"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
)

const (
	// keptSamples is how many samples a member remembers: some seconds of a busy group.
	keptSamples = 64
	// minSampleGap is the shortest time between two samples. A member that catches up applies many
	// rounds at once, and most of those samples would never be compared.
	minSampleGap = 50 * time.Millisecond
	// roundEntries is after how many entries a round begins in any case.
	roundEntries = 4096
)

// Samples are the latest ones that this member has taken of its state (see fsm.Sample).
type Samples struct {
	last time.Time // when the latest sample was taken; only the applier uses it

	mu   sync.Mutex   // guards what follows
	kept []fsm.Sample // by index, growing
}

// TakeIfDue takes a sample if the entry just applied begins a round. before is the time of the
// entry before it. Every roundEntries entries begin one too: if the leader's clock was set back,
// the log time does not advance for a while.
func (s *Samples) TakeIfDue(machine *fsm.Machine, index uint64, before int64) {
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

func (s *Samples) keep(sample fsm.Sample) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.kept) == keptSamples {
		copy(s.kept, s.kept[1:])
		s.kept = s.kept[:keptSamples-1]
	}
	s.kept = append(s.kept, sample)
}

// Forget drops all samples. It is called when a snapshot replaces the state.
func (s *Samples) Forget() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.kept = s.kept[:0]
}

// newest is the last entry with a sample, 0 for none.
func (s *Samples) newest() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.kept) == 0 {
		return 0
	}
	return s.kept[len(s.kept)-1].Index
}

// list returns a copy of the kept samples.
func (s *Samples) list() []fsm.Sample {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]fsm.Sample(nil), s.kept...)
}

// at returns the sample taken at an entry.
func (s *Samples) at(index uint64) (fsm.Sample, bool) {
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
