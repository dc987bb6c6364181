package target

import (
	"context"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A value that is too large for one command is built from parts, in a temporary key of the same
// slot that is renamed at the end. If a part's outcome is uncertain, the whole value is built
// again. The new attempt uses a new temporary key, since a delayed part may still reach the old
// one. Every import uses the same temporary names, and each attempt first deletes all of them. The
// cluster may evict the temporary key like any other, so its length is checked before the rename.
// The fields of a hash get their times only after that check, in a second pass: otherwise a missing
// field could not be told from an expired one.

const (
	partBytes    = 128 << 10
	partElements = 1024
	// sentParts is how many parts are sent before their answers are waited for.
	sentParts = 1000
	sentBytes = 4 << 20
	// largeAttempts is the most attempts to build one value.
	largeAttempts = 5
	// clockSkew is how far the cluster's clock may be ahead of this machine's.
	clockSkew = time.Minute
)

// errAgain is returned when a part may be missing, so that the value must be built again.
var errAgain = errors.New("a part of the value was not taken")

var errEvicted = fmt.Errorf("%w: it was evicted or deleted meanwhile", errAgain)

func (l *loader) loadLarge(ctx context.Context, s *Sender, large largeValue) error {
	defer large.release()
	v := large.Value
	if v.Payload != nil {
		return s.Send(ctx, []*Request{l.restore(v)}, l.restored)
	}
	if l.Existing == Keep {
		there, err := isThere(ctx, s, v)
		if err != nil {
			return err
		}
		if there {
			l.Counts.Kept.Add(1)
			return nil
		}
	}
	b := &builder{
		loader: l, sender: s, ctx: ctx, value: v, file: large.file, names: PartsNames(v.Name),
	}
	err := errAgain
	for attempt := 0; attempt < largeAttempts && errors.Is(err, errAgain); attempt++ {
		b.name = b.names[attempt]
		if err = b.build(); err != nil {
			b.clear()
		}
	}
	if err != nil {
		return fmt.Errorf("key %q: %w", v.Name, err)
	}
	return nil
}

// isThere reports whether the cluster has a key, so that its parts need not be sent in vain.
func isThere(ctx context.Context, s *Sender, v rdb.Value) (there bool, err error) {
	note := func(_ *Request, exists bool) { there = exists }
	err = s.Send(ctx, []*Request{Exists(v)}, OnExists(note))
	return there, err
}

// PartsNames returns the name of the temporary key for each attempt. Their hash tag puts them in
// the same slot as key.
func PartsNames(key []byte) (names [largeAttempts][]byte) {
	sum, tag := crc64.Checksum(key, crc64.MakeTable(crc64.ECMA)), TagOf(slotmap.KeySlot(key))
	for attempt := range names {
		names[attempt] = fmt.Appendf(nil, "redoubt-import:%016x:%d:{%s}", sum, attempt, tag)
	}
	return names
}

// builder adds the parts of one value.
type builder struct {
	*loader
	ctx    context.Context
	sender *Sender
	value  rdb.Value
	file   io.ReaderAt           // has the value
	names  [largeAttempts][]byte // of the temporary key
	name   []byte                // in this attempt

	words   []any // of the next command
	bytes   int
	parts   []*Request // not sent yet
	waiting int        // their bytes
	length  int        // of the value so far
	timed   int        // how many of its fields expire
	latest  int64      // when the last of those does, in ms
	renamed bool       // an attempt has sent the rename, so the key may exist
}

var _ rdb.Handler = (*builder)(nil)

func (b *builder) build() error {
	b.words, b.bytes, b.parts, b.length, b.timed = nil, 0, nil, 0, 0
	del := []any{"DEL"}
	for _, name := range b.names {
		del = append(del, name)
	}
	remove := NewRequest(b.value.DB, b.name, del...)
	// Unlike Round, Send waits for a master.
	if err := b.sender.Send(b.ctx, []*Request{remove}, Succeeded); err != nil {
		return err
	}
	if err := b.addElements(); err != nil {
		return err
	}
	if err := b.checkLength(); err != nil {
		return err
	}
	if b.timed > 0 {
		if err := rdb.ReadElements(b.file, b.value, fieldTimes{b}); err != nil {
			return err
		}
	}
	if b.value.ExpireMs != 0 {
		if _, err := b.do("PEXPIREAT", b.name, b.value.ExpireMs); err != nil {
			return err
		}
	}
	return b.rename()
}

func (b *builder) addElements() error {
	if b.value.Kind == rdb.Stream {
		return buildStream(b)
	}
	return rdb.ReadElements(b.file, b.value, b)
}

// checkLength makes sure that no parts are missing.
func (b *builder) checkLength() error {
	command := map[rdb.Kind]string{
		rdb.String: "STRLEN", rdb.List: "LLEN", rdb.Set: "SCARD", rdb.Hash: "HLEN",
		rdb.ZSet: "ZCARD", rdb.Stream: "XLEN",
	}[b.value.Kind]
	answer, err := b.do(command, b.name)
	if err == nil && answer.Integer() < b.length {
		err = errEvicted
	}
	return err
}

func (b *builder) rename() error {
	command := "RENAMENX"
	if b.Existing == Replace {
		command = "RENAME"
	}
	again := b.renamed
	b.renamed = true
	answer, err := b.do(command, b.name, b.value.Name)
	if err != nil && err.Error() == "ERR no such key" {
		if !b.mayHaveExpired() {
			return errEvicted
		}
		b.Counts.Expired.Add(1)
		return nil
	}
	if err != nil {
		return err
	}
	if b.Existing == Replace || answer.Integer() == 1 {
		b.Counts.Loaded.Add(1)
		return nil
	}
	b.clear()
	switch {
	case b.Existing == Keep:
		b.Counts.Kept.Add(1)
	case again: // the rename of an earlier attempt Succeeded
		b.Counts.Loaded.Add(1)
	default:
		return errors.New("it has been made by somebody else meanwhile")
	}
	return nil
}

// mayHaveExpired reports whether the time of the key, or of all its fields, may have come.
func (b *builder) mayHaveExpired() bool {
	now := time.Now().Add(clockSkew).UnixMilli()
	return b.value.ExpireMs != 0 && b.value.ExpireMs <= now ||
		b.timed > 0 && b.timed == b.length && b.latest <= now
}

// clear tries to delete the temporary key, even if the import was interrupted.
func (b *builder) clear() {
	b.parts = nil
	remove := NewRequest(b.value.DB, b.name, "DEL", b.name)
	_, _, _ = b.sender.Round(context.WithoutCancel(b.ctx), []*Request{remove}, Succeeded)
}

// enqueue queues a command, and sends the queue when it is full.
func (b *builder) enqueue(words ...any) error {
	r := NewRequest(b.value.DB, b.name, words...)
	b.parts = append(b.parts, r)
	if b.waiting += len(r.Text); len(b.parts) < sentParts && b.waiting < sentBytes {
		return nil
	}
	_, err := b.send()
	return err
}

// Succeeded is the Answered that takes all answers but errors.
func Succeeded(_ *Request, answer resp.Value) error {
	if answer.Type() == resp.Error {
		return errors.New(answer.String())
	}
	return nil
}

// do sends the queued commands and then this one, and returns its answer.
func (b *builder) do(words ...any) (answer resp.Value, err error) {
	b.parts = append(b.parts, NewRequest(b.value.DB, b.name, words...))
	return b.send()
}

// send sends the queued commands without retrying, and returns the last answer.
func (b *builder) send() (answer resp.Value, err error) {
	parts := b.parts
	b.parts, b.waiting = nil, 0
	left, cause, err := b.sender.Round(b.ctx, parts, func(r *Request, v resp.Value) error {
		answer = v
		return Succeeded(r, v)
	})
	if len(left) > 0 {
		err = fmt.Errorf("%w: %w", errAgain, cause)
	}
	return answer, err
}

func (*builder) Aux(_, _ []byte) error            { return nil }
func (*builder) ResizeDB(_ int, _, _ int64) error { return nil }
func (*builder) BeginKey(rdb.Key) error           { return nil }
func (b *builder) EndKey() error                  { return b.flush() }

func (b *builder) Element(e rdb.Element) error {
	if b.value.Kind == rdb.String {
		b.length = len(e.A)
		for part := range slices.Chunk(e.A, partBytes) {
			if err := b.enqueue("APPEND", b.name, part); err != nil {
				return err
			}
		}
		return nil
	}
	if len(b.words) == 0 {
		b.words = []any{b.verb(), b.name}
	}
	b.bytes += len(e.A) + len(e.B)
	switch a := slices.Clone(e.A); b.value.Kind {
	case rdb.Hash:
		b.words = append(b.words, a, slices.Clone(e.B))
	case rdb.ZSet:
		b.words = append(b.words, scoreText(e.Score), a)
	default:
		b.words = append(b.words, a)
	}
	if e.Expire != 0 {
		b.timed, b.latest = b.timed+1, max(b.latest, e.Expire)
	}
	b.length++
	if b.bytes < partBytes && len(b.words) < partElements {
		return nil
	}
	return b.flush()
}

// fieldTimes is the second pass over a hash.
type fieldTimes struct{ *builder }

func (f fieldTimes) Element(e rdb.Element) error {
	if e.Expire == 0 {
		return nil
	}
	return f.enqueue("HPEXPIREAT", f.name, e.Expire, "FIELDS", 1, slices.Clone(e.A))
}

// EndKey sends what is queued, so that the rename cannot follow a command that was refused.
func (f fieldTimes) EndKey() error {
	_, err := f.send()
	return err
}

func (b *builder) flush() error {
	if len(b.words) == 0 {
		return nil
	}
	words := b.words
	b.words, b.bytes = nil, 0
	return b.enqueue(words...)
}

// verb is the command that adds elements.
func (b *builder) verb() string {
	switch b.value.Kind {
	case rdb.List:
		return "RPUSH"
	case rdb.Set:
		return "SADD"
	case rdb.Hash:
		return "HSET"
	case rdb.ZSet:
		return "ZADD"
	}
	panic(fmt.Sprintf("no command adds to a %s", b.value.Kind))
}

// id is the id of a stream's entry.
func id(ms, seq uint64) string { return fmt.Sprintf("%d-%d", ms, seq) }

func scoreText(f float64) string {
	switch {
	case math.IsInf(f, 1):
		return "inf"
	case math.IsInf(f, -1):
		return "-inf"
	}
	return strconv.FormatFloat(f, 'g', -1, 64)
}
