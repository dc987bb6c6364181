package bus

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"time"
)

// handshakeLimit bounds a handshake on either side, and so the time a silent or half-open
// connection is kept without being identified.
const handshakeLimit = 3 * time.Second

// maxReason bounds the text of a refusal, in bytes.
const maxReason = 512

// msgHarmless is the text of a verdict for a caller without the secret: see Deps.Harmless.
const msgHarmless = "harmless"

// codeLeft is the code of such a verdict if Deps.HasLeft is true. Release 0.2.0 ignores it.
const codeLeft = "left"

// Caller and callee use different labels in their proofs, so that neither proof can be replayed as
// the other.
const (
	labelCaller = "redoubt bus 3 caller"
	labelCallee = "redoubt bus 3 callee"
)

func mac(secret, label string, parts ...[]byte) []byte {
	h := hmac.New(sha256.New, []byte(secret))
	h.Write(appendString(nil, label))
	for _, p := range parts {
		h.Write([]byte{byte(len(p) >> 8), byte(len(p))})
		h.Write(p)
	}
	return h.Sum(nil)
}

// greet runs the caller's side of the handshake, and returns the identity of the callee.
func greet(conn *link, h *preamble, secret string) (Identity, error) {
	if _, err := rand.Read(h.nonce[:]); err != nil {
		return Identity{}, err
	}
	h.version = protoVersion
	if secret != "" {
		h.flags |= flagSecret
	}
	opening := h.encode()
	if err := writeMessage(conn, msgPreamble, opening); err != nil {
		return Identity{}, err
	}
	kind, body, err := readMessage(conn, msgChallenge, msgVerdict)
	if err != nil {
		return Identity{}, err
	}
	var challenge []byte
	if kind == msgChallenge {
		if secret == "" {
			return Identity{}, authError(h, "the peer has a %s and this node has none")
		}
		challenge = body
		if err := writeMessage(conn, msgProof, mac(secret, labelCaller, opening, challenge)); err != nil {
			return Identity{}, err
		}
		if _, body, err = readMessage(conn, msgVerdict); err != nil {
			return Identity{}, err
		}
	}
	v, err := decodeVerdict(body)
	if err != nil {
		return Identity{}, err
	}
	switch {
	case secret != "" && challenge == nil:
		return Identity{}, authError(h, "this node has a %s and the peer has none")
	case secret != "" && !hmac.Equal(v.mac, mac(secret, labelCallee, opening, challenge, v.signed())):
		refusal := authError(h, "the peer has another %s than this node")
		refusal.Harmless, refusal.HasLeft = v.msg == msgHarmless, v.code == codeLeft
		return Identity{}, refusal
	}
	if len(h.stamp) > 0 && (v.code == "" || IsCopy(&Refusal{Code: v.code})) {
		h.calleeStamp, v.msg = []byte(v.msg), "this process is taken for a copy"
	}
	if err := v.check(h); err != nil || secret == "" {
		return v.self, err
	}
	conn.seal, err = newSeal(secret, opening, challenge, true)
	return v.self, err
}

// check returns an error if the verdict is a refusal, or if the callee is not the intended one.
func (v *verdict) check(h *preamble) error {
	switch {
	case v.code != "":
		return &Refusal{Code: v.code, Msg: v.msg}
	case h.nonMember():
		return nil
	case v.self.Cluster != h.from.Cluster:
		return ErrForeignCluster
	case h.access() == accessReturning:
		return nil
	case v.self.Node != h.to.Node:
		return ErrWrongNode
	case v.self.Incarnation != h.to.Incarnation:
		return ErrWrongIncarnation
	}
	return nil
}

// errSilent means that the caller left without sending a preamble, or the proof that it had
// announced. It is not logged: health checks do that, nodes that look for their own address, and
// nodes whose call has timed out.
var errSilent = errors.New("the caller left without a word")

// receive runs the callee's side of the handshake: it reads a preamble, lets judge decide, and
// answers. The error is nil only if the connection is accepted.
func receive(
	conn *link, self Identity, secretOf func(access) string, judge func(*preamble) error,
	harmless, hasLeft func(cluster, serverID string) bool,
) (*preamble, error) {
	_, opening, err := readMessage(conn, msgPreamble)
	if errors.Is(err, io.EOF) {
		return nil, errSilent
	}
	if err != nil {
		return nil, fmt.Errorf("read preamble: %w", err)
	}
	h, err := decodePreamble(opening)
	if err != nil {
		return nil, fmt.Errorf("read preamble: %w", err)
	}
	secret := secretOf(h.access())
	challenge, err := authenticate(conn, h, secret, opening)
	if err != nil {
		v := &verdict{code: "auth"}
		if harmless != nil && harmless(h.from.Cluster, h.to.ServerID()) {
			v.msg = msgHarmless
		}
		if hasLeft != nil && hasLeft(h.from.Cluster, h.to.ServerID()) {
			v.code = codeLeft
		}
		_ = writeMessage(conn, msgVerdict, v.encode())
		return h, err
	}
	conn.proved = secret
	v := &verdict{self: self}
	refused := judge(h)
	if refused != nil {
		r := refuse(refused)
		v.code, v.msg = r.Code, r.Msg[:min(len(r.Msg), maxReason)]
	}
	if h.calleeStamp != nil {
		v.msg = string(h.calleeStamp)
	}
	if secret != "" {
		v.mac = mac(secret, labelCallee, opening, challenge, v.signed())
	}
	if err := writeMessage(conn, msgVerdict, v.encode()); err != nil {
		return h, fmt.Errorf("answer preamble: %w", err)
	}
	if refused == nil && secret != "" {
		conn.seal, err = newSeal(secret, opening, challenge, false)
		return h, err
	}
	return h, refused
}

// authenticate lets the caller prove that it knows the secret, if there is one.
func authenticate(
	conn net.Conn, h *preamble, secret string, opening []byte,
) (challenge []byte, err error) {
	switch {
	case secret == "" && h.flags&flagSecret != 0:
		return nil, authError(h, "the caller has a %s and this node has none")
	case secret == "":
		return nil, nil
	}
	challenge = make([]byte, nonceSize)
	if _, err := rand.Read(challenge); err != nil {
		return nil, err
	}
	if err := writeMessage(conn, msgChallenge, challenge); err != nil {
		return nil, err
	}
	_, proof, err := readMessage(conn, msgProof)
	switch {
	case err == nil:
	case h.flags&flagSecret == 0:
		return nil, authError(h, "this node has a %s and the caller has none")
	case errors.Is(err, errMalformed):
		return nil, authError(h, "the caller gave no proof of the %s")
	default: // it has died, or one side was too slow
		return nil, errSilent
	}
	if !hmac.Equal(proof, mac(secret, labelCaller, opening, challenge)) {
		return nil, authError(h, "the caller has another %s than this node")
	}
	return challenge, nil
}
