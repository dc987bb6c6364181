package rdb

import (
	"encoding/binary"
	"errors"
	"io"
	"math"

	"github.com/redoubtdb/redoubt/resp/long"
)

// source reads the file through a buffer and keeps the offset and the checksum
// of what was taken from it.
type source struct {
	r      io.Reader // nil: buf holds the whole input
	buf    []byte
	pos    int   // next byte to take
	end    int   // bytes in buf
	summed int   // bytes of buf that crc covers; never beyond pos
	base   int64 // offset of buf[0] in the file
	crc    uint64
	copied copied
}

// copied records the bytes consumed between beginCopy and endCopy, for ReadRaw.
type copied struct {
	wanted bool
	bytes  []byte
	from   int  // first byte of the source's buffer that is not copied yet
	limit  int  // how many bytes at most
	over   bool // the limit was exceeded: bytes holds only a prefix

	overflow io.Writer // takes all but the first byte once the limit is exceeded; may be nil
	err      error     // of overflow
}

const readBufferBytes = 64 << 10

func newSource(r io.Reader) *source {
	return &source{r: r, buf: make([]byte, readBufferBytes)}
}

// newBytesSource reads b, which it does not change.
func newBytesSource(b []byte) *source { return &source{buf: b, end: len(b)} }

func (s *source) offset() int64 { return s.base + int64(s.pos) }

// checksum returns the checksum of all that was taken.
func (s *source) checksum() uint64 {
	s.crc = updateCRC(s.crc, s.buf[s.summed:s.pos])
	s.summed = s.pos
	return s.crc
}

// beginCopy appends what is taken from now on to dst, as long as that has at most limit bytes.
func (s *source) beginCopy(dst []byte, limit int, overflow io.Writer) {
	s.copied = copied{wanted: true, bytes: dst, from: s.pos, limit: limit, overflow: overflow}
}

// endCopy returns what was taken since beginCopy; whole is false if that was beyond the limit.
func (s *source) endCopy() (b []byte, whole bool) {
	s.copyTaken()
	s.copied.wanted = false
	return s.copied.bytes, !s.copied.over
}

func (s *source) copyTaken() {
	c := &s.copied
	if !c.wanted {
		return
	}
	taken := s.buf[c.from:s.pos]
	c.from = s.pos
	switch {
	case c.over:
		c.spill(taken)
	case len(c.bytes)+len(taken) > c.limit:
		c.over = true
		c.spill(c.bytes[1:])
		c.spill(taken)
	default:
		c.bytes = long.Append(c.bytes, taken)
	}
}

func (c *copied) spill(b []byte) {
	if c.overflow != nil && c.err == nil {
		_, c.err = c.overflow.Write(b)
	}
}

// need fills the buffer until it has n unread bytes; n is at most the buffer's size.
func (s *source) need(n int) error {
	if s.end-s.pos >= n {
		return nil
	}
	if s.r == nil { // all there is was in the buffer
		return ErrTruncated
	}
	s.checksum()
	s.copyTaken()
	s.copied.from = 0
	copy(s.buf, s.buf[s.pos:s.end])
	s.base += int64(s.pos)
	s.end -= s.pos
	s.pos, s.summed = 0, 0
	got, err := io.ReadAtLeast(s.r, s.buf[s.end:], n-s.end)
	s.end += got
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return ErrTruncated
	}
	return err
}

// take returns the next n bytes, at most the buffer's size. They are valid until
// the next call.
func (s *source) take(n int) ([]byte, error) {
	if err := s.need(n); err != nil {
		return nil, err
	}
	b := s.buf[s.pos : s.pos+n]
	s.pos += n
	return b, nil
}

func (s *source) byte() (byte, error) {
	if s.pos < s.end {
		s.pos++
		return s.buf[s.pos-1], nil
	}
	b, err := s.take(1)
	if err != nil {
		return 0, err
	}
	return b[0], nil
}

func (s *source) uint32() (uint32, error) {
	b, err := s.take(4)
	if err != nil {
		return 0, err
	}
	return binary.LittleEndian.Uint32(b), nil
}

func (s *source) uint64() (uint64, error) {
	b, err := s.take(8)
	if err != nil {
		return 0, err
	}
	return binary.LittleEndian.Uint64(b), nil
}

// appendBytes appends the next n bytes to dst. dst grows only as bytes arrive, since n may be
// corrupt.
func (s *source) appendBytes(dst []byte, n uint64) ([]byte, error) {
	for n > 0 {
		if err := s.need(1); err != nil {
			return dst, err
		}
		part := int(min(n, uint64(s.end-s.pos)))
		if len(dst) > part && len(dst)+part > cap(dst) {
			// Double, up to the final size. append grows by a quarter, which leaves more garbage.
			dst = long.Append(make([]byte, 0, len(dst)+int(min(n, uint64(len(dst))))), dst)
		}
		dst = append(dst, s.buf[s.pos:s.pos+part]...)
		s.pos += part
		n -= uint64(part)
	}
	return dst, nil
}

// skip passes the next n bytes.
func (s *source) skip(n uint64) error {
	for n > 0 {
		if err := s.need(1); err != nil {
			return err
		}
		part := min(n, uint64(s.end-s.pos))
		s.pos += int(part)
		n -= part
	}
	return nil
}

// length reads a length. If encoded is true, n is a string's encoding instead.
func (s *source) length() (n uint64, encoded bool, err error) {
	first, err := s.byte()
	if err != nil {
		return 0, false, err
	}
	switch {
	case first>>6 == 0:
		return uint64(first), false, nil
	case first>>6 == 1:
		second, err := s.byte()
		return uint64(first&0x3f)<<8 | uint64(second), false, err
	case first>>6 == 3:
		return uint64(first & 0x3f), true, nil
	case first == length32:
		b, err := s.take(4)
		if err != nil {
			return 0, false, err
		}
		return uint64(binary.BigEndian.Uint32(b)), false, nil
	case first == length64:
		b, err := s.take(8)
		if err != nil {
			return 0, false, err
		}
		return binary.BigEndian.Uint64(b), false, nil
	}
	return 0, false, corrupt("length begins with byte %#x", first)
}

// count reads a length that is a number of things.
func (s *source) count() (int64, error) {
	n, encoded, err := s.length()
	switch {
	case err != nil:
		return 0, err
	case encoded || n > math.MaxInt64:
		return 0, corrupt("not a count")
	}
	return int64(n), nil
}
