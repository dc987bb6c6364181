// Package workload has clients use a cluster, and keeps the history of what they were told.
//
// Its job: what clients do next, the commands for it, and what the answers say. Not its job: to
// judge them (package check), or to disturb the cluster.
package workload

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
)

// Workload decides what clients do. It can be used by many at the same time.
type Workload struct {
	Name string
	kind
	prefix string // of all keys
	across bool   // see across.go

	mu   sync.Mutex // guards what follows
	keys [][]*key   // the present ones, by hash tag
	all  []string   // all that there ever were

	// unknown counts the writes of each key that are under way or had no answer, if bounded is set.
	unknown map[string]int
}

// kind is what differs between workloads.
type kind struct {
	steps     int          // of an operation, at most; several make a transaction
	write     []check.Verb // one of them, by chance
	read      check.Verb
	otherRead check.Verb // takes the place of one read in three, if there is one
	readShare float64
	perKey    int          // writes, before another key takes its place
	last      []check.Verb // reads of each key in the end; nil: read
	keysPer   int          // keys that are in use at the same time, of each hash tag
	listeners int          // clients that listen to channels
	past      bool         // some reads are of keys that nobody writes any more
	wait      int          // for how many milliseconds a pop waits, if not for popWait
	rare      bool         // is played only if it is asked for
	allTags   bool         // each step has a hash tag of its own
	crosses   bool         // goes across masters on standalone ports
	bounded   bool         // a key is given up when check.MaxUnknown writes have no known outcome
	together  sender       // of several steps; nil: between MULTI and EXEC
}

// key is in use until it has had its writes.
type key struct {
	name   string
	writes int
}

// Tags is how many hash tags keys have, and so how many slots are used. A transaction stays in
// one, except on standalone ports.
const Tags = 6

// One in pastReads reads is of any key that there ever was, in the workloads that read past keys.
const pastReads = 4

// Times of locks and expiring values, in milliseconds.
const (
	lockTime    = 400
	minKeepTime = 300
	maxKeepTime = 1500
)

// Tag returns hash tag i, with its braces.
func Tag(i int) string { return fmt.Sprintf("{%d}", i) }

