package bus

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/binary"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

// What follows a handshake with a secret is encrypted, with keys that only the two ends of that
// handshake can compute. Otherwise an attacker who relays a handshake between two nodes, for
// example from a node's former address, could then impersonate the caller.
//
// Both directions are sequences of records: length (4, of what follows) | ciphertext. The nonce of
// a record is its number.

const (
	maxRecord     = 64 << 10 // bytes of plain text
	recordHead    = 4
	minReadBuffer = 4 << 10 // initial size of the read buffer
)

// seal is the encryption of one connection. in and out have locks of their own.
type seal struct {
	in  opener
	out sealer
}

// newSeal makes the keys of a connection from the secret and both ends' random bytes.
func newSeal(secret string, opening, challenge []byte, caller bool) (*seal, error) {
	own, other := labelCaller, labelCallee
	if !caller {
		own, other = other, own
	}
	out, err := sealKey(secret, opening, challenge, own)
	if err != nil {
		return nil, err
	}
	in, err := sealKey(secret, opening, challenge, other)
	if err != nil {
		return nil, err
	}
	return &seal{in: opener{aead: in}, out: sealer{aead: out}}, nil
}

func sealKey(secret string, opening, challenge []byte, label string) (cipher.AEAD, error) {
	transcript := sha256.Sum256(append(append([]byte{}, opening...), challenge...))
	return NewCipher([]byte(secret), transcript[:], label+" records")
}

// NewCipher makes a cipher whose key comes from a secret and a salt, and is good for one purpose.
func NewCipher(secret, salt []byte, purpose string) (cipher.AEAD, error) {
	key, err := hkdf.Key(sha256.New, secret, salt, purpose, sha256.Size)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCM(block)
}

// nonces numbers the records of one direction.
type nonces struct {
	number uint64
	buf    [12]byte
}

// next returns the nonce of the next record, which is valid until the next call.
func (n *nonces) next() []byte {
	binary.BigEndian.PutUint64(n.buf[4:], n.number)
	n.number++
	return n.buf[:]
}

// sealer encrypts outgoing records.
type sealer struct {
	mu     sync.Mutex // held during a Write
	aead   cipher.AEAD
	nonces nonces
	buf    []byte
	err    error // sticky: after a partly written record the stream is unusable
}

func (s *sealer) write(w io.Writer, b []byte) (n int, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for n < len(b) && s.err == nil {
		part := b[n:min(len(b), n+maxRecord)]
		if _, s.err = w.Write(s.record(part)); s.err == nil {
			n += len(part)
		}
	}
	return n, s.err
}

// record returns the next record, which is valid until the next call.
func (s *sealer) record(plain []byte) []byte {
	s.buf = binary.BigEndian.AppendUint32(s.buf[:0], uint32(len(plain)+s.aead.Overhead()))
	s.buf = s.aead.Seal(s.buf, s.nonces.next(), plain, nil)
	return s.buf
}

// opener decrypts incoming records. It keeps a partly received record if a Read times out.
type opener struct {
	mu         sync.Mutex // held during a Read
	aead       cipher.AEAD
	nonces     nonces
	buf        []byte
	start, end int    // buf[start:end] is received but not yet decrypted
	plain      []byte // decrypted but not yet read

	partAt atomic.Pointer[time.Time] // when a Read last began to wait for the rest of a record
}

func (o *opener) read(r io.Reader, b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for len(o.plain) == 0 {
		if done, err := o.open(); err != nil {
			return 0, err
		} else if done {
			continue
		}
		if o.start < o.end {
			o.partAt.Store(new(time.Now()))
		}
		n, err := r.Read(o.buf[o.end:])
		o.end += n
		if n == 0 && err != nil {
			return 0, err
		}
	}
	n := copy(b, o.plain)
	o.plain = o.plain[n:]
	return n, nil
}

// buffered reports whether read would return without waiting.
func (o *opener) buffered() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	waiting := o.buf[o.start:o.end]
	return len(o.plain) > 0 || len(waiting) >= recordHead &&
		uint64(len(waiting)-recordHead) >= uint64(binary.BigEndian.Uint32(waiting))
}

// open decrypts the next record if it is complete, and otherwise makes room for the rest of it.
func (o *opener) open() (done bool, err error) {
	waiting, need := o.buf[o.start:o.end], recordHead
	if len(waiting) >= recordHead {
		size := int(binary.BigEndian.Uint32(waiting))
		if size <= o.aead.Overhead() || size > maxRecord+o.aead.Overhead() {
			return false, errMalformed
		}
		need += size
	}
	if need > recordHead && len(waiting) >= need {
		record := waiting[recordHead:need]
		o.plain, err = o.aead.Open(record[:0], o.nonces.next(), record, nil)
		o.start += need
		return err == nil, err
	}
	if len(waiting) == 0 || o.start+need > len(o.buf) {
		buf := o.buf
		if need > len(buf) {
			buf = make([]byte, max(need, minReadBuffer))
		}
		o.start, o.end, o.buf = 0, copy(buf, waiting), buf
	}
	return false, nil
}
