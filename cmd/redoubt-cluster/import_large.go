package main

import (
	"context"
	"errors"
	"fmt"
	"hash/crc64"
	"math"
	"slices"
	"strconv"

	"github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A value that is too large for one command is built from parts. They gather under another name in
// the same slot, and in the end the key is renamed. Where anything goes wrong on the way all begins
// again, since one cannot know which parts are there; and under a new name, since a part may still
// be on its way to the old one. The names are the same in each import, so that one clears away what
// another has left. The cluster may evict the parts like any other key, so they are counted before
// the renaming.

const (
	partBytes    = 128 << 10
	partElements = 1024
	// sentParts is how many parts are sent before their answers are waited for.
	sentParts = 1000
	sentBytes = 4 << 20
	// largeAttempts is how often a value is begun.
	largeAttempts = 5
)

// errAgain is returned when a part has not certainly been added, or not certainly once.
var errAgain = errors.New("a part of the value was not taken")

func (l *loading) loadLarge(ctx context.Context, s *sender, v rdb.Value) error {
	if v.Payload != nil {
		return s.send(ctx, []*request{l.restore(v)}, l.restored)
	}
	if l.keep {
		there, err := isThere(ctx, s, v)
		if err != nil {
			return err
		}
		if there {
			l.kept.Add(1)
			return nil
		}
	}
	b := &builder{loading: l, sender: s, ctx: ctx, value: v}
	err := errAgain
	for attempt := 0; attempt < largeAttempts && errors.Is(err, errAgain); attempt++ {
		b.name = partsName(v.Name, attempt)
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
func isThere(ctx context.Context, s *sender, v rdb.Value) (there bool, err error) {
	r := newRequest(v.DB, v.Name, "EXISTS", v.Name)
	err = s.send(ctx, []*request{r}, func(r *request, answer resp.Value) error {
		there = answer.Integer() == 1
		return succeeded(r, answer)
	})
	return there, err
}

// partsName is where the parts of a key gather. The hash tag makes its slot the key's.
func partsName(key []byte, attempt int) []byte {
	sum := crc64.Checksum(key, crc64.MakeTable(crc64.ECMA))
	for n := 0; ; n++ {
		name := fmt.Appendf(nil, "redoubt-import:%016x:%d:{%d}", sum, attempt, n)
		if slotmap.KeySlot(name) == slotmap.KeySlot(key) {
			return name
		}
	}
}

// builder adds the parts of one value.
type builder struct {
	*loading
	ctx    context.Context
	sender *sender
	value  rdb.Value
	name   []byte

	words   []any // of the next command
	bytes   int
	parts   []*request // not sent yet
	waiting int        // their bytes
	length  int        // of the value so far, without fields that expire
	stream  *streamBuilder
	renamed bool // the last step was tried: the key may be there
}

var _ rdb.Handler = (*builder)(nil)

func (b *builder) build() error {
	b.words, b.bytes, b.parts, b.length = nil, 0, nil, 0
	remove := newRequest(b.value.DB, b.name, "DEL", b.name)
	// Unlike round, send waits for a master.
	if err := b.sender.send(b.ctx, []*request{remove}, succeeded); err != nil {
		return err
	}
	b.stream = &streamBuilder{builder: b}
	if err := rdb.ReadElements(b.file, b.value, b); err != nil {
		return err
	}
	if err := b.checkLength(); err != nil {
		return err
	}
	if b.value.ExpireMs != 0 {
		if _, err := b.do("PEXPIREAT", b.name, b.value.ExpireMs); err != nil {
			return err
		}
	}
	return b.rename()
}

// checkLength makes sure that no parts are missing.
func (b *builder) checkLength() error {
	command := map[rdb.Kind]string{
		rdb.String: "STRLEN", rdb.List: "LLEN", rdb.Set: "SCARD", rdb.Hash: "HLEN",
		rdb.ZSet: "ZCARD", rdb.Stream: "XLEN",
	}[b.value.Kind]
	answer, err := b.do(command, b.name)
	if err == nil && answer.Integer() < b.length {
		err = fmt.Errorf("%w: it was evicted or deleted meanwhile", errAgain)
	}
	return err
}

func (b *builder) rename() error {
	command := "RENAMENX"
	if b.replace {
		command = "RENAME"
	}
	again := b.renamed
	b.renamed = true
	answer, err := b.do(command, b.name, b.value.Name)
	mayExpire := b.value.ExpireMs != 0 || b.length == 0 // the key, or all fields of it
	if err != nil && mayExpire && err.Error() == "ERR no such key" {
		b.expired.Add(1)
		return nil
	}
	if err != nil {
		return err
	}
	if b.replace || answer.Integer() == 1 {
		b.loaded.Add(1)
		return nil
	}
	b.clear()
	switch {
	case again: // an earlier attempt has made it
		b.loaded.Add(1)
	case b.keep:
		b.kept.Add(1)
	default:
		return errors.New("it has been made by somebody else meanwhile")
	}
	return nil
}

// clear removes the parts, if it can: also when the import was broken off.
func (b *builder) clear() {
	b.parts = nil
	remove := newRequest(b.value.DB, b.name, "DEL", b.name)
	_, _, _ = b.sender.round(context.WithoutCancel(b.ctx), []*request{remove}, succeeded)
}

// later adds a command to those that are sent together.
func (b *builder) later(words ...any) error {
	r := newRequest(b.value.DB, b.name, words...)
	b.parts = append(b.parts, r)
	if b.waiting += len(r.text); len(b.parts) < sentParts && b.waiting < sentBytes {
		return nil
	}
	_, err := b.send()
	return err
}

func succeeded(_ *request, answer resp.Value) error {
	if answer.Type() == resp.Error {
		return errors.New(answer.String())
	}
	return nil
}

// do sends a command behind all that wait, and returns its answer.
func (b *builder) do(words ...any) (answer resp.Value, err error) {
	b.parts = append(b.parts, newRequest(b.value.DB, b.name, words...))
	return b.send()
}

// send sends what waits, once, and returns the last answer.
func (b *builder) send() (answer resp.Value, err error) {
	parts := b.parts
	b.parts, b.waiting = nil, 0
	left, cause, err := b.sender.round(b.ctx, parts, func(r *request, v resp.Value) error {
		answer = v
		return succeeded(r, v)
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
	if b.value.Kind == rdb.Stream {
		return b.stream.part(e)
	}
	if b.value.Kind == rdb.String {
		b.length = len(e.A)
		for part := range slices.Chunk(e.A, partBytes) {
			if err := b.later("APPEND", b.name, part); err != nil {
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
		return b.addExpiring(e)
	}
	b.length++
	if b.bytes < partBytes && len(b.words) < partElements {
		return nil
	}
	return b.flush()
}

// addExpiring ends a part behind a field of a hash, and tells when that expires.
func (b *builder) addExpiring(e rdb.Element) error {
	field := slices.Clone(e.A)
	if err := b.flush(); err != nil {
		return err
	}
	return b.later("HPEXPIREAT", b.name, e.Expire, "FIELDS", 1, field)
}

func (b *builder) flush() error {
	if len(b.words) == 0 {
		return nil
	}
	words := b.words
	b.words, b.bytes = nil, 0
	return b.later(words...)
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
