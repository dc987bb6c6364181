package server

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/resp/server/pubsub"
)

// The subscribers of all nodes, as a standalone port counts them.
//
// PUBSUB asks the other nodes each time. PUBLISH and SPUBLISH ask too, but keep the answers
// (receiverCounts): the count of each channel, or that no other node has any subscriber. A node
// that has given such an answer tells all nodes of its next change of a subscription, and they drop
// what they have kept. On a standalone port it does that before the client gets its confirmation,
// so the next PUBLISH on any node counts that client. Answers are kept for keptCountTime at most,
// since a node may die, or its notice may be lost.
//
// Nodes that do not answer in time are left out (Peers.Ask).

// Limits of the kept answers.
const (
	keptCountTime     = 2 * time.Second
	maxKeptCountBytes = 4 << 20
	keptCountBytes    = 64 // the overhead of a channel, besides its name
)

// maxAskedBytes is about how many bytes of names one call carries.
const maxAskedBytes = 1 << 20

const (
	callSubscribers nodeCall[subscriberQuestion, subscriberAnswer] = "pubsub.subscribers"
	callSubscribed  nodeCall[nothing, nothing]                     = "pubsub.changed"
)

// subscriberQuestion asks a node about its subscriptions of one kind.
type subscriberQuestion struct {
	Kind pubsub.Kind `json:"kind"`

	Count [][]byte `json:"count,omitempty"` // the subscribers of each of these names
	// Receivers counts the clients that a message to each of those names would reach, and asks for
	// a notice of the next change.
	Receivers bool `json:"receivers,omitempty"`

	List    bool   `json:"list,omitempty"` // the names that have subscribers
	Pattern []byte `json:"pattern"`        // that they must match; nil: any
}

type subscriberAnswer struct {
	Counts []int    `json:"counts,omitempty"`
	Names  [][]byte `json:"names,omitempty"`
	Idle   bool     `json:"idle,omitempty"` // the node has no subscriptions of any kind
}

func (s *Server) answerSubscribers(
	ctx context.Context, q subscriberQuestion,
) (a subscriberAnswer, err error) {
	if q.Kind > pubsub.Sharded {
		return a, errors.New("unknown kind of subscription")
	}
	if q.Receivers {
		s.remote.counts.told.Store(true) // before counting, so that no change is missed
	}
	channels, patterns, sharded := s.hub.Sizes()
	a.Idle = channels+patterns+sharded == 0
	for _, name := range q.Count {
		if q.Receivers {
			a.Counts = append(a.Counts, s.Receivers(q.Kind == pubsub.Sharded, name))
		} else {
			a.Counts = append(a.Counts, s.hub.Count(q.Kind, string(name)))
		}
	}
	if q.List {
		if !s.matching.Take(ctx, nil) {
			return a, ctx.Err()
		}
		defer s.matching.Free()
		for _, name := range s.hub.Active(q.Kind, q.Pattern) {
			a.Names = append(a.Names, []byte(name))
		}
	}
	return a, nil
}

// subscribersElsewhere returns how many clients of other nodes are subscribed to each name. A
// client of the cluster port hears of none.
func (c *Conn) subscribersElsewhere(k pubsub.Kind, names [][]byte) []int {
	counts := make([]int, len(names))
	for from, to := 0, 0; c.standalone && from < len(names); from = to {
		for size := 0; to < len(names) && size < maxAskedBytes; to++ {
			size += argOverheadBytes + len(names[to])
		}
		question := subscriberQuestion{Kind: k, Count: names[from:to]}
		for _, a := range callSubscribers.ask(c.ctx, c.srv, question) {
			for i, n := range a.Counts[:min(len(a.Counts), to-from)] {
				counts[from+i] += n
			}
		}
	}
	return counts
}

