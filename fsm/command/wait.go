package command

import (
	"bytes"
	"fmt"
	"math"
	"math/big"
	"slices"
	"strconv"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
)

// How a command waits for a key.
//
// A handler that has found nothing calls Ctx.Wait. If that returns true the client waits: the
// handler writes no reply and returns. If it returns false, as in a transaction and in a script,
// the handler answers as if there were nothing to wait for.
//
//	if !c.Wait(command.Wait{Kind: keyspace.KindList, Keys: keys, Millis: o.millis}) {
//		c.W.NullArray()
//	}
//
// When something has happened to one of the keys, and it holds a value of the kind, the command
// runs once more. Then Ctx.Ready is that key, and the handler looks at no other one
// (Ctx.Candidates). It answers the client, and the wait is over; or it calls Wait again, and the
// client goes on waiting, in its place and with the same time-out. Clients are served in the order
// in which they began to wait. On time-out the client gets a null array.
//
// What the command needs later must stand in Wait.Args: "$" of XREAD is the last id when the client
// came, and not when it is served.
//
// Clients wait in the state machine, see fsm/waiters.go.

// Wait is what a command waits for.
type Wait struct {
	Kind   keyspace.Kind // of the value
	Keys   [][]byte      // any of them will do
	Millis int64         // how long, 0: for ever
	Args   [][]byte      // the command to run then, nil: the same
	// Gone lets the command run too when a key holds no value of the kind any more, so that it can
	// answer an error.
	Gone bool
}

// Wait lets the client wait, and reports whether it may.
func (c *Ctx) Wait(w Wait) bool {
	if c.OnWait == nil {
		return false
	}
	c.OnWait(w)
	return true
}

// Candidates returns those of the keys that the command may look at: all of them, or the one that
// has become ready.
func (c *Ctx) Candidates(keys [][]byte) [][]byte {
	if c.Ready == nil {
		return keys
	}
	return [][]byte{c.Ready}
}

// Seconds reads a time-out in seconds and returns it in milliseconds; 0 means for ever.
func (a *Args) Seconds(b []byte) (millis int64) {
	if millis, ok := plainSeconds(b); ok {
		return millis
	}
	x, ok := a.longDouble(b)
	if !ok {
		a.Fail(resp.ErrTimeoutNotFloat)
		return 0
	}
	x.Mul(x, big.NewFloat(1000))
	millis, cut := x.Int64()
	switch {
	case cut == big.Below && millis == math.MaxInt64:
		a.Fail("ERR timeout is out of range")
	case cut == big.Below:
		millis++
	}
	return a.notNegative(millis)
}

// plainSeconds is Seconds for most time-outs: digits, and perhaps a fraction that floating-point
// numbers hold exactly, so that there is nothing to round.
func plainSeconds(b []byte) (millis int64, ok bool) {
	const maxDigits, eighth = 12, 125
	whole, fraction, split := bytes.Cut(b, []byte("."))
	if len(whole) == 0 || len(whole) > maxDigits ||
		split && (len(fraction) == 0 || len(fraction) > 3) {
		return 0, false
	}
	for _, part := range [...][]byte{whole, fraction, []byte("000")[len(fraction):]} {
		for _, c := range part {
			if c < '0' || c > '9' {
				return 0, false
			}
			millis = 10*millis + int64(c-'0')
		}
	}
	return millis, millis%eighth == 0
}

// Millis reads a time-out in milliseconds; 0 means for ever.
func (a *Args) Millis(b []byte) (millis int64) {
	millis, ok := ParseInt(b)
	if !ok {
		a.Fail(resp.ErrTimeoutNotInteger)
		return 0
	}
	return a.notNegative(millis)
}

func (a *Args) notNegative(millis int64) int64 {
	if millis < 0 {
		a.Fail(resp.ErrTimeoutNegative)
	}
	return millis
}

// WithTimeout returns the arguments of a command that waits, with another time-out. It does not
// change args.
func (s *Spec) WithTimeout(args [][]byte, millis int64) [][]byte {
	at, inMillis := s.timeoutAt(args)
	args = slices.Clone(args)
	if args[at] = fmt.Appendf(nil, "%d.%03d", millis/1000, millis%1000); inMillis {
		args[at] = strconv.AppendInt(nil, millis, 10)
	}
	return args
}

// Timeout returns for how many ms a valid command that may wait does so; 0 means for ever.
func (s *Spec) Timeout(args [][]byte) (millis int64) {
	at, inMillis := s.timeoutAt(args)
	if inMillis {
		return new(Args).Millis(args[at])
	}
	return new(Args).Seconds(args[at])
}

func (s *Spec) timeoutAt(args [][]byte) (at int, inMillis bool) {
	switch {
	case s.Waits != nil: // it waits only with the option BLOCK
		return blockOption(args) + 1, true
	case s.Keys[0].KeyNum: // the time-out stands before the number of keys
		return s.Keys[0].Index - 1, false
	}
	return len(args) - 1, false
}

// The blocking commands of lists and of sorted sets share the following functions.

// waitOrNothing lets the client wait, or answers that there is nothing.
func waitOrNothing(c *Ctx, kind keyspace.Kind, keys [][]byte, millis int64) {
	if !c.Wait(Wait{Kind: kind, Keys: keys, Millis: millis}) {
		c.W.NullArray()
	}
}

// parseBlockingPop reads the time-out after the keys.
func parseBlockingPop(a *Args) (millis int64) {
	last := len(a.All) - 1
	a.LimitWait(a.All[1:last])
	return a.Seconds(a.All[last])
}

// takeOrWait gives take the first key that has a value, or lets the client wait for one. The keys
// stand before the time-out.
func takeOrWait[V interface {
	comparable
	keyspace.Value
}](c *Ctx, kind keyspace.Kind, millis int64, take func(key []byte, v V)) {
	var none V
	keys := c.Args[1 : len(c.Args)-1]
	for _, key := range c.Candidates(keys) {
		v, ok := edit[V](c, key)
		if !ok {
			return
		}
		if v != none {
			take(key, v)
			return
		}
	}
	waitOrNothing(c, kind, keys, millis)
}

// behindTimeout parses the arguments after the time-out as the non-blocking command does, and then
// the time-out.
func behindTimeout[O any](a *Args, parse func(a *Args) O) (o O, millis int64) {
	rest := Args{All: a.All[1:]}
	o = parse(&rest)
	if rest.Failed() {
		a.Fail(rest.problem)
	}
	return o, a.Seconds(a.All[1])
}
