package target

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	largeWorkers = 3
	// oneCommandBytes is the largest value that is sent with one command, in the file or expanded.
	// A write that takes longer holds up the others of its group.
	oneCommandBytes = 8 << 20
	// streamBytes limits the payload of a stream. It is higher because only RESTORE preserves all
	// of a stream's state. The server limits a write command to 60 MiB.
	streamBytes = 59 << 20
	// expandedStreamBytes is what the server lets the payload of a RESTORE expand to. It counts
	// elementBytes for each element, besides its content (fsm/command/work.go).
	expandedStreamBytes = 1 << 30
	elementBytes        = 32
)

// Limits are the largest sizes, in bytes, that are sent with a single RESTORE.
type Limits struct{ Value, Stream, ExpandedStream int }

// DefaultLimits are those that a server needs. Tests have lower ones.
var DefaultLimits = Limits{oneCommandBytes, streamBytes, expandedStreamBytes}

// Existing says what becomes of a key or a library that the cluster has already.
type Existing int

// It is an error, it stays, or it is overwritten.
const (
	Refuse Existing = iota
	Keep
	Replace
)

// Options are those of Load. All may be left out.
type Options struct {
	Existing Existing
	// File has the bytes that are read. Without it, large values pass through files in TMPDIR.
	File io.ReaderAt
	// Want reports whether a key is to be loaded. It may change its DB and ExpireMs.
	Want func(v *rdb.Value) bool
	// Function receives each library, for LoadFunctions.
	Function func(code []byte) error
	Counts   *Counts
	Limits   *Limits
}

// Counts are keys that Load has sent. They may be read while it runs.
type Counts struct {
	Loaded  atomic.Int64
	Kept    atomic.Int64
	Expired atomic.Int64 // large values whose time came while they were built
}

// Load reads r once, and returns when the cluster has all its keys.
func (t *Cluster) Load(ctx context.Context, r *rdb.Reader, o Options) error {
	o.Counts, o.Limits = cmp.Or(o.Counts, &Counts{}), cmp.Or(o.Limits, &DefaultLimits)
	if o.File != nil && rdb.IsCompressed(o.File) {
		o.File = nil
	}
	r.For = t.Server
	l := &loader{cluster: t, Options: o, large: make(chan largeValue)}
	p := t.NewPipelines(ctx, l.restored)
	l.pipelines = p
	for range largeWorkers {
		p.workers.Go(func() {
			s := t.NewSender()
			defer s.Close()
			for v := range l.large {
				if err := l.loadLarge(p.ctx, s, v); err != nil {
					p.fail(err)
				}
			}
		})
	}
	if o.File == nil {
		r.Overflow = &l.spool
	}
	err := r.ReadRaw(l, o.Limits.Stream)
	l.spool.Reset()
	close(l.large)
	return p.Wait(err)
}

// loader is the handler of Load.
type loader struct {
	Options
	cluster   *Cluster
	pipelines *Pipelines
	large     chan largeValue
	spool     spool
	strings   rdb.Strings
}

// largeValue is a value for the workers of large ones. Payload is set only if one RESTORE is to
// send it; otherwise file has it.
type largeValue struct {
	rdb.Value
	file    io.ReaderAt
	spooled *os.File
}

func (v largeValue) release() {
	if v.spooled != nil {
		_ = v.spooled.Close() // it has no name, and nothing more is read of it
	}
}

// spool keeps the value at hand in a file without a name.
type spool struct{ file *os.File }

func (s *spool) Write(b []byte) (n int, err error) {
	if s.file == nil {
		if s.file, err = os.CreateTemp("", "redoubt-value-"); err != nil {
			return 0, err
		}
		if err := os.Remove(s.file.Name()); err != nil {
			return 0, err
		}
	}
	return s.file.Write(b)
}

// Reset drops the value.
func (s *spool) Reset() { s.take().release() }

// take hands the file over, if there is one.
func (s *spool) take() (v largeValue) {
	v.file, v.spooled, s.file = s.file, s.file, nil
	return v
}

func (l *loader) Function(code []byte) error {
	if l.Options.Function == nil {
		return nil
	}
	return l.Options.Function(code)
}

func (l *loader) Value(v rdb.Value) error {
	large := l.spool.take()
	if l.Want != nil && !l.Want(&v) {
		large.release()
		return l.pipelines.Err()
	}
	if lacking := l.cluster.Lacks(&v); lacking != "" {
		large.release()
		return fmt.Errorf("key %q is a %s", v.Name, lacking)
	}
	expanded := v.Expanded + v.Elements*elementBytes
	if v.Payload != nil && isShortString(&v) && expanded <= int64(l.Limits.Value) {
		text, err := l.strings.Text(&v)
		if err != nil {
			return err
		}
		return l.pipelines.Add(l.set(&v, text))
	}
	if v.Payload != nil && max(v.Size, expanded) <= int64(l.Limits.Value) {
		return l.pipelines.Add(l.restore(v))
	}
	switch {
	case v.Payload != nil && v.Kind == rdb.Stream && expanded <= int64(l.Limits.ExpandedStream):
		v.Payload = bytes.Clone(v.Payload)
	case l.File != nil:
		large.file, v.Payload = l.File, nil
	case large.spooled != nil:
		v.Offset = 0
	default:
		large.file, v.Offset, v.Payload = bytes.NewReader(bytes.Clone(v.Encoded)), 0, nil
	}
	v.Name, v.Encoded = bytes.Clone(v.Name), nil
	large.Value = v
	select {
	case l.large <- large:
		return nil
	case <-l.pipelines.ctx.Done():
		large.release()
		return l.pipelines.Err()
	}
}

