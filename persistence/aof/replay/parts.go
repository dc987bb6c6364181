package replay

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"hash/maphash"
	"io"
	"os"
	"path/filepath"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/persistence/aof"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/resp"
)

// WriteRDB holds only a part of the keys at a time.
//
//  1. A first pass estimates the memory that all keys need, and finds those that commands tie
//     together, as RENAME and SUNIONSTORE do. It knows a key only by a hash of its name, so its own
//     memory is fixed.
//  2. A second pass writes each step into the file of its part. Tied keys are in one part. DEL and
//     MSET are split, and all parts get commands such as FLUSHALL.
//  3. The parts are replayed one after another, and the keys of each are added to the result.
//
// A part can be larger than planned: it has at least one whole value, and all keys that are tied
// together. A script, and SORT with a pattern, may touch any key, and so tie all of them.

const (
	defaultPartBytes = 64 << 20
	maxParts         = 900 // each is an open file
	buckets          = 1 << 22
	partBufferBytes  = 32 << 10

	// What a key and an element take in memory besides their bytes, roughly.
	keyBytes     = 64
	elementBytes = 16
)

// WriteRDB writes the keys of some data into a new RDB file, with those that have expired. Its
// temporary files stand beside that.
func WriteRDB(ctx context.Context, d *aof.Data, path string, o Options) (*Result, error) {
	r, err := newReplay(ctx, d, o)
	if err != nil {
		return nil, err
	}
	defer r.close()
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	out, version := rdb.NewWriter(file), rdb.Version
	out.Header(version)
	err = r.eachPart(filepath.Dir(path), func(s *state) error {
		version = max(version, fsm.WriteKeys(out, s.finish()))
		return out.Err()
	})
	if err = cmp.Or(err, out.Footer()); err == nil && version != rdb.Version {
		err = rdb.SetVersion(file, out.Written(), version)
	}
	return r.result(), cmp.Or(err, file.Close())
}

// eachPart replays the parts, and calls done with each.
func (r *replay) eachPart(scratch string, done func(*state) error) error {
	t := &ties{table: r.table, seed: maphash.MakeSeed()}
	if err := r.scan(t); err != nil {
		return err
	}
	count := min(t.bytes/cmp.Or(r.partBytes, defaultPartBytes)+1, maxParts)
	if count == 1 || t.all {
		s := r.newState()
		if err := r.scan(s); err != nil {
			return err
		}
		return done(s)
	}
	d := &dealer{ties: t}
	for range count {
		file, err := os.CreateTemp(scratch, "part-")
		if err != nil {
			return err
		}
		defer file.Close()
		if err := os.Remove(file.Name()); err != nil { // its space is free once it is closed
			return err
		}
		d.parts = append(d.parts, &part{file: file, w: bufio.NewWriterSize(file, partBufferBytes)})
	}
	if err := r.scan(d); err != nil {
		return err
	}
	for _, p := range d.parts {
		s := r.newState()
		if err := p.replay(s); err != nil {
			return err
		}
		if err := cmp.Or(p.file.Close(), done(s)); err != nil {
			return err
		}
	}
	return nil
}

// ties is the sink of the first pass. It is a union-find structure of buckets of keys.
type ties struct {
	table  *command.Table
	seed   maphash.Seed
	parent []uint32 // of each bucket, plus 1; 0: it is a root. nil while nothing is tied
	all    bool     // all keys are tied
	bytes  int64
	at     []int // see keysOf
}

// splitEvery returns how many words each key has in a command that can be split by keys, or else 0.
func splitEvery(args [][]byte) int {
	switch name := args[0]; {
	case command.EqualFold(name, "DEL"), command.EqualFold(name, "UNLINK"):
		return 1
	case command.EqualFold(name, "MSET") && len(args)%2 == 1:
		return 2
	}
	return 0
}

// keysOf returns a command's spec, if it has one, and the positions of its keys. They are valid
// until the next call.
func (t *ties) keysOf(args [][]byte) (*command.Spec, []int) {
	spec, _ := t.table.Resolve(args)
	if spec == nil {
		return nil, nil
	}
	var err error
	if t.at, err = spec.AppendKeyPositions(t.at[:0], args); err != nil {
		return spec, nil
	}
	return spec, t.at
}