// withNamesElsewhere adds to the sorted names those that have subscribers on other nodes and match
// the pattern, if the client is one of a standalone port.
func (c *Conn) withNamesElsewhere(names []string, k pubsub.Kind, pattern []byte) []string {
	if !c.standalone {
		return names
	}
	question := subscriberQuestion{Kind: k, List: true, Pattern: pattern}
	for _, a := range callSubscribers.ask(c.ctx, c.srv, question) {
		for _, name := range a.Names {
			names = append(names, string(name))
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// receiverCounts is what PUBLISH knows of the subscribers of other nodes, and they of this node's.
type receiverCounts struct {
	told     atomic.Bool  // another node may keep a count of this node's
	notices  atomic.Int32 // calls of sendNoticeSoon that are not done
	noticing permits      // one notice at a time

	mu   sync.Mutex  // guards kept, and what it points to
	kept *keptCounts // nil: nothing
}

// keptCounts are answers of the other nodes, none of which has told of a change since.
type keptCounts struct {
	since  time.Time
	idle   bool // none has a subscriber
	counts map[subscription]int
	bytes  int
}

// find returns the kept count of a channel. If there is none it returns where to keep it.
func (r *receiverCounts) find(k pubsub.Kind, channel []byte) (n int, missing *keptCounts) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.kept == nil || time.Since(r.kept.since) > keptCountTime {
		r.kept = &keptCounts{since: time.Now(), counts: map[subscription]int{}}
	}
	if n, ok := r.kept.counts[subscription{k, string(channel)}]; ok || r.kept.idle {
		return n, nil
	}
	return 0, r.kept
}

// keep notes an answer where find has said. After a notice that place is no longer looked at.
func (r *receiverCounts) keep(in *keptCounts, of subscription, n int, idle bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	in.idle = in.idle || idle
	if size := keptCountBytes + len(of.name); in.bytes+size <= maxKeptCountBytes {
		in.counts[of], in.bytes = n, in.bytes+size
	}
}

// receiversElsewhere returns how many clients of other nodes a message will reach.
func (c *Conn) receiversElsewhere(sharded bool, channel []byte) int {
	k, counts := pubsub.Channel, &c.srv.remote.counts
	if sharded {
		k = pubsub.Sharded
	}
	n, missing := counts.find(k, channel)
	if missing == nil {
		return n
	}
	idle := true
	question := subscriberQuestion{Kind: k, Count: [][]byte{channel}, Receivers: true}
	// Not the client's context: its end would make the nodes look idle to other clients.
	for _, a := range callSubscribers.ask(c.srv.remote.ctx, c.srv, question) {
		idle = idle && a.Idle
		for _, more := range a.Counts {
			n += more
		}
	}
	counts.keep(missing, subscription{k, string(channel)}, n, idle)
	return n
}

func (s *Server) answerSubscribed(context.Context, nothing) (nothing, error) {
	r := &s.remote.counts
	r.mu.Lock()
	defer r.mu.Unlock()
	r.kept = nil
	return nothing{}, nil
}

// sendNotice returns when no node keeps a count of this node's from before the call.
func (s *Server) sendNotice() {
	r := &s.remote.counts
	if r.noticing.take(s.remote.ctx) {
		defer r.noticing.free()
		if r.told.Swap(false) {
			callSubscribed.ask(s.remote.ctx, s, nothing{})
		}
	}
}

// sendNoticeSoon is sendNotice for a caller that must not wait. One goroutine does it for all.
func (s *Server) sendNoticeSoon() {
	r := &s.remote.counts
	if !r.told.Load() || r.notices.Add(1) > 1 || !s.clients.enter(&s.wg) {
		return
	}
	go func() {
		defer s.wg.Done()
		for n := r.notices.Load(); n > 0; n = r.notices.Add(-n) {
			s.sendNotice()
		}
	}()
}

// What the subscribers of a standalone port need from other nodes.
//
// Published messages come to every node. Key events and the messages of shard channels come only to
// nodes that ask for them, so this node counts the clients that need either.

// hearing is what a client of a standalone port needs from other nodes for its subscriptions. It
// is kept until the client has none left.
type hearing struct {
	keys   bool // key events: it may be subscribed to keyspace notifications
	shards bool // the messages of shard channels
}

// listeners counts the clients by their hearing.
type listeners struct{ keys, shards atomic.Int64 }

// notificationPrefix begins the names of all channels of keyspace notifications.
const notificationPrefix = "__key"

// mayBeNotified reports whether a subscription may get keyspace notifications.
func mayBeNotified(k pubsub.Kind, name []byte) bool {
	start := string(name[:min(len(name), len(notificationPrefix))])
	if at := strings.IndexAny(start, `*?[\`); k == pubsub.Pattern && at >= 0 {
		return strings.HasPrefix(notificationPrefix, start[:at])
	}
	return k != pubsub.Sharded && start == notificationPrefix
}

// subscribedTo is called when a client has subscribed, before it gets its confirmation. On a
// standalone port it returns when other nodes send what the client needs, and count it.
func (c *Conn) subscribedTo(k pubsub.Kind, names [][]byte) {
	s := c.srv
	if !c.standalone {
		s.sendNoticeSoon()
		return
	}
	if slices.ContainsFunc(names, func(name []byte) bool { return mayBeNotified(k, name) }) {
		c.hear(hearing{keys: true, shards: c.hearing.shards})
		s.remote.followers.Await(c.ctx)
	}
	if k == pubsub.Sharded && !c.hearing.shards {
		c.hear(hearing{keys: c.hearing.keys, shards: true})
		s.peers.WantShardMessages(c.ctx)
	}
	s.sendNotice()
}

// unsubscribed is subscribedTo for the end of subscriptions.
func (c *Conn) unsubscribed() {
	if !c.standalone {
		c.srv.sendNoticeSoon()
		return
	}
	if !c.shared.has(flagPubSub) {
		c.hear(hearing{})
	}
	c.srv.sendNotice()
}

// leaveChannels ends all subscriptions of a client, without a confirmation. It does not block.
func (c *Conn) leaveChannels() {
	if c.shared.has(flagPubSub) {
		c.hub.Leave(c)
		c.srv.sendNoticeSoon()
	}
	c.hear(hearing{})
}

// hear changes what the client needs from other nodes.
func (c *Conn) hear(now hearing) {
	count := func(n *atomic.Int64, before, now bool) {
		if now && !before {
			n.Add(1)
		} else if before && !now {
			n.Add(-1)
		}
	}
	r, before := &c.srv.remote, c.hearing
	c.hearing = now
	count(&r.listeners.shards, before.shards, now.shards)
	count(&r.listeners.keys, before.keys, now.keys)
	if before.keys != now.keys {
		r.followers.Update()
	}
}

// renewShardMessages keeps the other nodes sending the messages of all shard channels here.
func (s *Server) renewShardMessages(ctx context.Context) {
	if s.remote.listeners.shards.Load() > 0 {
		s.peers.WantShardMessages(ctx)
	}
}