const (
	shortStringBytes = 1 << 10
	optionBytes      = 128 // room for all of a request but its key and value
)

// isShortString reports whether SET can make a key. It takes a server far less time than RESTORE.
func isShortString(v *rdb.Value) bool {
	return v.Kind == rdb.String && v.Expanded <= shortStringBytes && v.ExpireMs >= 0 &&
		v.Idle < 0 && v.Frequency < 0
}

// set returns the SET request for a short string.
func (l *loader) set(v *rdb.Value, text []byte) *Request {
	b := append(make([]byte, 0, optionBytes+len(v.Name)+len(text)), "*3\r\n"...)
	b = appendWord(appendWord(appendWord(b, "SET"), v.Name), text)
	if l.Existing != Replace {
		b = appendWord(b, "NX")
		b[1]++ // the number of words
	}
	if v.ExpireMs != 0 {
		b = appendNumber(appendWord(b, "PXAT"), v.ExpireMs)
		b[1] += 2
	}
	return &Request{DB: v.DB, Slot: slotmap.KeySlot(v.Name), Key: string(v.Name), Text: b}
}

// restore returns the RESTORE request for a key.
func (l *loader) restore(v rdb.Value) *Request {
	words := 5
	if l.Existing == Replace {
		words++
	}
	usage, amount := "", int64(0)
	switch {
	case v.Idle >= 0:
		usage, amount, words = "IDLETIME", v.Idle, words+2
	case v.Frequency >= 0:
		usage, amount, words = "FREQ", int64(v.Frequency), words+2
	}
	// This runs for each key, so it allocates once, and without NewRequest's boxes.
	b := make([]byte, 0, optionBytes+len(v.Name)+len(v.Payload))
	b = append(b, '*', '0'+byte(words), '\r', '\n')
	b = appendNumber(appendWord(appendWord(b, "RESTORE"), v.Name), v.ExpireMs)
	b = appendWord(appendWord(b, v.Payload), "ABSTTL")
	if l.Existing == Replace {
		b = appendWord(b, "REPLACE")
	}
	if usage != "" {
		b = appendNumber(appendWord(b, usage), amount)
	}
	return &Request{DB: v.DB, Slot: slotmap.KeySlot(v.Name), Key: string(v.Name), Text: b}
}

func appendWord[Word string | []byte](b []byte, w Word) []byte {
	b = append(strconv.AppendInt(append(b, '$'), int64(len(w)), 10), "\r\n"...)
	return append(append(b, w...), "\r\n"...)
}

func appendNumber(b []byte, n int64) []byte {
	var digits [20]byte
	return appendWord(b, strconv.AppendInt(digits[:0], n, 10))
}

// restored handles the answer to RESTORE or SET. BUSYKEY counts as success if an earlier attempt of
// the same request may have created the key.
func (l *loader) restored(r *Request, answer resp.Value) error {
	if answer.IsNull() { // to SET with NX
		answer = resp.ErrorValue(errors.New("BUSYKEY Target key name already exists"))
	}
	switch {
	case isBusy(answer) && l.Existing == Keep:
		l.Counts.Kept.Add(1)
	case answer.Type() != resp.Error, r.Unsure && isBusy(answer):
		l.Counts.Loaded.Add(1)
	default:
		return fmt.Errorf("key %q: %s", r.Key, answer)
	}
	return nil
}

func isBusy(answer resp.Value) bool {
	return answer.Type() == resp.Error && strings.HasPrefix(answer.String(), "BUSYKEY")
}

// Exists asks whether the cluster has a key.
func Exists(v rdb.Value) *Request {
	return NewRequest(v.DB, v.Name, "EXISTS", v.Name)
}

// OnExists returns a handler for the answers to EXISTS.
func OnExists(f func(r *Request, exists bool)) Answered {
	return func(r *Request, answer resp.Value) error {
		if answer.Type() == resp.Error {
			return fmt.Errorf("asking for key %q: %s", r.Key, answer)
		}
		f(r, answer.Integer() != 0)
		return nil
	}
}

// LoadFunctions gives the cluster libraries: all of them, or none. Each master of Redis decides
// that by itself.
func (t *Cluster) LoadFunctions(ctx context.Context, functions []string, e Existing) error {
	if len(functions) == 0 {
		return nil
	}
	policy := "APPEND"
	if e == Replace {
		policy = "REPLACE"
	}
	if e != Keep {
		err := t.tellMasters(ctx, func(error) bool { return false },
			"FUNCTION", "RESTORE", string(rdb.DumpFunctions(functions)), policy)
		if e != Replace && existsAlready(err) {
			return fmt.Errorf("%w: --replace overwrites it on all nodes, --keep leaves it as it is", err)
		}
		return err
	}
	for _, code := range functions {
		if err := t.tellMasters(ctx, existsAlready, "FUNCTION", "LOAD", code); err != nil {
			return err
		}
	}
	return nil
}

func existsAlready(err error) bool {
	return err != nil && strings.Contains(err.Error(), "already exists")
}
