package boltlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"os"
	"slices"
)

// Bolt does not check its pages: a damaged number can make it loop until memory is full, or panic
// in a goroutine where we cannot recover. So the tree is walked here first, each page once, and
// every reference that bolt would follow is checked. Bolt leaves no gaps in a page, so a gap shows
// that the element count is damaged. The walk does not detect a damaged page number that points to
// an intact page of an earlier transaction.
//
// The layout, numbers in the machine's order (little endian wherever this runs):
//
//	page:    id:8 flags:2 count:2 overflow:4, then count elements, then what they point at
//	branch:  pos:4 ksize:4 page:8            pos counts from the element's own beginning
//	leaf:    flags:4 pos:4 ksize:4 vsize:4
//	bucket:  root:8 sequence:8               a value with flag 1; root 0: a page follows
//	meta:    magic:4 version:4 pagesize:4 flags:4 root:8 sequence:8 freelist:8 pages:8 tx:8 sum:8
const (
	boltMagic       = 0xED0CDAED
	boltVersion     = 2
	HeaderBytes     = 16
	boltElemBytes   = 16
	boltBucketBytes = 16
	boltMetaBytes   = 64
	boltSumAt       = 56
	boltBranch      = 0x01
	boltLeaf        = 0x02
	boltIsBucket    = 0x01 // of a leaf's element
	minBoltPage     = 1 << 10
	maxBoltPage     = 64 << 10
)

var errBoltPage = errors.New("damaged page")

// Meta is the content of a bolt file's meta page.
type Meta struct {
	PageSize        int
	Root, Pages, Tx uint64
}

// boltWalk is a walk through a bolt file.
type boltWalk struct {
	file *os.File
	meta Meta
	seen map[uint64]bool
	top  []string // names of the buckets that the root holds

	within int // how many buckets deep the walk is
}

// checkBoltPages walks a bolt file.
func checkBoltPages(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = walkBoltPages(f)
	return err
}

// walkBoltPages returns a finished walk, which has seen all pages in use.
func walkBoltPages(f *os.File) (*boltWalk, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	meta, err := ReadMeta(f)
	if err != nil {
		return nil, err
	}
	if int64(meta.Pages) > info.Size()/int64(meta.PageSize) {
		return nil, fmt.Errorf("file of %d bytes, should be %d pages of %d",
			info.Size(), meta.Pages, meta.PageSize)
	}
	w := &boltWalk{file: f, meta: meta, seen: map[uint64]bool{}}
	if err := w.tree(meta.Root); err != nil {
		return nil, err
	}
	if !slices.Equal(w.top, []string{"conf", "logs"}) {
		// raft-boltdb would silently create a missing bucket again, empty.
		return nil, fmt.Errorf("buckets %q, should be conf and logs", w.top)
	}
	return w, nil
}

// ReadMeta returns the newest intact one of the file's two meta pages. It looks no further than
// it must, since a client's value in a later page may look like one.
func ReadMeta(f *os.File) (Meta, error) {
	first, ok, err := boltMetaAt(f, 0)
	if err != nil {
		return Meta{}, err
	}
	if ok {
		second, ok, err := boltMetaAt(f, first.PageSize)
		if ok && second.Tx > first.Tx {
			return second, nil
		}
		return first, err
	}
	for size := minBoltPage; size <= maxBoltPage; size *= 2 { // the page size is unknown
		if second, ok, err := boltMetaAt(f, size); ok || err != nil {
			return second, err
		}
	}
	return Meta{}, errors.New("neither head is whole")
}

// boltMetaAt reads a meta page, and reports whether it is intact and belongs at that offset.
func boltMetaAt(f *os.File, offset int) (m Meta, ok bool, err error) {
	b := make([]byte, HeaderBytes+boltMetaBytes)
	if _, err := f.ReadAt(b, int64(offset)); err != nil && !errors.Is(err, io.EOF) {
		return m, false, err
	}
	m, ok = parseBoltMeta(b[HeaderBytes:])
	return m, ok && (offset == 0 || offset == m.PageSize), nil
}

func parseBoltMeta(b []byte) (m Meta, ok bool) {
	sum := fnv.New64a()
	_, _ = sum.Write(b[:boltSumAt])
	le := binary.LittleEndian
	m = Meta{PageSize: int(le.Uint32(b[8:])), Root: le.Uint64(b[16:]), Pages: le.Uint64(b[40:]),
		Tx: le.Uint64(b[48:])}
	whole := le.Uint32(b) == boltMagic && le.Uint32(b[4:]) == boltVersion &&
		le.Uint64(b[boltSumAt:]) == sum.Sum64()
	return m, whole && m.PageSize >= minBoltPage && m.PageSize <= maxBoltPage
}

