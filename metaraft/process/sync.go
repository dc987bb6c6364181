package process

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// How the parts of a node wait, and exclude each other.

// Sleep waits for d; false means that ctx ended first.
func Sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// Busy admits one worker at a time.
type Busy struct{ on atomic.Bool }

// Start reports whether the caller is admitted. Then it has to call Finish.
func (b *Busy) Start() bool { return b.on.CompareAndSwap(false, true) }

// Finish admits the next worker.
func (b *Busy) Finish() { b.on.Store(false) }

// IsOn reports whether a worker is admitted.
func (b *Busy) IsOn() bool { return b.on.Load() }

// Lock is a mutex that may be held while waiting for a network or a disk. It is a channel because
// virtual time (testing/synctest) does not advance while a goroutine waits for a sync.Mutex.
type Lock chan struct{}

// NewLock returns a Lock that is free. The zero value cannot be used.
func NewLock() Lock { return make(Lock, 1) }

// Lock waits until the lock is free, and takes it.
func (l Lock) Lock() { l <- struct{}{} }

// Unlock frees the lock.
func (l Lock) Unlock() { <-l }

// TryLock takes the lock if it is free, and reports whether it has.
func (l Lock) TryLock() bool {
	select {
	case l <- struct{}{}:
		return true
	default:
		return false
	}
}

// LockBefore is Lock; false means that ctx ended first.
func (l Lock) LockBefore(ctx context.Context) bool {
	select {
	case l <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// CallAll runs call for all peers at once, and waits for it.
func CallAll[Peer any](peers []Peer, call func(Peer)) {
	var wg sync.WaitGroup
	for _, peer := range peers {
		wg.Go(func() { call(peer) })
	}
	wg.Wait()
}

// AskAll is CallAll for calls with an answer. The answers and errors are in the order of peers.
func AskAll[Peer, Answer any](peers []Peer, ask func(Peer) (Answer, error)) ([]Answer, []error) {
	answers, errs := make([]Answer, len(peers)), make([]error, len(peers))
	var wg sync.WaitGroup
	for i, peer := range peers {
		wg.Go(func() { answers[i], errs[i] = ask(peer) })
	}
	wg.Wait()
	return answers, errs
}
