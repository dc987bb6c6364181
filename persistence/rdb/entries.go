package rdb

import (
	"strconv"

	"github.com/redoubtdb/redoubt/persistence/layout"
)

// StreamEntry is an entry of a stream.
type StreamEntry struct {
	Ms, Seq uint64   // its id
	Pairs   [][]byte // field, value, ...
}

const (
	entryDeleted    = 1 // flags
	entrySameFields = 2
)

// StreamEntries calls fn for the entries of a stream's node, a part of kind layout.StreamNode,
// without those that are deleted. A node begins with the fields that most of its entries share:
//
//	entries, deleted ones, number of fields, field ..., 0
//	then each: flags, ms, seq, [number of fields, field,] value ..., elements
//
// where the ids are relative to the node's id.
func StreamEntries(node Element, fn func(StreamEntry) error) error {
	_, id, _, ok := layout.ReadPart(node.B)
	list, err := newListpack(node.A)
	if !ok || err != nil {
		return corrupt("a stream's node")
	}
	r := nodeReader{list: list}
	r.number()
	r.number()
	common := r.texts(r.number())
	r.number()
	for !r.ends() {
		flags := r.number()
		e := StreamEntry{Ms: id[0] + uint64(r.number()), Seq: id[1] + uint64(r.number())}
		if flags&entrySameFields != 0 {
			for _, field := range common {
				e.Pairs = append(e.Pairs, field, r.text())
			}
		} else {
			e.Pairs = r.texts(2 * r.number())
		}
		r.number()
		if r.err != nil || flags&entryDeleted != 0 {
			continue
		}
		if err := fn(e); err != nil {
			return err
		}
	}
	return r.err
}

// nodeReader reads a node's elements. After the first error it reads nothing.
type nodeReader struct {
	list *listpack
	err  error
}

func (r *nodeReader) ends() bool {
	return r.err != nil || len(r.list.rest) > 0 && r.list.rest[0] == packedEnd
}

func (r *nodeReader) text() []byte {
	if r.err != nil {
		return nil
	}
	text, ok, err := r.list.next(nil)
	if err == nil && !ok {
		err = corrupt("a stream's node ends early")
	}
	r.err = err
	return text
}

func (r *nodeReader) texts(n int64) (all [][]byte) {
	if n < 0 || n > int64(len(r.list.rest)) {
		r.err = corrupt("an entry of a stream with %d fields", n)
	}
	for ; n > 0 && r.err == nil; n-- {
		all = append(all, r.text())
	}
	return all
}

func (r *nodeReader) number() int64 {
	n, err := strconv.ParseInt(string(r.text()), 10, 64)
	if r.err == nil && err != nil {
		r.err = corrupt("a number of a stream's node")
	}
	return n
}