// tree walks a page and all below it.
func (w *boltWalk) tree(id uint64) error {
	b, err := w.page(id)
	if err != nil {
		return err
	}
	return w.elements(id, b)
}

// page reads a page and its overflow pages.
func (w *boltWalk) page(id uint64) ([]byte, error) {
	head := make([]byte, HeaderBytes)
	if id < 2 || id >= w.meta.Pages {
		return nil, fmt.Errorf("%w: %d of %d", errBoltPage, id, w.meta.Pages)
	}
	if _, err := w.file.ReadAt(head, int64(id)*int64(w.meta.PageSize)); err != nil {
		return nil, err
	}
	more := uint64(binary.LittleEndian.Uint32(head[12:]))
	if binary.LittleEndian.Uint64(head) != id || more >= w.meta.Pages-id {
		return nil, fmt.Errorf("%w: %d says otherwise", errBoltPage, id)
	}
	for i := id; i <= id+more; i++ {
		if w.seen[i] {
			return nil, fmt.Errorf("%w: %d is in use twice", errBoltPage, i)
		}
		w.seen[i] = true
	}
	b := make([]byte, int(more+1)*w.meta.PageSize)
	_, err := w.file.ReadAt(b, int64(id)*int64(w.meta.PageSize))
	return b, err
}

// elements checks the elements of a page and walks their children. b is the page, which may be
// inline in a bucket's value.
func (w *boltWalk) elements(id uint64, b []byte) error {
	bad := fmt.Errorf("%w: %d", errBoltPage, id)
	if len(b) < HeaderBytes {
		return bad
	}
	flags, count := binary.LittleEndian.Uint16(b[8:]), int(binary.LittleEndian.Uint16(b[10:]))
	if flags != boltBranch && flags != boltLeaf || HeaderBytes+count*boltElemBytes > len(b) {
		return bad
	}
	var before []byte
	next := HeaderBytes + count*boltElemBytes // where the data of the next element begin
	for i := range count {
		at := HeaderBytes + i*boltElemBytes
		e, ok := parseBoltElement(b, at, flags == boltBranch)
		if !ok || e.begin != next || i > 0 && bytes.Compare(before, e.key) >= 0 {
			return bad
		}
		before, next = e.key, e.begin+len(e.key)+len(e.value)
		if err := w.below(id, e); err != nil {
			return err
		}
	}
	return nil
}

// below walks the page or bucket that an element points to.
func (w *boltWalk) below(id uint64, e boltElement) error {
	switch {
	case e.branch:
		return w.tree(e.page)
	case e.flags == boltIsBucket && w.within == 0:
		w.top = append(w.top, string(e.key))
		w.within++
		defer func() { w.within-- }()
		return w.bucket(id, e.value)
	case e.flags == 0 && w.within > 0:
		return nil
	}
	// A value outside of the buckets, or a nested bucket: the log has neither.
	return fmt.Errorf("%w: %d", errBoltPage, id)
}

// boltElement is an element with what it points at: key and value of a leaf, key and page of a
// branch.
type boltElement struct {
	branch     bool
	flags      uint32 // of a leaf
	begin      int    // offset of the key in the page; the value follows it
	key, value []byte
	page       uint64
}

func parseBoltElement(b []byte, at int, branch bool) (e boltElement, ok bool) {
	le, raw := binary.LittleEndian, b[at:]
	field := func(at int) uint64 { return uint64(le.Uint32(raw[at:])) }
	pos, keySize, valueSize := field(4), field(8), field(12)
	e = boltElement{branch: branch, flags: le.Uint32(raw)}
	if branch {
		pos, keySize, valueSize = field(0), field(4), 0
		e.page = le.Uint64(raw[8:])
	}
	if pos < boltElemBytes || pos+keySize+valueSize > uint64(len(raw)) {
		return e, false
	}
	e.begin = at + int(pos)
	e.key, e.value = raw[pos:pos+keySize], raw[pos+keySize:pos+keySize+valueSize]
	return e, true
}

// bucket walks a bucket: a tree of its own, or a page within the value.
func (w *boltWalk) bucket(id uint64, value []byte) error {
	if len(value) < boltBucketBytes {
		return fmt.Errorf("%w: %d", errBoltPage, id)
	}
	if root := binary.LittleEndian.Uint64(value); root != 0 {
		return w.tree(root)
	}
	return w.elements(id, value[boltBucketBytes:])
}
