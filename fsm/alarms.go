package fsm

import (
	"sync"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
)

// Alarms tell a coordinator when keys change for which its blocked commands wait. A part sets them,
// so no change is missed between the look at a key and its alarm. Each rings once. They are not
// replicated, and no state depends on them. A machine has those of one coordinator.
type Alarms struct {
	// Rang gets a value when Take has something.
	Rang chan struct{}

	count atomic.Int64 // of set

	mu   sync.Mutex // guards what follows
	set  map[AlarmKey]struct{}
	rung []AlarmKey
	all  bool
}

// AlarmKey is a key of a database.
type AlarmKey = keyspace.ChangedKey

// NewAlarms returns Alarms of which none is set.
func NewAlarms() *Alarms {
	return &Alarms{Rang: make(chan struct{}, 1), set: map[AlarmKey]struct{}{}}
}

// Take returns the keys whose alarms have rung. all says that any key may have changed or moved,
// and that no alarm is set any more.
func (a *Alarms) Take() (keys []AlarmKey, all bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	keys, all, a.rung, a.all = a.rung, a.all, nil, false
	return keys, all
}

// Close clears all alarms.
func (a *Alarms) Close() { a.ringAll() }

// some reports whether an alarm is set. Like ring and ringAll, it may be called on nil.
func (a *Alarms) some() bool { return a != nil && a.count.Load() > 0 }

func (a *Alarms) change(database uint32, key []byte, on bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	k := AlarmKey{Database: database, Key: string(key)}
	if a.set[k] = struct{}{}; !on {
		delete(a.set, k)
	}
	a.count.Store(int64(len(a.set)))
}

func (a *Alarms) ring(database uint32, key []byte) {
	if !a.some() {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, set := a.set[AlarmKey{Database: database, Key: string(key)}]; set {
		k := AlarmKey{Database: database, Key: string(key)}
		delete(a.set, k)
		a.rung = append(a.rung, k)
		a.signal()
	}
}

func (a *Alarms) ringAll() {
	if !a.some() {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.set, a.rung, a.all = map[AlarmKey]struct{}{}, nil, true
	a.signal()
}

// signal is called with a.mu held.
func (a *Alarms) signal() {
	a.count.Store(int64(len(a.set)))
	if len(a.Rang) == 0 {
		a.Rang <- struct{}{}
	}
}
