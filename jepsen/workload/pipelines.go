package workload

import (
	"context"
	"errors"
	"net"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/resp/client"
)

// Pipelines is the workload that counts by pipelines of go-redis. Each command is an operation of
// its own. However often the library sends an INCR because of what a node has answered, it must run
// at most once. But no server can prevent what a library repeats after a broken connection or a
// time-out, so each such attempt is one more operation, of unknown outcome.
const Pipelines = "pipeline"

// sendPipeline sends those steps of o that go to the same node as the first, so that a node that
// hangs does not hold up all clients. It returns Done if all were done.
func (h *History) sendPipeline(o check.Op) client.Outcome {
	ctx := context.Background()
	first, _ := h.library.MasterForKey(ctx, o.Steps[0].Key) // nil: the library has no map
	o.Steps = slices.DeleteFunc(slices.Clone(o.Steps), func(s check.Step) bool {
		node, _ := h.library.MasterForKey(ctx, s.Key)
		return node != first
	})
	if len(o.Steps) == 0 { // the map has just changed
		return client.Failed
	}
	h.begin(o)
	pipe := h.library.Pipeline()
	var commands []redis.Cmder
	for _, s := range o.Steps {
		if s.Do == check.Incr {
			commands = append(commands, pipe.Incr(ctx, s.Key))
		} else {
			commands = append(commands, pipe.Get(ctx, s.Key))
		}
	}
	_, _ = pipe.Exec(onBreak(ctx, func(sent []redis.Cmder, err error) { // each has its own error
		h.mu.Lock()
		defer h.mu.Unlock()
		for i, command := range commands {
			if slices.Contains(sent, command) {
				h.add(h.stepOf(o, i, client.Unknown, err))
			}
		}
	}))
	return h.notePipeline(o, commands)
}

// notePipeline adds what the library has returned for each step of o to the history.
func (h *History) notePipeline(o check.Op, commands []redis.Cmder) (all client.Outcome) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.open, o.Client)
	all = client.Done
	for i, command := range commands {
		got, err := countOf(command)
		outcome := client.Done
		if _, answered := errors.AsType[redis.Error](err); answered {
			outcome = client.Judge(err.Error())
		} else if err != nil {
			outcome = client.Failed // whatever was sent is in the history already
		}
		one := h.stepOf(o, i, outcome, err)
		one.Steps[0].Got = got
		h.add(one)
		if outcome != client.Done {
			all = outcome
		}
	}
	return all
}

// countOf returns the answer to INCR or GET.
func countOf(command redis.Cmder) (int, error) {
	if incr, ok := command.(*redis.IntCmd); ok {
		return int(incr.Val()), incr.Err()
	}
	n, err := command.(*redis.StringCmd).Int()
	if errors.Is(err, redis.Nil) {
		return 0, nil
	}
	return n, err
}

// stepOf returns step i of o as an operation that ends now.
func (h *History) stepOf(o check.Op, i int, outcome client.Outcome, err error) check.Op {
	o.Steps, o.Outcome, o.Ended = []check.Step{o.Steps[i]}, outcome, time.Since(h.Began)
	if err != nil {
		o.Err = err.Error()
	}
	return o
}

// breakHook tells a pipeline's sender of each attempt whose connection broke or timed out.
type breakHook struct{}

// onBreak returns the context for a pipeline whose sender wants to be told.
func onBreak(ctx context.Context, tell func(sent []redis.Cmder, err error)) context.Context {
	return context.WithValue(ctx, breakHook{}, tell)
}

func (breakHook) DialHook(next redis.DialHook) redis.DialHook          { return next }
func (breakHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (breakHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, commands []redis.Cmder) error {
		err := next(ctx, commands)
		if tell, ok := ctx.Value(breakHook{}).(func([]redis.Cmder, error)); ok && broke(err) {
			tell(commands, err)
		}
		return err
	}
}

// broke reports whether an attempt may have been sent, and has failed without an answer.
func broke(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		return false
	}
	_, answered := errors.AsType[redis.Error](err)
	return err != nil && !answered
}
