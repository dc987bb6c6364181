package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"time"
)

const (
	loadConns = 50
	// drainTime is how long replies are waited for after the last request.
	drainTime = 30 * time.Second
)

// latencies are what an open load has seen.
type latencies struct {
	all     []time.Duration // sorted
	late    []time.Duration // how long after its time each request was sent, sorted
	refused int             // error replies, which are not among all
	reason  error           // one of them
	took    time.Duration   // from the first request's time to the last one's sending
}

// rate is what was really sent a second.
func (l latencies) rate() float64 { return float64(len(l.late)) / l.took.Seconds() }

// errUnanswered is returned when not a single request was answered well.
var errUnanswered = errors.New("no request was answered")

// openLoad sends requests at a fixed rate, whether or not those before were answered, as many users
// would. A latency is the time from when the request was due: waiting for a slow server to take it
// counts, and so does a load that could not keep up (no coordinated omission).
func openLoad(
	ctx context.Context, t traffic, rate float64, lasting time.Duration,
) (latencies, error) {
	lines, err := openLines(ctx, t, lasting+drainTime)
	defer closeLines(lines)
	if err != nil {
		return latencies{}, err
	}
	p := pacer{traffic: t, lines: lines, rate: rate, number: max(1, int(rate*lasting.Seconds())),
		start: time.Now()}
	// The first function sends, the others read, a connection each.
	err = together(ctx, 1+len(lines), func(ctx context.Context, i int) error {
		if i == 0 {
			return p.run(ctx)
		}
		return lines[i-1].read(p.start)
	})
	if err != nil {
		return latencies{}, err
	}
	return p.gather()
}

// gather puts together what the connections have seen.
func (p *pacer) gather() (latencies, error) {
	result := latencies{late: p.late, took: p.took}
	for _, l := range p.lines {
		result.all = append(result.all, l.seen...)
		if result.refused += l.refused; l.reason != nil {
			result.reason = l.reason
		}
	}
	slices.Sort(result.all)
	slices.Sort(result.late)
	if len(result.all) == 0 {
		return latencies{}, errors.Join(errUnanswered, result.reason)
	}
	return result, nil
}

const maxNap = 10 * time.Millisecond

// pacer sends the requests of an open load, each on the next connection.
type pacer struct {
	traffic traffic
	lines   []*line
	rate    float64 // requests a second
	number  int     // of requests
	start   time.Time
	late    []time.Duration // how long after its time each was sent
	took    time.Duration
}

// run keeps a thread to itself, so that it wakes in time.
func (p *pacer) run(ctx context.Context) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	defer func() {
		for _, l := range p.lines {
			close(l.owed)
		}
		p.took = time.Since(p.start)
	}()
	p.late = make([]time.Duration, 0, p.number)
	var buf []byte
	for k := range p.number {
		due := time.Duration(float64(k) / p.rate * float64(time.Second))
		if err := napUntil(ctx, p.start.Add(due)); err != nil {
			return err
		}
		buf = p.traffic.request(buf[:0])
		if err := p.send(ctx, p.lines[k%len(p.lines)], buf, due); err != nil {
			return err
		}
	}
	return nil
}

