// Package pubsub records who is subscribed to which channels. It sends nothing, and does not know
// what a subscriber is. A publisher does not hold the lock while it sends to thousands of
// subscribers: it works from a list, which may be out of date by then (Hub.Has).
package pubsub

import (
	"maps"
	"slices"
	"sync"

	"github.com/redoubtdb/redoubt/resp"
)

// Kind is what a subscription is to.
type Kind uint8

// The kinds of subscriptions.
const (
	Channel Kind = iota
	Pattern      // of names of channels
	Sharded      // a channel of one slot

	kinds
)

// Hub knows all subscriptions of a node. S is a subscriber.
type Hub[S comparable] struct {
	listens func(s S, yes bool)

	mu          sync.RWMutex // guards what follows
	listeners   [kinds]map[string]*audience[S]
	subscribers map[S]*subscriptions
	patterns    []pattern // cache, sorted by name; nil after a change; never modified in place
}

type set[T comparable] map[T]struct{}

// pattern is a pattern that has subscribers.
type pattern struct {
	name string
	glob []byte // an equivalent pattern: see resp.ShortGlob
}

// subscriptions are those of one subscriber.
type subscriptions struct {
	names   [kinds]set[string]
	bytes   int        // see Weight
	removed [kinds]int // names, since each map was made
}

// audience holds the subscribers of one channel or pattern.
type audience[S comparable] struct {
	members set[S]
	list    []S    // cache of members; nil after a change; never modified in place
	glob    []byte // of a pattern
}

// New returns a Hub without subscriptions. listens is called when a subscriber gets its first
// subscription and when it loses its last, in the order of these events. It must not use the Hub.
func New[S comparable](listens func(s S, yes bool)) *Hub[S] {
	h := &Hub[S]{listens: listens, subscribers: map[S]*subscriptions{}}
	for k := range h.listeners {
		h.listeners[k] = map[string]*audience[S]{}
	}
	return h
}

// Subscribers returns how many have a subscription.
func (h *Hub[S]) Subscribers() int {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return len(h.subscribers)
}

// Subscribe adds a subscription and returns how many the subscriber has: see count.
func (h *Hub[S]) Subscribe(s S, k Kind, name string) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	own := h.subscribers[s]
	if own == nil {
		own = &subscriptions{names: [kinds]set[string]{{}, {}, {}}}
		h.subscribers[s] = own
		h.listens(s, true)
	}
	if _, has := own.names[k][name]; has {
		return count(own, k)
	}
	own.names[k][name] = struct{}{}
	own.bytes += weight(k, name)
	all := h.listeners[k][name]
	if all == nil {
		all = &audience[S]{members: set[S]{}}
		if k == Pattern {
			all.glob = resp.ShortGlob([]byte(name))
		}
		h.listeners[k][name] = all
		h.forgetPatterns(k)
	}
	all.members[s], all.list = struct{}{}, nil
	return count(own, k)
}

// Unsubscribe takes a subscription away, if there is one, and returns how many are left: see count.
func (h *Hub[S]) Unsubscribe(s S, k Kind, name string) (left int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.unsubscribe(s, k, name)
}

func (h *Hub[S]) unsubscribe(s S, k Kind, name string) (left int) {
	own := h.subscribers[s]
	if own == nil {
		return 0
	}
	if _, has := own.names[k][name]; !has {
		return count(own, k)
	}
	delete(own.names[k], name)
	if own.removed[k]++; own.removed[k] > 4*len(own.names[k])+8 { // a map never shrinks
		own.names[k], own.removed[k] = maps.Collect(maps.All(own.names[k])), 0
	}
	own.bytes -= weight(k, name)
	all := h.listeners[k][name]
	delete(all.members, s)
	if all.list = nil; len(all.members) == 0 {
		delete(h.listeners[k], name)
		h.forgetPatterns(k)
	}
	if len(own.names[Channel])+len(own.names[Pattern])+len(own.names[Sharded]) == 0 {
		delete(h.subscribers, s)
		h.listens(s, false)
	}
	return count(own, k)
}

// count returns the subscription count for a confirmation. Channels and patterns count together,
// shard channels separately.
func count(own *subscriptions, k Kind) int {
	if k == Sharded {
		return len(own.names[Sharded])
	}
	return len(own.names[Channel]) + len(own.names[Pattern])
}

// maxAtOnce is how many names are removed before the lock is released to let publishers run.
const maxAtOnce = 1000

// Leave takes all subscriptions of a subscriber away.
func (h *Hub[S]) Leave(s S) {
	for k := range kinds {
		for names := range slices.Chunk(h.names(s, k), maxAtOnce) {
			h.unsubscribeAll(s, k, names)
		}
	}
}

func (h *Hub[S]) unsubscribeAll(s S, k Kind, names []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, name := range names {
		h.unsubscribe(s, k, name)
	}
}

// Names returns what s is subscribed to, sorted.
func (h *Hub[S]) Names(s S, k Kind) []string {
	names := h.names(s, k)
	slices.Sort(names)
	return names
}

func (h *Hub[S]) names(s S, k Kind) []string {
	h.mu.RLock()
	defer h.mu.RUnlock()
	if own := h.subscribers[s]; own != nil {
		return slices.Collect(maps.Keys(own.names[k]))
	}
	return nil
}

