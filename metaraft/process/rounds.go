package process

import (
	"slices"
	"sync"
)

// Without a metadata leader nothing tells a node who is down, who has moved, or that there is a
// newer map. So several of its loops ask the other nodes, about once a second. If each node asked
// all others each time, that work would grow with the square of their number, and keep a large
// cluster from electing the leader that it lacks.
//
// So the first round asks all peers. A peer whose answer has nothing new then rests, and each round
// asks only the few that have rested longest. A peer that is silent or differs is always asked.

// restedPerRound is how many resting peers a round asks. In a cluster of up to nine that is all.
const restedPerRound = 8

// Rounds chooses the peers for each round of such a loop. They are named by any string. The zero
// value is ready.
type Rounds struct {
	mu      sync.Mutex
	resting []string // guarded by mu; the one that has rested longest first
}

// Next begins a round, and returns a function that reports whether it is to ask a peer.
func (r *Rounds) Next() (due func(peer string) bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.resting = slices.Delete(r.resting, 0, min(len(r.resting), restedPerRound))
	rests := make(map[string]bool, len(r.resting))
	for _, peer := range r.resting {
		rests[peer] = true
	}
	return func(peer string) bool { return !rests[peer] }
}

// Note records the outcome for a peer that was asked: whether it may rest.
func (r *Rounds) Note(peer string, rests bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.resting = slices.DeleteFunc(r.resting, func(p string) bool { return p == peer })
	if rests {
		r.resting = append(r.resting, peer)
	}
}

// Reset lets the next round ask all peers.
func (r *Rounds) Reset() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.resting = nil
}