func kinds() map[string]kind {
	return map[string]kind{
		"append": { // transactions that append to lists and read them
			steps: 4, keysPer: 2, crosses: true,
			write: []check.Verb{check.Append}, read: check.List, readShare: 0.5, perKey: 64,
		},
		"register": { // values that are written, read, swapped and deleted
			steps: 1, keysPer: 2,
			write: []check.Verb{check.Write, check.Swap, check.Replace, check.Update, check.Create,
				check.Delete},
			read: check.Get, readShare: 0.5, perKey: 64,
		},
		"values": { // transactions that write values and read them
			steps: 4, keysPer: 2, crosses: true,
			write: []check.Verb{check.Write}, read: check.Get, readShare: 0.5, perKey: 64,
		},
		"script": { // scripts that append to lists and read them
			steps: 4, keysPer: 2, crosses: true,
			write: []check.Verb{check.Append}, read: check.List, readShare: 0.5, perKey: 64,
			together: inScript, rare: true,
		},
		"multikey": { // values that are written, renamed and deleted together
			steps: 1, keysPer: 1, crosses: true,
			write: []check.Verb{check.WriteTwo, check.WriteTwo, check.Rename, check.DeleteTwo},
			read:  check.GetAll, readShare: 0.5, perKey: 64, bounded: true, rare: true,
		},
		GoRedis: { // sets that the clients of a library add to
			steps: 1, keysPer: 2,
			write: []check.Verb{check.Add}, read: check.Members, readShare: 0.1, perKey: 256,
			rare: true,
		},
		Pipelines: { // counters of all slots, which the pipelines of a library count up
			steps: 16, keysPer: 1, allTags: true,
			write: []check.Verb{check.Incr}, read: check.Count, readShare: 0.2, perKey: 256,
		},
		"set": { // sets that many clients add to
			steps: 1, keysPer: 2,
			write: []check.Verb{check.Add}, read: check.Members, readShare: 0.1, perKey: 256,
		},
		"counter": { // counters that are counted up
			steps: 1, keysPer: 2,
			write: []check.Verb{check.Incr}, read: check.Count, readShare: 0.2, perKey: 256,
		},
		"queue": { // lists whose clients wait for elements
			steps: 1, keysPer: 1, crosses: true,
			write: []check.Verb{check.Push, check.Pop}, perKey: 128,
			last: []check.Verb{check.Rest, check.Moved},
		},
		"wait": { // lists whose clients wait for longer than it takes to elect a master
			steps:   1,
			keysPer: 1, write: []check.Verb{check.Push, check.Pop}, perKey: 128,
			last: []check.Verb{check.Rest}, wait: 5000, rare: true,
		},
		"stream": { // streams with a group of consumers
			steps: 1, keysPer: 1,
			write: []check.Verb{check.Enter, check.Take}, perKey: 128,
			last: []check.Verb{check.Left, check.Pending},
		},
		"bank": { // transfers between accounts, by MULTI and by WATCH
			steps: 1, keysPer: 1, crosses: true,
			write: []check.Verb{check.Transfer, check.Exchange}, read: check.Balances,
			readShare: 0.4, perKey: 256,
		},
		"lock": { // locks that are given back, or end by themselves, with fencing tokens
			steps: 1, keysPer: 1,
			write: []check.Verb{check.Lock}, perKey: 64,
			last: []check.Verb{check.Lock, check.Fence},
		},
		"ttl": { // values that are there for a limited time
			steps: 1, keysPer: 1,
			write: []check.Verb{check.Keep, check.Keep, check.Keep, check.Expire, check.Persist},
			read:  check.Look, otherRead: check.TimeLeft, readShare: 0.7, perKey: 32, past: true,
		},
		"talk": { // many commands in one piece, some refused, some waiting
			steps: 1, keysPer: 1,
			write: []check.Verb{check.Talk}, perKey: 64, last: []check.Verb{},
		},
		"types": { // all commands, by chance, on keys of all types
			steps: 1, keysPer: 1,
			write: []check.Verb{check.Any}, perKey: 1 << 20, last: []check.Verb{},
		},
		"pubsub": { // messages to all who listen, on any node
			steps: 4, keysPer: 1, listeners: 4,
			write: []check.Verb{check.Publish}, perKey: 1 << 20, last: []check.Verb{},
		},
	}
}