// root returns the bucket that stands for a key and all that are tied to it.
func (t *ties) root(key []byte) uint32 {
	b := uint32(maphash.Bytes(t.seed, key) % buckets)
	for t.parent != nil && t.parent[b] != 0 {
		up := t.parent[b] - 1
		t.parent[b] = cmp.Or(t.parent[up], t.parent[b]) // shortens the path
		b = up
	}
	return b
}

func memoryOf(v rdb.Value) int64 {
	return int64(len(v.Name)) + v.Expanded + v.Elements*elementBytes
}

func (t *ties) large(v largeValue) error {
	t.bytes += memoryOf(v.Value)
	return nil
}

func (t *ties) step(s step) error {
	if t.bytes += keyBytes + s.expanded; s.snapshot {
		return nil
	}
	for _, word := range s.args[1:] {
		t.bytes += int64(len(word)) + elementBytes
	}
	if splitEvery(s.args) > 0 {
		return nil
	}
	spec, at := t.keysOf(s.args)
	if spec != nil && (spec.Flags.Has(command.Script) || readsAnyKey(spec, s.args)) {
		t.all = true
	}
	for i := 1; i < len(at); i++ {
		if a, b := t.root(s.args[at[0]]), t.root(s.args[at[i]]); a != b {
			if t.parent == nil {
				t.parent = make([]uint32, buckets)
			}
			t.parent[b] = a + 1
		}
	}
	return nil
}

// dealer is the sink of the second pass.
type dealer struct {
	*ties
	parts []*part
	text  resp.Writer
	head  []byte
}

func (d *dealer) partOf(key []byte) *part { return d.parts[int(d.root(key))%len(d.parts)] }

func (d *dealer) large(v largeValue) error {
	p := d.partOf(v.Name)
	p.large = append(p.large, v)
	return d.write(p, step{})
}

func (d *dealer) step(s step) (err error) {
	if every := splitEvery(s.args); every > 0 {
		name, words := s.args[0], s.args[1:]
		for ; len(words) > 0 && err == nil; words = words[every:] {
			s.args = append([][]byte{name}, words[:every]...)
			err = d.write(d.partOf(words[0]), s)
		}
		return err
	}
	spec, at := d.keysOf(s.args)
	if len(at) > 0 {
		return d.write(d.partOf(s.args[at[0]]), s)
	}
	_, flushes := flushedSlots(s.args)
	if flushes || command.EqualFold(s.args[0], "SWAPDB") ||
		spec != nil && spec.Flags.Has(command.AllSlots|command.Write) {
		for _, p := range d.parts {
			err = cmp.Or(err, d.write(p, s))
		}
		return err
	}
	return d.write(d.parts[0], s) // it changes no key, or is lacking
}

// write writes a step as a command, with one more word in front for its other fields. A step
// without words stands for the next large value.
func (d *dealer) write(p *part, s step) error {
	d.head = binary.LittleEndian.AppendUint32(d.head[:0], uint32(s.file))
	d.head = binary.LittleEndian.AppendUint32(d.head, s.database)
	d.head = binary.LittleEndian.AppendUint64(d.head, uint64(s.offset))
	if s.snapshot {
		d.head = append(d.head, 1)
	}
	d.text.Reset()
	d.text.Array(1 + len(s.args))
	d.text.Bulk(d.head)
	for _, word := range s.args {
		d.text.Bulk(word)
	}
	_, err := p.w.Write(d.text.Bytes())
	return err
}

// part is the steps of some keys.
type part struct {
	file  *os.File
	w     *bufio.Writer
	large []largeValue
}

func (p *part) replay(s *state) error {
	if err := p.w.Flush(); err != nil {
		return err
	}
	if _, err := p.file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	for r := aof.NewReader(p.file, 0); ; {
		words, err := r.Next()
		switch {
		case errors.Is(err, io.EOF):
			return s.ctx.Err()
		case err != nil:
		case len(words) == 1:
			err, p.large = s.large(p.large[0]), p.large[1:]
		default:
			head, le := words[0], binary.LittleEndian
			err = s.step(step{place: place{int(le.Uint32(head)), int64(le.Uint64(head[8:]))},
				database: le.Uint32(head[4:]), snapshot: len(head) > 16, args: words[1:]})
		}
		if err != nil {
			return err
		}
	}
}
