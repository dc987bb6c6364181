package target

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"sync/atomic"

	"github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/persistence/rdb"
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
	l := &loader{Options: o, large: make(chan largeValue)}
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
	pipelines *Pipelines
	large     chan largeValue
	spool     spool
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
	expanded := v.Expanded + v.Elements*elementBytes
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

// restore returns the RESTORE request for a key.
func (l *loader) restore(v rdb.Value) *Request {
	words := []any{"RESTORE", v.Name, v.ExpireMs, v.Payload, "ABSTTL"}
	if l.Existing == Replace {
		words = append(words, "REPLACE")
	}
	switch {
	case v.Idle >= 0:
		words = append(words, "IDLETIME", v.Idle)
	case v.Frequency >= 0:
		words = append(words, "FREQ", v.Frequency)
	}
	return NewRequest(v.DB, v.Name, words...)
}

// restored handles the answer to RESTORE. BUSYKEY counts as success if an earlier attempt of the
// same request may have created the key.
func (l *loader) restored(r *Request, answer resp.Value) error {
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

func isBusy(answer resp.Value) bool { return strings.HasPrefix(answer.String(), "BUSYKEY") }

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

// LoadFunctions gives the cluster libraries: all of them, or none.
func (t *Cluster) LoadFunctions(ctx context.Context, functions []string, e Existing) error {
	if len(functions) == 0 {
		return nil
	}
	policy := "APPEND"
	if e == Replace {
		policy = "REPLACE"
	}
	if e != Keep {
		_, err := t.Ask(ctx, "FUNCTION", "RESTORE", string(rdb.DumpFunctions(functions)), policy)
		if e != Replace && existsAlready(err) {
			return fmt.Errorf("%w: --replace overwrites it on all nodes, --keep leaves it as it is", err)
		}
		return err
	}
	for _, code := range functions {
		if _, err := t.Ask(ctx, "FUNCTION", "LOAD", code); err != nil && !existsAlready(err) {
			return err
		}
	}
	return nil
}

func existsAlready(err error) bool {
	return err != nil && strings.Contains(err.Error(), "already exists")
}