func (p *pacer) send(ctx context.Context, l *line, request []byte, due time.Duration) error {
	select {
	case l.owed <- due:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	p.late = append(p.late, time.Since(p.start)-due)
	if _, err := l.nc.Write(request); err != nil {
		return fmt.Errorf("sending a request: %w", err)
	}
	return nil
}

func napUntil(ctx context.Context, at time.Time) error {
	for {
		d := time.Until(at)
		if d <= 0 {
			return nil
		}
		nap(min(d, maxNap))
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
}

// maxOwed bounds the requests of a connection that are not answered yet. Where it is reached the
// next request is sent late, and its latency counts from when it should have been.
const maxOwed = 1 << 14

// line is one connection of an open load.
type line struct {
	*wire
	owed    chan time.Duration // when the unanswered requests were due, after the start
	seen    []time.Duration
	refused int
	reason  error
}

func openLines(ctx context.Context, t traffic, limit time.Duration) ([]*line, error) {
	lines := make([]*line, loadConns)
	return lines, together(ctx, loadConns, func(_ context.Context, i int) error {
		w, err := openWire(ctx, t.addr, limit, t.prelude)
		if err == nil {
			lines[i] = &line{wire: w, owed: make(chan time.Duration, maxOwed)}
		}
		return err
	})
}

// closeLines closes those that were opened.
func closeLines(lines []*line) {
	for _, l := range lines {
		if l != nil {
			l.close()
		}
	}
}

// read takes the replies of one connection.
func (l *line) read(start time.Time) error {
	var refused refusal
	for due := range l.owed {
		err := l.skip()
		switch {
		case err == nil:
			l.seen = append(l.seen, time.Since(start)-due)
		case errors.As(err, &refused):
			l.refused, l.reason = l.refused+1, err
		default:
			return fmt.Errorf("reading a reply: %w", err)
		}
	}
	return nil
}

// closedLoad sends a request on each of its connections as soon as the one before is answered. The
// connections take the kinds of traffic in turn. It returns all latencies, sorted, and requests a
// second.
func closedLoad(
	ctx context.Context, kinds []traffic, lasting time.Duration,
) ([]time.Duration, float64, error) {
	var seen [loadConns][]time.Duration
	start := time.Now()
	err := together(ctx, loadConns, func(ctx context.Context, i int) (err error) {
		seen[i], err = kinds[i%len(kinds)].repeat(ctx, start, lasting)
		return err
	})
	took := time.Since(start)
	all := slices.Concat(seen[:]...)
	slices.Sort(all)
	return all, float64(len(all)) / took.Seconds(), err
}

// repeat is one connection of a closed load.
func (t traffic) repeat(
	ctx context.Context, start time.Time, lasting time.Duration,
) ([]time.Duration, error) {
	w, err := openWire(ctx, t.addr, lasting+drainTime, t.prelude)
	if err != nil {
		return nil, err
	}
	defer w.close()
	var buf []byte
	var seen []time.Duration
	for sent := time.Since(start); sent < lasting; {
		buf = t.request(buf[:0])
		if _, err := w.nc.Write(buf); err != nil {
			return nil, fmt.Errorf("sending a request: %w", err)
		}
		for range t.replies() {
			if err := w.skip(); err != nil {
				return nil, fmt.Errorf("request to %s: %w", t.addr, err)
			}
		}
		now := time.Since(start)
		seen = append(seen, now-sent)
		sent = now
	}
	return seen, nil
}

// traffic is requests of one kind to one node.
type traffic struct {
	addr    string
	prelude []string // what each connection says first
	tag     string   // a hash tag before each key, or ""
	write   bool     // SET, else GET
	waits   bool     // WAIT 1 behind each SET, in one pipeline
	keys    int      // the requests take keys 0 to keys-1 at random
}

func (t traffic) request(b []byte) []byte { return t.requestFor(b, rand.IntN(t.keys)) }

// requestFor appends the request for key number n.
func (t traffic) requestFor(b []byte, n int) []byte {
	if !t.write {
		return append(t.appendKey(append(b, getHead...), n), getTail...)
	}
	b = append(t.appendKey(append(b, setHead...), n), setTail...)
	if t.waits {
		b = append(b, wait...)
	}
	return b
}

// replies is how many a request has.
func (t traffic) replies() int {
	if t.waits {
		return 2
	}
	return 1
}

// What the requests of our own load are made of. The keys are redis-benchmark's: 16 bytes, and the
// tag.
const (
	setHead = "*3\r\n$3\r\nSET\r\n$"
	getHead = "*2\r\n$3\r\nGET\r\n$"
	keyHead = "key:"
	setTail = "\r\n$32\r\nxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx\r\n" // valueBytes of them
	getTail = "\r\n"
	wait    = "*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n"

	keyDigits = 12
)

// appendKey appends key number n with its length. It makes no garbage, for the load shares the
// processors with what it measures.
func (t traffic) appendKey(b []byte, n int) []byte {
	b = strconv.AppendInt(b, int64(len(t.tag)+len(keyHead)+keyDigits), 10)
	b = append(append(append(b, "\r\n"...), t.tag...), keyHead...)
	return appendDigits(b, n)
}

func appendDigits(b []byte, n int) []byte {
	for range keyDigits {
		b = append(b, '0')
	}
	for i := len(b) - 1; n > 0; i, n = i-1, n/10 {
		b[i] = byte('0' + n%10)
	}
	return b
}

// wire is a connection that carries many requests at once.
type wire struct {
	nc   net.Conn
	rd   *bufio.Reader
	stop func() bool
}

// openWire connects. The connection breaks when ctx ends, and after limit. The prelude is sent
// first, a word each, and has to succeed.
func openWire(
	ctx context.Context, addr string, limit time.Duration, prelude []string,
) (*wire, error) {
	nc, err := dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	w := &wire{nc: nc, rd: bufio.NewReader(nc), stop: context.AfterFunc(ctx, func() {
		_ = nc.Close()
	})}
	err = nc.SetDeadline(time.Now().Add(limit))
	for _, word := range prelude {
		if err == nil {
			_, err = nc.Write([]byte(word + "\r\n"))
		}
		if err == nil {
			err = w.skip()
		}
	}
	if err != nil {
		w.close()
		return nil, fmt.Errorf("beginning a session on %s: %w", addr, err)
	}
	return w, nil
}

func (w *wire) close() {
	w.stop()
	_ = w.nc.Close()
}

// refusal is an error reply: the connection is in order.
type refusal string

func (r refusal) Error() string { return string(r) }

// errNonsense is returned when a reply is none.
var errNonsense = errors.New("a reply that is not RESP2")

// skip reads one reply. An error reply is a refusal.
func (w *wire) skip() error {
	line, err := w.rd.ReadSlice('\n')
	if err != nil {
		return err
	}
	if len(line) < 3 {
		return errNonsense
	}
	switch line[0] {
	case '+', ':':
		return nil
	case '-':
		return refusal(line[1 : len(line)-2])
	case '$':
		n, err := strconv.Atoi(string(line[1 : len(line)-2]))
		if err != nil || n < 0 {
			return err // -1 is the null reply
		}
		_, err = w.rd.Discard(n + 2)
		return err
	case '*':
		n, err := strconv.Atoi(string(line[1 : len(line)-2]))
		for ; err == nil && n > 0; n-- {
			err = w.skip()
		}
		return err
	}
	return errNonsense
}

// together runs f n times at once and waits for all. The first error is the one that counts; the
// others are told to stop.
func together(ctx context.Context, n int, f func(ctx context.Context, i int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			if err := f(ctx, i); err != nil {
				cancel(err)
			}
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

const (
	fillConns   = 4
	fillBurst   = 500 // commands sent before their replies are read
	fillTimeout = time.Minute
	fillRate    = 5000 // keys a second that a fill may be expected to write, at the very least
)

// fillAttempts is how often a fill begins anew when it is refused, as on a machine that is busy
// with something else.
const fillAttempts = 3

// fill writes the keys 0 to n-1 to the first master, and makes sure that it is still the master
// then.
func (v *servers) fill(ctx context.Context, n int) (err error) {
	var refused refusal
	for range fillAttempts {
		if err = fill(ctx, v.addrs[0], n); err == nil {
			return v.leadFirst(ctx)
		}
		if !v.cluster || !errors.As(err, &refused) {
			return err
		}
		if err := v.leadFirst(ctx); err != nil {
			return err
		}
	}
	return err
}

// fill writes the keys 0 to n-1, so that each GET finds one.
func fill(ctx context.Context, addr string, n int) error {
	return fillWith(ctx, addr, n, traffic{write: true}.requestFor)
}

// fillWith makes the requests 0 to n-1, which request appends to a buffer.
func fillWith(ctx context.Context, addr string, n int, request func(b []byte, i int) []byte) error {
	share := (n + fillConns - 1) / fillConns
	return together(ctx, fillConns, func(ctx context.Context, i int) error {
		return fillPart(ctx, addr, i*share, min(n, (i+1)*share), n, request)
	})
}

// fillPart makes the requests from first to end-1 of n.
func fillPart(
	ctx context.Context, addr string, first, end, n int, request func(b []byte, i int) []byte,
) error {
	w, err := openWire(ctx, addr, fillLimit(n), nil)
	if err != nil {
		return err
	}
	defer w.close()
	var buf []byte
	for from := first; from < end; from += fillBurst {
		to := min(end, from+fillBurst)
		buf = buf[:0]
		for key := from; key < to; key++ {
			buf = request(buf, key)
		}
		if _, err := w.nc.Write(buf); err != nil {
			return err
		}
		for range to - from {
			if err := w.skip(); err != nil {
				return fmt.Errorf("a write on %s: %w", addr, err)
			}
		}
	}
	return nil
}

func fillLimit(n int) time.Duration { return fillTimeout + time.Duration(n/fillRate)*time.Second }
