package tunnel

import (
	"encoding/binary"
	"fmt"
)

// Both directions of a tunnel are sequences of frames:
//
//	type (1) | kind of the message (1) | size (4) | payload
//
// Other frames may come between those of a long message, but not those of another long one.
const (
	frameShort byte = 1 // a whole message
	frameLong  byte = 2 // begins a long message of that size, and has no payload
	framePart  byte = 3 // the next part of the long message
	framePing  byte = 4
	framePong  byte = 5

	headBytes = 6
)

// The read buffer begins small, and doubles whenever a read fills it.
const (
	minBufferBytes = 4 << 10
	maxBufferBytes = 2 * FrameBytes
)

func appendHead(b []byte, typ, kind byte, size int) []byte {
	return binary.BigEndian.AppendUint32(append(b, typ, kind), uint32(size))
}

// parser makes messages of the bytes that arrive.
type parser struct {
	limit   int // bytes of a message
	message func(kind byte, body []byte) error
	ping    func()

	buf  []byte // the beginning of a frame; the rest of its capacity is read into
	long []byte // nil, or what has come of a long message, whose size is the capacity
	kind byte   // of long
}

// space returns where the next bytes are to be put.
func (p *parser) space() []byte {
	if p.buf == nil {
		p.buf = make([]byte, 0, minBufferBytes)
	}
	return p.buf[len(p.buf):cap(p.buf)]
}

// parse takes n bytes that were put into space, and handles the frames that are complete.
func (p *parser) parse(n int) error {
	rest := p.buf[:len(p.buf)+n]
	if len(rest) == cap(rest) && cap(rest) < maxBufferBytes {
		p.buf = make([]byte, 0, 2*cap(rest))
	}
	for len(rest) >= headBytes {
		typ, kind, size := rest[0], rest[1], binary.BigEndian.Uint32(rest[2:])
		if !p.allows(typ, int64(size)) {
			return fmt.Errorf("%w: type %d, size %d", ErrMalformed, typ, size)
		}
		if typ == frameLong {
			p.long, p.kind, size = make([]byte, 0, size), kind, 0
		}
		end := headBytes + int(size)
		if end > len(rest) {
			break
		}
		if err := p.handle(typ, kind, rest[headBytes:end:end]); err != nil {
			return err
		}
		rest = rest[end:]
	}
	p.buf = append(p.buf[:0], rest...)
	return nil
}

// allows reports whether a frame may come next.
func (p *parser) allows(typ byte, size int64) bool {
	switch typ {
	case frameShort:
		return size <= FrameBytes
	case frameLong:
		return p.long == nil && size > FrameBytes && size <= int64(p.limit)
	case framePart:
		return size > 0 && size <= int64(min(FrameBytes, cap(p.long)-len(p.long)))
	case framePing, framePong:
		return size == 0
	}
	return false
}

func (p *parser) handle(typ, kind byte, payload []byte) error {
	switch typ {
	case frameShort:
		return p.message(kind, payload)
	case framePart:
		if p.long = append(p.long, payload...); len(p.long) == cap(p.long) {
			body := p.long
			p.long = nil
			return p.message(p.kind, body)
		}
	case framePing:
		p.ping()
	}
	return nil
}
