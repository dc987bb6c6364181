package fsm

import "sync"

// applyLock is the type of Machine.applying. A part holds it, and the locks of its slots, while
// messages travel. So whoever may have to wait for a part waits on a channel: that is fair, and
// unlike a mutex it lets the virtual time of tests pass.
type applyLock struct {
	shared sync.RWMutex
	turn   chan struct{} // capacity 1; full while it is held exclusively, or about to be
}

func (l *applyLock) Lock() {
	l.turn <- struct{}{}
	l.shared.Lock()
}

func (l *applyLock) TryLock() bool {
	select {
	case l.turn <- struct{}{}:
	default:
		return false
	}
	locked := l.shared.TryLock()
	if !locked {
		<-l.turn
	}
	return locked
}

func (l *applyLock) Unlock() {
	l.shared.Unlock()
	<-l.turn
}

func (l *applyLock) RLock()         { l.share(&l.shared) }
func (l *applyLock) TryRLock() bool { return l.shared.TryRLock() }
func (l *applyLock) RUnlock()       { l.shared.RUnlock() }

// share takes a lock for reading that is only written under l, as those of the slots are.
func (l *applyLock) share(lock *sync.RWMutex) {
	if !lock.TryRLock() {
		l.turn <- struct{}{}
		lock.RLock()
		<-l.turn
	}
}
