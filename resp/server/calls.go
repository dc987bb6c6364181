package server

import (
	"context"
	"encoding/json"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/resp/server/keyfeed"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What a standalone port needs of the frontends of other nodes, besides running ops there.
//
// A call goes either to all other nodes, or to the master of one group. Question and answer are
// JSON, and any call may be repeated. Every node answers, whether it has a standalone port or not.
//
//	to all nodes   subscribers (subscribers.go), scripts (scripts_everywhere.go),
//	               CONFIG SET (configure.go), DEBUG
//	to a master    key events (events.go), counts of keys (all_keys.go), WAIT (wait_groups.go),
//	               EXPIRY (expiry.go), DEBUG

// refreshPeriod is how often a node with a standalone port repeats its periodic calls.
const refreshPeriod = time.Second

// remote is what this node's standalone ports know of the other nodes, and what it keeps for
// theirs.
type remote struct {
	ctx    context.Context // ends when Close begins
	cancel context.CancelFunc

	feed       *keyfeed.Feed      // see events.go
	followers  *keyfeed.Followers // likewise
	tracked    trackers           // of standalone ports
	clientBase int64              // see Conn.requestClient
	listeners  listeners          // see subscribers.go
	counts     receiverCounts     // likewise
	keys       keyCounts          // see all_keys.go
}

// CallHandler answers a call from another node. It may block until ctx ends.
type CallHandler = func(ctx context.Context, body []byte) ([]byte, error)

// nodeCall is the name of a call to all other nodes, with the types of question and answer.
type nodeCall[Q, A any] string

func (name nodeCall[Q, A]) handle(s *Server, answer func(context.Context, Q) (A, error)) {
	s.peers.Handle(string(name), jsonHandler(answer))
}

// ask returns the answers of the other nodes that give one in time.
func (name nodeCall[Q, A]) ask(ctx context.Context, s *Server, question Q) (answers []A) {
	body, err := json.Marshal(question)
	if err != nil {
		return nil
	}
	for _, body := range s.peers.Ask(ctx, string(name), body) {
		var answer A
		if json.Unmarshal(body, &answer) == nil {
			answers = append(answers, answer)
		}
	}
	return answers
}

// masterCall is the name of a call to the master of a group, with the types of question and answer.
type masterCall[Q, A any] string

func (name masterCall[Q, A]) handle(s *Server, answer func(context.Context, Q) (A, error)) {
	s.proxy.Handle(string(name), jsonHandler(answer))
}

// ask waits for a master as a command does, and returns its answer.
func (name masterCall[Q, A]) ask(
	ctx context.Context, s *Server, group slotmap.GroupID, question Q,
) (answer A, err error) {
	body, err := json.Marshal(question)
	if err == nil {
		body, err = s.proxy.Call(ctx, group, string(name), body)
	}
	if err == nil {
		err = json.Unmarshal(body, &answer)
	}
	return answer, err
}

func jsonHandler[Q, A any](answer func(context.Context, Q) (A, error)) CallHandler {
	return func(ctx context.Context, body []byte) ([]byte, error) {
		var question Q
		if err := json.Unmarshal(body, &question); err != nil {
			return nil, err
		}
		a, err := answer(ctx, question)
		if err != nil {
			return nil, err
		}
		return json.Marshal(a)
	}
}

// nothing is a question or answer without content.
type nothing struct{}

// forGroups calls f for all groups at once, and returns the results in their order.
func forGroups[R any](groups []slotmap.GroupID, f func(slotmap.GroupID) R) []R {
	results := make([]R, len(groups))
	var calls sync.WaitGroup
	for i, group := range groups {
		calls.Go(func() { results[i] = f(group) })
	}
	calls.Wait()
	return results
}

// groupsWithSlots returns the groups that own slots.
func groupsWithSlots(m *slotmap.Map) (groups []slotmap.GroupID) {
	for _, g := range m.Groups() {
		if m.Count(g.ID) > 0 {
			groups = append(groups, g.ID)
		}
	}
	return groups
}

// initRemote prepares s.remote. Nothing runs yet.
func (s *Server) initRemote() {
	r := &s.remote
	r.ctx, r.cancel = context.WithCancel(s.ctx)
	r.tracked.srv, r.tracked.standalone = s, true
	r.clientBase = 1<<61 + rand.Int64N(1<<61)
	r.counts.noticing = make(permits, 1)
	r.keys.Store(&map[slotmap.GroupID]keyCount{})
	r.feed = keyfeed.New(s.updateWanted)
	r.followers = keyfeed.NewFollowers(keyfeed.Deps{
		Read: s.askKeyEvents, Deliver: s.deliverRemote, Gap: r.tracked.invalidateEverything,
		Map: s.topology.Map, Interest: s.interest,
	})
}

// startRemote lets this node answer the calls of others, and begins its own periodic ones.
func (s *Server) startRemote() {
	callSubscribers.handle(s, s.answerSubscribers)
	callSubscribed.handle(s, s.answerSubscribed)
	callScripts.handle(s, s.answerScripts)
	callRunning.handle(s, s.answerRunning)
	callActiveExpire.handle(s, s.answerActiveExpire)
	callConfig.handle(s, s.answerConfig)
	if s.proxy == nil {
		return
	}
	callKeyEvents.handle(s, s.answerKeyEvents)
	callKeyCount.handle(s, s.answerKeyCount)
	callCopies.handle(s, s.answerCopies)
	callDebugKeys.handle(s, s.answerDebugKeys)
	callPause.handle(s, s.answerPause)
	if s.cfg.Load().Standalone.Open() {
		s.wg.Go(func() { s.repeat(s.refreshKeyCounts) })
		s.wg.Go(func() { s.repeat(s.renewShardMessages) })
	}
}

// stopRemote ends this node's calls.
func (s *Server) stopRemote() {
	s.remote.cancel()
	s.remote.followers.Close()
}

// repeat calls f once in each refreshPeriod, and gives it that long.
func (s *Server) repeat(f func(ctx context.Context)) {
	for s.remote.ctx.Err() == nil {
		ctx, cancel := context.WithTimeout(s.remote.ctx, refreshPeriod)
		f(ctx)
		<-ctx.Done()
		cancel()
	}
}