// subscriptionBytes is the approximate memory overhead of a subscription.
const subscriptionBytes = 200

func weight(k Kind, name string) int {
	if k == Pattern {
		return subscriptionBytes + 2*len(name) // see pattern
	}
	return subscriptionBytes + len(name)
}

// Weight returns the approximate memory of the subscriptions of s, in bytes.
func (h *Hub[S]) Weight(s S) (bytes int) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	own := h.subscribers[s]
	if own == nil {
		return 0
	}
	return own.bytes
}

// Counts returns how many subscriptions of each kind s has.
func (h *Hub[S]) Counts(s S) (channels, patterns, sharded int) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	if own := h.subscribers[s]; own != nil {
		return len(own.names[Channel]), len(own.names[Pattern]), len(own.names[Sharded])
	}
	return 0, 0, 0
}

// Drop removes all subscriptions to the names for which gone returns true, but for those of
// subscribers for which stays, if it is not nil, returns true. It calls left for each,
// in the order of names, with the number that the subscriber still has.
func (h *Hub[S]) Drop(
	k Kind, gone func(name string) bool, stays func(S) bool, left func(s S, name string, n int),
) {
	names := slices.DeleteFunc(h.listened(k), func(name string) bool { return !gone(name) })
	slices.Sort(names)
	for some := range slices.Chunk(names, maxAtOnce) {
		h.drop(k, some, stays, left)
	}
}

func (h *Hub[S]) drop(
	k Kind, names []string, stays func(S) bool, left func(s S, name string, n int),
) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, name := range names {
		if all := h.listeners[k][name]; all != nil {
			for s := range all.members {
				if stays == nil || !stays(s) {
					left(s, name, h.unsubscribe(s, k, name))
				}
			}
		}
	}
}

// Has reports whether s is subscribed to a name.
func (h *Hub[S]) Has(s S, k Kind, name string) bool {
	h.mu.RLock()
	defer h.mu.RUnlock()
	own := h.subscribers[s]
	if own == nil {
		return false
	}
	_, has := own.names[k][name]
	return has
}

// Listeners returns the subscribers of a name. The caller must not modify the list.
func (h *Hub[S]) Listeners(k Kind, channel []byte) []S {
	h.mu.RLock()
	all := h.listeners[k][string(channel)]
	if all == nil || all.list != nil {
		defer h.mu.RUnlock()
		return all.listed()
	}
	h.mu.RUnlock()
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.listeners[k][string(channel)].listed()
}

// listed returns the cached list, building it if needed. Building requires the Hub's write lock.
func (a *audience[S]) listed() []S {
	if a == nil {
		return nil
	}
	if a.list == nil {
		a.list = slices.AppendSeq(make([]S, 0, len(a.members)), maps.Keys(a.members))
	}
	return a.list
}

// Matching returns the patterns that fit a channel, sorted. Matching can be slow, so it runs
// without the lock.
func (h *Hub[S]) Matching(channel []byte) (patterns []string) {
	for _, p := range h.allPatterns() {
		if fits(p.glob, channel) {
			patterns = append(patterns, p.name)
		}
	}
	return patterns
}

// The budget for failed match attempts is vainBytes, plus vainFactor for each byte of the channel's
// name. That takes about a millisecond.
const (
	vainBytes  = 64 << 10
	vainFactor = 8
)

// fits reports whether a pattern fits a channel. One that takes too long to compare does not.
func fits(pattern, channel []byte) bool {
	budget := vainBytes + vainFactor*len(channel)
	return resp.GlobWithin(pattern, channel, &budget)
}

// forgetPatterns invalidates the pattern cache. It is called when a name of kind k gains its first
// subscriber or loses its last.
func (h *Hub[S]) forgetPatterns(k Kind) {
	if k == Pattern {
		h.patterns = nil
	}
}

func (h *Hub[S]) allPatterns() []pattern {
	h.mu.RLock()
	all, none := h.patterns, len(h.listeners[Pattern]) == 0
	h.mu.RUnlock()
	if all != nil || none {
		return all
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.patterns == nil {
		for _, name := range slices.Sorted(maps.Keys(h.listeners[Pattern])) {
			h.patterns = append(h.patterns, pattern{name, h.listeners[Pattern][name].glob})
		}
	}
	return h.patterns
}

// Count returns how many listen to one channel, patterns aside.
func (h *Hub[S]) Count(k Kind, name string) int {
	h.mu.RLock()
	defer h.mu.RUnlock()
	if all := h.listeners[k][name]; all != nil {
		return len(all.members)
	}
	return 0
}

// Sizes returns how many different channels, patterns and shard channels have subscribers.
func (h *Hub[S]) Sizes() (channels, patterns, sharded int) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return len(h.listeners[Channel]), len(h.listeners[Pattern]), len(h.listeners[Sharded])
}

// Active returns the sorted channels that have subscribers and match pattern; nil matches all.
// Matching runs without the lock.
func (h *Hub[S]) Active(k Kind, pattern []byte) []string {
	names := h.listened(k)
	if pattern != nil {
		glob := resp.ShortGlob(pattern)
		names = slices.DeleteFunc(names, func(name string) bool {
			return !fits(glob, []byte(name))
		})
	}
	slices.Sort(names)
	return names
}

func (h *Hub[S]) listened(k Kind) []string {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return slices.Collect(maps.Keys(h.listeners[k]))
}