// Names returns the names of all workloads.
func Names() []string {
	var names []string
	for name := range kinds() {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// Usual returns the names of those that are played unless others are asked for.
func Usual() []string {
	return slices.DeleteFunc(Names(), func(name string) bool { return kinds()[name].rare })
}

// New returns a workload that nobody has used yet. All its keys begin with prefix.
func New(name, prefix string) (*Workload, error) {
	k, known := kinds()[name]
	if !known {
		return nil, fmt.Errorf("there is no workload %q; there are %s", name,
			strings.Join(Names(), ", "))
	}
	w := &Workload{Name: name, kind: k, prefix: prefix, unknown: make(map[string]int)}
	w.begin()
	return w, nil
}

// begin makes the first keys.
func (w *Workload) begin() {
	w.keys, w.all = make([][]*key, Tags), nil
	for tag := range w.keys {
		for range w.keysPer {
			w.keys[tag] = append(w.keys[tag], w.fresh(tag))
		}
	}
}

// fresh makes the next key of a hash tag.
func (w *Workload) fresh(tag int) *key {
	name := fmt.Sprintf("%s%s:%s:%d", w.prefix, w.Name, Tag(tag), len(w.all)+1)
	if w.across {
		name += acrossSuffix
	}
	w.all = append(w.all, name)
	return &key{name: name}
}

// Next returns the steps of an operation. plain says that it is for a standalone port.
func (w *Workload) Next(r *rand.Rand, plain bool) (steps []check.Step) {
	w.mu.Lock()
	defer w.mu.Unlock()
	across, oneSlot := w.across && plain, w.across && !plain
	tag := r.IntN(Tags)
	for range 1 + r.IntN(w.steps) {
		if w.allTags || across {
			tag = r.IntN(Tags)
		}
		i := r.IntN(w.keysPer)
		k := w.keys[tag][i]
		if r.Float64() < w.readShare && (plain || !w.readsAcross()) {
			name := k.name
			if w.past && r.IntN(pastReads) == 0 {
				name = w.all[r.IntN(len(w.all))]
			}
			do := w.read
			if w.otherRead != "" && r.IntN(3) == 0 {
				do = w.otherRead
			}
			steps = append(steps, check.Step{Do: do, Key: name})
			continue
		}
		s := k.change(w.write[r.IntN(len(w.write))], r)
		if s.Do == check.Pop {
			s.Millis = max(popWait, w.wait)
			s.Move = slices.Contains(w.last, check.Moved) && r.IntN(2) == 0 && !oneSlot
			s.Beside = across && !s.Move
		}
		if oneSlot && s.Values != nil { // the first two numbered keys share their slot
			s.Values = r.Perm(2)
		}
		steps = append(steps, s)
		if w.bounded {
			w.unknown[k.name]++
		}
		if k.writes == w.perKey || w.unknown[k.name] == check.MaxUnknown {
			w.keys[tag][i] = w.fresh(tag)
		}
	}
	return steps
}

// noteKnown notes that a step has certainly run, or certainly not.
func (w *Workload) noteKnown(s check.Step) {
	if w.bounded && s.Writes() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.unknown[s.Key]--
	}
}

// change makes a step that changes the key.
func (k *key) change(do check.Verb, r *rand.Rand) check.Step {
	s := check.Step{Do: do, Key: k.name}
	if do == check.Pop || do == check.Take {
		return s
	}
	k.writes++
	if !slices.Contains([]check.Verb{check.Incr, check.Delete, check.DeleteTwo, check.Rename,
		check.Expire, check.Persist}, do) {
		s.Value = k.writes
	}
	switch do {
	case check.Any:
		s.Value = r.Int()
	case check.Swap:
		s.If = k.writes - 1 // the present value, unless another write is under way or has failed
	case check.Lock:
		s.Millis = lockTime
	case check.Publish:
		s.Sharded = r.IntN(3) == 0
	case check.Keep, check.Expire:
		s.Millis = minKeepTime + r.IntN(maxKeepTime-minKeepTime)
	case check.Transfer, check.Exchange, check.WriteTwo, check.DeleteTwo, check.Rename:
		from := r.IntN(check.Together)
		s.Values = []int{from, (from + 1 + r.IntN(check.Together-1)) % check.Together}
	}
	return s
}

// follow returns what the client of a step has to do next, after a while. ok is false if that is
// nothing.
func follow(s check.Step, r *rand.Rand) (next check.Step, after time.Duration, ok bool) {
	switch {
	case s.Do == check.Take && s.Got != 0:
		return check.Step{Do: check.Finish, Key: s.Key, Value: s.Got, ID: s.ID}, 0, r.IntN(8) > 0
	case s.Do == check.Lock && s.Got != 0:
		return check.Step{Do: check.Fence, Key: s.Key, Value: s.Value, Token: s.Token}, 0, true
	case s.Do == check.Fence: // it writes again, or gives the lock back; some come too late
		after = time.Duration(r.IntN(lockTime*3/4)) * time.Millisecond
		if s.Got = 0; r.IntN(2) == 0 {
			return s, after, true
		}
		return check.Step{Do: check.Unlock, Key: s.Key, Value: s.Value}, after, true
	}
	return next, 0, false
}

// Last returns reads of every key that there was.
func (w *Workload) Last() (reads []check.Step) {
	w.mu.Lock()
	defer w.mu.Unlock()
	verbs := w.last
	if verbs == nil {
		verbs = []check.Verb{w.read}
	}
	for _, name := range w.all {
		for _, do := range verbs {
			s := check.Step{Do: do, Key: name}
			if do == check.Lock { // a number that nobody has, so the lock is free in the end
				s.Value, s.Millis = w.perKey+1, lockTime
			}
			reads = append(reads, s)
		}
	}
	return reads
}

// Keys returns all keys that there may be in the store.
func (w *Workload) Keys() (keys []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, name := range w.all {
		switch w.write[0] {
		case check.Transfer, check.WriteTwo:
			keys = append(keys, numberedKeys(name)...)
		case check.Push:
			keys = append(keys, name, movedKey(name))
		case check.Lock:
			keys = append(keys, name, name+tokensSuffix, name+fencedSuffix)
		case check.Talk:
			keys = append(keys, name, name+listSuffix)
		case check.Publish:
		default:
			keys = append(keys, name)
		}
	}
	return keys
}
