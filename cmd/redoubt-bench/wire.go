package main

// Connections and requests that make no garbage, for a load shares the processors with what it
// measures; and filling servers over them.

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The keys and values are redis-benchmark's.
const (
	usualKeys  = 100_000
	valueBytes = 32
)

func keyName(n int) string { return fmt.Sprintf("key:%012d", n) }

func slotOf(key string) int { return int(slotmap.KeySlot([]byte(key))) }

// ownTag finds a hash tag whose keys a master serves at first. All have the same length.
func (s shape) ownTag(master int) string {
	first, end := s.slots(master)
	for i := 0; ; i++ {
		if tag := fmt.Sprintf("{%04x}", i); first <= slotOf(tag) && slotOf(tag) < end {
			return tag
		}
	}
}

// request appends request number n to a buffer.
type request func(b []byte, n int) []byte

// numbered makes requests that differ from a text in the number of its key, which is 0 there.
func numbered(text []byte) request {
	keyEnd := bytes.Index(text, []byte(keyName(0))) + len(keyName(0))
	return func(b []byte, n int) []byte {
		at := len(b) + keyEnd
		for b = append(b, text...); n > 0; n /= 10 {
			at--
			b[at] = byte('0' + n%10)
		}
		return b
	}
}

// set and get are the commands for key 0, which may have a hash tag before it.
func set(tag string) []byte {
	return client.AppendCommand(nil, "SET", tag+keyName(0), strings.Repeat("x", valueBytes))
}

func get() []byte { return client.AppendCommand(nil, "GET", keyName(0)) }

// dialer makes connections that are closed when ctx ends.
func dialer(ctx context.Context) client.Dial {
	return func(dialing context.Context, addr string) (net.Conn, error) {
		nc, err := proc.Dial(dialing, addr)
		if err == nil {
			context.AfterFunc(ctx, func() { _ = nc.Close() })
		}
		return nc, err
	}
}

// replyTimeout bounds the wait for a reply; some commands take many seconds.
const replyTimeout = 3 * time.Minute

// wire is a connection that carries many requests at once, and looks no closer at replies than it
// must.
type wire struct {
	net.Conn
	rd *bufio.Reader
}

// openWire connects until ctx ends. The prelude, if there is one, is sent first and must succeed.
func openWire(ctx context.Context, addr, prelude string) (*wire, error) {
	nc, err := dialer(ctx)(ctx, addr)
	if err != nil {
		return nil, err
	}
	w := &wire{nc, bufio.NewReader(nc)}
	if prelude != "" {
		if err := w.exchange([]byte(prelude+"\r\n"), 1); err != nil {
			return nil, fmt.Errorf("beginning a session on %s: %w", addr, err)
		}
	}
	return w, nil
}

// exchange sends requests and reads so many replies, up to the first that is an error.
func (w *wire) exchange(requests []byte, replies int) error {
	err := w.SetDeadline(time.Now().Add(replyTimeout))
	if err == nil {
		_, err = w.Write(requests)
	}
	for ; err == nil && replies > 0; replies-- {
		err = w.skip()
	}
	return err
}

// expect reads replies, which must be these very bytes.
func (w *wire) expect(want []byte) error {
	for len(want) > 0 {
		if _, err := w.rd.Peek(1); err != nil {
			return err
		}
		got, _ := w.rd.Peek(min(len(want), w.rd.Buffered())) // they have come
		if !bytes.HasPrefix(want, got) {
			got, _ = w.rd.Peek(w.rd.Buffered())
			return fmt.Errorf("the reply is %.200q, not %.40q", got, want)
		}
		n, _ := w.rd.Discard(len(got))
		want = want[n:]
	}
	return nil
}

// refusal is an error reply: the connection is in order.
type refusal string

func (r refusal) Error() string { return string(r) }

// errNoElement is returned for the null array, with which a blocking command gives up.
const errNoElement = refusal("no element has come")

// errNonsense is returned for bytes that are no RESP2 reply.
var errNonsense = errors.New("a reply that is not RESP2")

// skip reads one reply.
func (w *wire) skip() error {
	line, err := w.rd.ReadSlice('\n')
	if err != nil {
		return err
	}
	if len(line) < 3 {
		return errNonsense
	}
	switch text := line[1 : len(line)-2]; line[0] {
	case '+', ':':
		return nil
	case '-':
		return refusal(text)
	case '$':
		n, err := strconv.Atoi(string(text))
		if err == nil && n >= 0 {
			_, err = w.rd.Discard(n + 2)
		}
		return err
	case '*':
		n, err := strconv.Atoi(string(text))
		if n < 0 {
			return errNoElement
		}
		for ; err == nil && n > 0; n-- {
			err = w.skip()
		}
		return err
	}
	return errNonsense
}

const (
	fillConns      = 4
	fillBurst      = 500 // commands sent before their replies are read
	fillAttempts   = 3
	elementsAtOnce = 100 // in one command, when a large value is made
)

// fill writes the keys 0 to n-1 to the first master, so that each GET finds one.
func (v *servers) fill(ctx context.Context, n int) error {
	v.keys = n
	return v.refill(ctx, func() error { return v.fillWith(ctx, n, numbered(set(""))) })
}

// refill repeats a fill that fails, as it may on a machine that is busy with something else, and
// makes sure that the first node is still master then.
func (v *servers) refill(ctx context.Context, fill func() error) (err error) {
	for range fillAttempts {
		err = fill()
		if unsettled := v.leadFirst(ctx); err == nil || unsettled != nil {
			return errors.Join(err, unsettled)
		}
	}
	return err
}

// fillValue gives a key the elements 0 to n-1 with a command that takes several.
func (v *servers) fillValue(ctx context.Context, command, key string, n int, e element) error {
	return v.fillWith(ctx, n/elementsAtOnce, func(b []byte, i int) []byte {
		return e.appendCommand(b, command, key, i*elementsAtOnce, elementsAtOnce)
	})
}

// element returns the words for element i of a collection.
type element func(i int) []string

// members are elements of one word that has their number in it.
func members(format string) element {
	return func(i int) []string { return []string{fmt.Sprintf(format, i)} }
}

// appendCommand appends a command with n elements, from the given one on.
func (e element) appendCommand(b []byte, command, key string, first, n int) []byte {
	words := []string{command, key}
	for i := range n {
		words = append(words, e(first+i)...)
	}
	return client.AppendCommand(b, words...)
}

// fillWith sends the requests 0 to n-1 to the first master.
func (v *servers) fillWith(ctx context.Context, n int, r request) error {
	share := (n + fillConns - 1) / fillConns
	return together(ctx, fillConns, func(ctx context.Context, i int) error {
		return fillPart(ctx, v.Addr(0), i*share, min(n, (i+1)*share), r)
	})
}

// fillPart sends the requests from next to end-1 over one connection. A request may be empty.
func fillPart(ctx context.Context, addr string, next, end int, r request) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w, err := openWire(ctx, addr, "")
	var buf []byte
	for err == nil && next < end {
		burst := 0
		for buf = buf[:0]; burst < fillBurst && next < end; next++ {
			before := len(buf)
			if buf = r(buf, next); len(buf) > before {
				burst++
			}
		}
		err = w.exchange(buf, burst)
	}
	if err != nil {
		return fmt.Errorf("filling %s: %w", addr, err)
	}
	return nil
}
