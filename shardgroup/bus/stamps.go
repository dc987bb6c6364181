package bus

import (
	"bytes"
	"context"
	"errors"
)

// Stamps tells apart the processes that have the name of one node. Each handshake between members
// carries the stamps of both ends. What is in a stamp is not the business of the bus.
type Stamps interface {
	// Own returns the stamp of this process. It must not wait for a disk.
	Own() []byte
	// Accept is asked by both ends. An error refuses the connection; the caller learns of
	// ErrOldCopy and ErrStillRuns.
	Accept(Greeting) error
	// Refused is called when a callee has refused the present stamp with one of those errors.
	Refused(by Greeting, reason error)
}

// Greeting is what the other end of a handshake has said of itself, after it proved the key.
type Greeting struct {
	Identity
	Stamp  []byte // empty from release 0.2.0
	Dialed string // the address at which it was called; "" if it is the caller
}

// IsCopy reports whether a connection was refused because one of its ends is a copy of a node.
func IsCopy(err error) bool { return errors.Is(err, ErrOldCopy) || errors.Is(err, ErrStillRuns) }

// AskStamp returns the greeting of the member that listens at addr. Neither end judges the other.
func (b *Bus) AskStamp(ctx context.Context, addr string) (Greeting, error) {
	h := &preamble{flags: flagReturning | flagStampOnly, from: b.deps.Self(),
		channel: Channel{Kind: KindRPC}}
	conn, err := b.dial(ctx, addr)
	if err != nil {
		return Greeting{}, err
	}
	defer conn.Close()
	b.addStamp(h)
	peer, err := b.greetWithin(ctx, conn, h)
	return Greeting{peer, h.calleeStamp, addr}, err
}

func (b *Bus) addStamp(h *preamble) {
	if b.deps.Stamps != nil && !h.nonMember() {
		h.stamp = b.deps.Stamps.Own()
	}
}

// judgeCaller lets Deps.Stamps judge a caller, and sets the stamp for the verdict.
func (b *Bus) judgeCaller(h *preamble) (err error) {
	if b.deps.Stamps == nil || h.nonMember() {
		return nil
	}
	if h.flags&flagStampOnly == 0 {
		err = b.deps.Stamps.Accept(Greeting{Identity: h.from, Stamp: h.stamp})
	}
	if len(h.stamp) > 0 && (err == nil || IsCopy(err)) {
		h.calleeStamp = b.deps.Stamps.Own()
	}
	return err
}

// judgeCallee lets Deps.Stamps judge a callee, or tells it of the callee's refusal. It returns the
// outcome of the handshake, which was err so far.
func (b *Bus) judgeCallee(h *preamble, peer Identity, addr string, err error) error {
	callee := Greeting{peer, h.calleeStamp, addr}
	switch {
	case len(h.stamp) == 0:
	case err == nil:
		return b.deps.Stamps.Accept(callee)
	case IsCopy(err) && bytes.Equal(h.stamp, b.deps.Stamps.Own()): // or it was overtaken
		b.deps.Stamps.Refused(callee, err)
	}
	return err
}
