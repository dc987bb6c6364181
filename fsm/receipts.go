package fsm

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"sync"
)

// The receipts of ticketed requests (tickets.go), and the ring in which a machine keeps the latest.
//
// The ring is in memory only. A machine that was loaded from a snapshot begins with an empty one,
// and fills it as it applies the log. It knows the last entry of which it may lack a receipt. For
// the entries after that one, a request without a receipt did not run.

const (
	// MaxReceiptReplyBytes bounds the reply that the ring keeps with a receipt.
	MaxReceiptReplyBytes = 1 << 20
	// MaxRingBytes bounds the memory of a machine's receipts.
	MaxRingBytes = 64 << 20

	ringBlockBytes = 64 << 10 // the ring grows and forgets by blocks of this size
	maxReceiptOps  = math.MaxInt32
)

// ReceiptKind says what a receipt is for. The numbers are on disk and on the bus.
type ReceiptKind uint8

// The kinds of receipts.
const (
	ReceiptRan   ReceiptKind = 0 // the request is over
	ReceiptWaits ReceiptKind = 1 // its last op that ran has left a waiter, and no reply
	ReceiptEnded ReceiptKind = 2 // that waiter has ended
)

// Receipt is what became of a ticketed request.
type Receipt struct {
	Number uint64 // of its ticket
	Index  uint64 // of the entry
	Kind   ReceiptKind

	// Ran is how many ops have run. If the request has more, the next one was refused.
	Ran int
	// Reply answers those ops, or the waiter that was served. It lacks the frontend's replies.
	Reply   []byte
	NoReply bool // Reply is left out, as a rule because it is too long

	// Of ReceiptWaits: the command by which the wait is renewed, and its time-out (0: none).
	Args   [][]byte
	Millis int64

	How Ending // of ReceiptEnded
}

// limit leaves out a reply that is too long for the ring.
func (c *Receipt) limit() {
	if c.NoReply || len(c.Reply) > MaxReceiptReplyBytes {
		c.NoReply, c.Reply = true, nil
	}
}

// AppendTo appends the receipt's encoding; integers are unsigned varints unless said:
//
//	number, index, kind<<1 | no reply (1 byte), ops that ran
//	with a reply:   length, reply
//	ReceiptWaits:   time-out, arguments as in an entry
//	ReceiptEnded:   ending(1 byte)
func (c *Receipt) AppendTo(b []byte) []byte {
	e := Encoder{buf: b}
	e.number(c.Number)
	e.number(c.Index)
	head := byte(c.Kind) << 1
	if c.NoReply {
		head |= 1
	}
	e.buf = append(e.buf, head)
	e.number(uint64(c.Ran))
	if !c.NoReply {
		e.bytes(c.Reply)
	}
	switch c.Kind {
	case ReceiptWaits:
		e.number(uint64(c.Millis))
		e.arguments(c.Args)
	case ReceiptEnded:
		e.buf = append(e.buf, byte(c.How))
	}
	return e.buf
}

// sizeBound returns a size that the encoding does not exceed.
func (c *Receipt) sizeBound() int {
	const numbers = 6
	size := numbers*binary.MaxVarintLen64 + len(c.Reply)
	for _, a := range c.Args {
		size += binary.MaxVarintLen32 + len(a)
	}
	return size
}

// DecodeReceipt reads the receipt with which b begins, or returns ErrCorrupt. Its Reply and Args
// alias b.
func DecodeReceipt(b []byte) (c Receipt, rest []byte, err error) {
	d := decoder{rest: b}
	c = d.receipt()
	return c, d.rest, d.err()
}

func (d *decoder) receipt() Receipt {
	c := Receipt{Number: d.number(), Index: d.number()}
	head := d.byte()
	c.Kind, c.NoReply, c.Ran = ReceiptKind(head>>1), head&1 != 0, int(d.upTo(maxReceiptOps))
	if !c.NoReply {
		c.Reply = d.bytes()
	}
	switch c.Kind {
	case ReceiptRan:
	case ReceiptWaits:
		if c.Millis, c.Args = int64(d.upTo(math.MaxInt64)), d.strings(); len(c.Args) == 0 {
			d.fail()
		}
	case ReceiptEnded:
		if c.How = Ending(d.byte()); c.How > endingLast {
			d.fail()
		}
	default:
		d.fail()
	}
	return c
}

