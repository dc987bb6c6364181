package bus

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// The handshake, before anything else on a connection:
//
//	caller                                       callee
//	preamble: who I am, whom I mean, what for ->
//	                                          <- challenge      (only with a secret)
//	proof                                     ->                (only with a secret)
//	                                          <- verdict: accepted or a refusal
//
// Each message is magic (4 bytes, preamble only), kind (1), length (2), body.
// Strings in a body are length (2) and bytes. The rest of a preamble is the caller's stamp, if it
// has one. The callee's stamp then takes the place of the verdict's text. Release 0.2.0 sends no
// stamps, and ignores the caller's.
const (
	magic        = "RDBT"
	protoVersion = 3

	msgPreamble  byte = 1
	msgChallenge byte = 2
	msgProof     byte = 3
	msgVerdict   byte = 4

	maxMessage = 4096 // bytes in a handshake message
	nonceSize  = 32   // bytes

	flagNonMember byte = 1 << 0 // the caller is no member: open methods only
	flagReturning byte = 1 << 1 // a member that knows the callee's address but not its id
	flagSecret    byte = 1 << 2 // the caller has a secret and expects a challenge
	flagStampOnly byte = 1 << 3 // the caller only wants the callee's stamp
)

var errMalformed = errors.New("malformed message")

// preamble is the first message of a caller.
type preamble struct {
	version  byte
	flags    byte
	nonce    [nonceSize]byte
	from, to Identity // to.Cluster stays empty: one cluster id is enough
	channel  Channel
	stamp    []byte

	calleeStamp []byte // is sent in the verdict
}

func (h *preamble) nonMember() bool { return h.access() == accessNonMember }

func (h *preamble) access() access {
	switch {
	case h.flags&flagNonMember != 0:
		return accessNonMember
	case h.flags&flagReturning != 0:
		return accessReturning
	}
	return accessMember
}

// secretName names the secret of this handshake, for error messages.
func (h *preamble) secretName() string {
	if h.nonMember() {
		return "password"
	}
	return "cluster key"
}

func (h *preamble) encode() []byte {
	b := []byte{h.version, h.flags}
	b = append(b, h.nonce[:]...)
	for _, s := range []string{
		h.from.Cluster, h.from.Node, h.from.Incarnation, h.to.Node, h.to.Incarnation,
	} {
		b = appendString(b, s)
	}
	b = append(b, h.channel.Kind)
	return append(appendString(b, h.channel.Group), h.stamp...)
}

// decodePreamble decodes as much as the version allows: of an unknown version
// only the version is known.
func decodePreamble(b []byte) (*preamble, error) {
	d := decoder{b: b}
	h := &preamble{version: d.byte()}
	if h.version != protoVersion {
		return h, nil
	}
	h.flags = d.byte()
	copy(h.nonce[:], d.bytes(nonceSize))
	for _, s := range []*string{
		&h.from.Cluster, &h.from.Node, &h.from.Incarnation, &h.to.Node, &h.to.Incarnation,
	} {
		*s = d.string()
	}
	h.channel.Kind = d.byte()
	h.channel.Group = d.string()
	h.stamp = append([]byte(nil), d.b...)
	return h, d.err
}

// ChannelOf returns what a connection is for, given its caller's first write. Simulated networks
// aim their faults by it.
func ChannelOf(first []byte) (ch Channel, ok bool) {
	_, body, err := readMessage(bytes.NewReader(first), msgPreamble)
	if err != nil {
		return Channel{}, false
	}
	h, err := decodePreamble(body)
	return h.channel, err == nil
}

// verdict is the callee's answer: accepted when code is empty.
type verdict struct {
	code, msg string
	self      Identity
	mac       []byte // over all above and the transcript; empty without a secret
}

func (v *verdict) signed() []byte {
	var b []byte
	for _, s := range []string{v.code, v.msg, v.self.Cluster, v.self.Node, v.self.Incarnation} {
		b = appendString(b, s)
	}
	return b
}

func (v *verdict) encode() []byte { return append(v.signed(), v.mac...) }

func decodeVerdict(b []byte) (*verdict, error) {
	d := decoder{b: b}
	v := &verdict{}
	for _, s := range []*string{&v.code, &v.msg, &v.self.Cluster, &v.self.Node, &v.self.Incarnation} {
		*s = d.string()
	}
	v.mac = d.b
	return v, d.err
}

func appendString(b []byte, s string) []byte {
	b = binary.BigEndian.AppendUint16(b, uint16(len(s)))
	return append(b, s...)
}

// decoder reads a message body. Once it runs out of bytes it sets err and returns zero values.
type decoder struct {
	b   []byte
	err error
}

func (d *decoder) bytes(n int) []byte {
	if n > len(d.b) {
		d.b, d.err = nil, errMalformed
		return make([]byte, min(n, 8)) // enough for a number; n may be a non-member's
	}
	head := d.b[:n]
	d.b = d.b[n:]
	return head
}

func (d *decoder) byte() byte     { return d.bytes(1)[0] }
func (d *decoder) uint16() int    { return int(binary.BigEndian.Uint16(d.bytes(2))) }
func (d *decoder) uint32() uint32 { return binary.BigEndian.Uint32(d.bytes(4)) }
func (d *decoder) uint64() uint64 { return binary.BigEndian.Uint64(d.bytes(8)) }
func (d *decoder) string() string { return string(d.bytes(d.uint16())) }

// writeMessage writes one handshake message in one Write.
func writeMessage(w io.Writer, kind byte, body []byte) error {
	if len(body) > maxMessage {
		return fmt.Errorf("handshake message of %d bytes: %w", len(body), ErrTooLarge)
	}
	var b []byte
	if kind == msgPreamble {
		b = append(b, magic...)
	}
	b = append(b, kind)
	b = binary.BigEndian.AppendUint16(b, uint16(len(body)))
	_, err := w.Write(append(b, body...))
	return err
}

// readMessage reads one handshake message of one of the wanted kinds.
func readMessage(r io.Reader, want ...byte) (kind byte, body []byte, err error) {
	if want[0] == msgPreamble {
		var m [len(magic)]byte
		if _, err := io.ReadFull(r, m[:]); err != nil {
			return 0, nil, err
		}
		if string(m[:]) != magic {
			return 0, nil, errMalformed
		}
	}
	var head [3]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return 0, nil, err
	}
	n := int(binary.BigEndian.Uint16(head[1:]))
	if bytes.IndexByte(want, head[0]) < 0 || n > maxMessage {
		return 0, nil, errMalformed
	}
	body = make([]byte, n)
	_, err = io.ReadFull(r, body)
	return head[0], body, err
}