// upTo reads a number that must not exceed most.
func (d *decoder) upTo(most uint64) uint64 {
	n := d.number()
	if n > most {
		d.fail()
		return 0
	}
	return n
}

// ring keeps the latest receipts. It has a lock of its own, so that no script delays a reader.
type ring struct {
	mu     sync.Mutex  // guards what follows
	blocks []ringBlock // the oldest first
	bytes  int         // their capacity
	lost   uint64      // receipts of entries up to this one may be missing
}

// ringBlock is a run of records: tunnel (8 bytes), length (4), and the receipt.
type ringBlock struct {
	records []byte
	last    uint64 // index of the last receipt
}

const recordHeadBytes = 12

// add keeps a receipt. It allocates only while the ring grows, or for more than a block.
func (g *ring) add(tunnel uint64, c *Receipt) {
	c.limit()
	g.mu.Lock()
	defer g.mu.Unlock()
	b := g.roomFor(recordHeadBytes + c.sizeBound())
	start := len(b.records)
	b.records = c.AppendTo(b.records[:start+recordHeadBytes])
	record := b.records[start:]
	binary.LittleEndian.PutUint64(record, tunnel)
	binary.LittleEndian.PutUint32(record[8:], uint32(len(record)-recordHeadBytes))
	b.last = c.Index
}

// roomFor returns the newest block, which has room for a record. It drops the oldest ones for that.
func (g *ring) roomFor(size int) *ringBlock {
	if n := len(g.blocks); n > 0 {
		if b := &g.blocks[n-1]; cap(b.records)-len(b.records) >= size {
			return b
		}
	}
	size = max(size, ringBlockBytes)
	var records []byte
	for len(g.blocks) > 0 && g.bytes+size > MaxRingBytes {
		oldest := g.blocks[0]
		g.blocks = slices.Delete(g.blocks, 0, 1)
		g.bytes, g.lost = g.bytes-cap(oldest.records), oldest.last
		if cap(oldest.records) == size {
			records = oldest.records[:0]
		}
	}
	if records == nil {
		records = make([]byte, 0, size)
	}
	g.blocks, g.bytes = append(g.blocks, ringBlock{records: records}), g.bytes+size
	return &g.blocks[len(g.blocks)-1]
}

// Resolution is what a member knows of a tunnel's requests in the entries after some index.
type Resolution struct {
	Receipts []Receipt // in the order of the log
	Complete bool      // none is missing
}

// Receipts returns a tunnel's receipts of the entries after an index. They belong to the caller.
func (m *Machine) Receipts(tunnel, after uint64) Resolution {
	g := &m.receipts
	g.mu.Lock()
	defer g.mu.Unlock()
	found := Resolution{Complete: g.lost <= after}
	for i := range g.blocks {
		for rest := g.blocks[i].records; len(rest) > 0 && g.blocks[i].last > after; {
			end := recordHeadBytes + int(binary.LittleEndian.Uint32(rest[8:]))
			if binary.LittleEndian.Uint64(rest) == tunnel {
				found.add(rest[recordHeadBytes:end], after)
			}
			rest = rest[end:]
		}
	}
	return found
}

// add decodes a copy of a receipt, if it is of an entry after an index.
func (r *Resolution) add(encoded []byte, after uint64) {
	d := decoder{rest: encoded}
	if _, index := d.number(), d.number(); index <= after {
		return
	}
	c, _, err := DecodeReceipt(bytes.Clone(encoded))
	if err != nil { // a bug, which must not pass for a request that did not run
		r.Complete = false
		return
	}
	r.Receipts = append(r.Receipts, c)
}
