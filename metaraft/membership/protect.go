package membership

import (
	"crypto/cipher"
	"crypto/ecdh"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/metaraft/topology"
	"github.com/redoubtdb/redoubt/resp/server"
	"github.com/redoubtdb/redoubt/resp/server/bind"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Who may speak on the cluster bus.
//
// Members of one cluster prove to each other that they have its key: 32 random bytes, made with the
// cluster, kept in the cluster-config-file, and given to each joining node. The key is independent
// of passwords, so the members still trust each other when passwords are changed.
//
// A non-member that wants to meet or to join proves that it knows the password: masterauth, or
// requirepass if that is not set. Without any password nothing is proved, and protected mode lets
// only this machine in. A node that joins can read and change everything. So if ACL users restrict
// clients without a password, all non-members are refused until the nodes have a password, even
// those on this machine (AdmitOpenCall). If client certificates restrict clients, non-members from
// other machines are refused. Members that come back need no password: they have the key.
//
// A join leaves both sides with one set of users. It is refused if that would give clients without
// a password more than they have on either node (wouldOpenCluster, checkOpenCluster), or drop a
// user that the joiner's map has (slotmap.Map.CheckJoinerUsers).
//
// To get the key the joiner sends a fresh X25519 public key with its request. The answer has a
// public key of the contacted node, and the cluster's key encrypted with their Diffie-Hellman
// secret, mixed with the password. An eavesdropper lacks the secret; a man in the middle, who
// replaces the public keys, lacks the password.

// HintPassword says what to do about nodes that refuse each other.
const HintPassword = "set the same requirepass on all nodes " +
	"(or masterauth, which counts instead where it is set)"

// errProtected refuses non-members from other machines, and is what they are told.
var errProtected = errors.New("the node has no password and protected-mode is on, " +
	"so it meets nodes of its own machine only: " + HintPassword)

// AdmitNonMember is protected mode for the cluster bus.
func (ms *Membership) AdmitNonMember(remote net.Addr) error {
	if !ms.Config.Load().Network.ProtectedMode || ms.Password() != "" || isLocal(remote) {
		return nil
	}
	return errProtected
}

// isLocal reports whether a caller counts as one of this machine, as at the client port.
func isLocal(caller net.Addr) bool {
	host, _, _ := net.SplitHostPort(caller.String())
	return server.IsLocalIP(net.ParseIP(host))
}

// callerAt returns the address from which the node that listens at addr is expected to call.
func callerAt(addr string) net.Addr {
	if host, _, _ := net.SplitHostPort(addr); bind.IsLoopback(host) {
		return busAddr("127.0.0.1:0")
	}
	return busAddr(addr)
}

// errNoNodePassword refuses non-members, and is what they are told.
var errNoNodePassword = errors.New("it has no password for nodes, so it meets no new ones: " +
	"set the same masterauth on all nodes")

// AdmitOpenCall refuses a non-member's call if it would give access, over the bus, that the client
// port would deny.
func (ms *Membership) AdmitOpenCall(remote net.Addr, method string) error {
	switch frontend := ms.frontend(); {
	case method == topology.MethodWho:
		return nil
	case frontend == nil: // the users are not known yet
		return fmt.Errorf("the node is starting: %w", bus.ErrBusy)
	case ms.Password() != "":
		return nil
	case frontend.Openness() != server.Open:
		return fmt.Errorf("the node's clients log in as ACL users, and %w", errNoNodePassword)
	case ms.Config.Load().NeedsCertificates() && !isLocal(remote):
		return fmt.Errorf("the node's clients need certificates, and %w", errNoNodePassword)
	}
	return nil
}

// openness tells how open this node is. It counts as closed while its users are not known yet.
func (ms *Membership) openness() server.Openness {
	if frontend := ms.frontend(); frontend != nil {
		return frontend.Openness()
	}
	return server.Closed
}

var errOpenJoiner = errors.New("the joining node has users of its own, among them a default user " +
	"without a password, who may do more than this cluster allows without one: " +
	"give that user a password there")

// wouldOpenCluster reports whether adopting these users of a joining node would make this node more
// open. A cluster adopts a joiner's users if its map has none.
func (ms *Membership) wouldOpenCluster(users []*slotmap.User) bool {
	frontend := ms.frontend()
	if frontend == nil {
		return needNoPassword(users)
	}
	return frontend.OpennessWith(users) > frontend.Openness()
}

// needNoPassword reports whether the default user among these is on, and needs no password.
func needNoPassword(users []*slotmap.User) bool {
	return slices.ContainsFunc(users, func(u *slotmap.User) bool {
		if u == nil || u.Name != slotmap.DefaultUser {
			return false
		}
		rules := strings.Fields(u.Rules)
		return slices.Contains(rules, "on") && slices.Contains(rules, "nopass")
	})
}

var errOpenCluster = errors.New("the cluster's users would count on the joining node too, and " +
	"let clients without a password do more there than they can now: give the cluster's default " +
	"user a password, or open the joining node first, with ACL SETUSER default on nopass ~* &* +@all")

// checkOpenCluster returns errOpenCluster if this node would become more open by joining the
// cluster of the other one.
func (ms *Membership) checkOpenCluster(them nodeInfo) error {
	if now := ms.openness(); them.Open && now == server.Closed || them.Trusts && now != server.Open {
		return errOpenCluster
	}
	return nil
}

// refusedMeeting returns the reply to MEET if err lasts until an operator changes something, nil if
// it may be transient.
func refusedMeeting(err error) error {
	var refusal *bus.Refusal
	var auth *bus.AuthError
	switch {
	case errors.As(err, &auth):
		return process.ReplyError("ERR " + auth.Reason + ": " + HintPassword)
	case errors.Is(err, bus.ErrVersion):
		return process.ReplyError("ERR the other node runs another version of the program")
	case errors.As(err, &refusal) && errors.Is(err, bus.ErrDenied):
		return process.ReplyError("ERR the other node refuses: " + refusal.Msg)
	}
	return nil
}

const (
	keyPurpose = "redoubt cluster key 1"
)

// errNoKey is returned when the key in the answer to a request to join cannot be decrypted: the
// passwords differ by now, or the answer was tampered with.
var errNoKey = errors.New("the cluster's key cannot be read: " + HintPassword)

// joinAnswer is the answer to a request to join: the map that has the joiner in it, and the key.
type joinAnswer struct {
	Map    json.RawMessage `json:"map"`
	Public []byte          `json:"public"`
	Sealed []byte          `json:"sealed"`
}

func newKeyPair() *ecdh.PrivateKey {
	pair, err := ecdh.X25519().GenerateKey(rand.Reader)
	if err != nil {
		panic("node: the system has no randomness: " + err.Error())
	}
	return pair
}

// answerCipher makes the cipher of one answer. Its key is used once, so that its nonce may be zero.
func answerCipher(
	own *ecdh.PrivateKey, theirs []byte, joiner, contact []byte, password string,
) (cipher.AEAD, error) {
	public, err := ecdh.X25519().NewPublicKey(theirs)
	if err != nil {
		return nil, err
	}
	shared, err := own.ECDH(public)
	if err != nil {
		return nil, err
	}
	return bus.NewCipher(shared, []byte(password), keyPurpose+string(joiner)+string(contact))
}

// sealJoinAnswer makes the answer for a joiner that has sent its public key.
func sealJoinAnswer(m *slotmap.Map, key string, joiner []byte, password string) ([]byte, error) {
	own := newKeyPair()
	contact := own.PublicKey().Bytes()
	aead, err := answerCipher(own, joiner, joiner, contact, password)
	if err != nil {
		return nil, fmt.Errorf("malformed request to join: %w", err)
	}
	raw, err := json.Marshal(m)
	if err != nil {
		return nil, err
	}
	nonce := make([]byte, aead.NonceSize())
	sealed := aead.Seal(nil, nonce, []byte(key), raw)
	return json.Marshal(joinAnswer{Map: raw, Public: contact, Sealed: sealed})
}

// openJoinAnswer reads the answer to a request with the joiner's public key.
func openJoinAnswer(
	answer []byte, joiner *ecdh.PrivateKey, password string,
) (m *slotmap.Map, key string, err error) {
	var w joinAnswer
	if err := json.Unmarshal(answer, &w); err != nil {
		return nil, "", fmt.Errorf("malformed answer to a request to join: %w", err)
	}
	aead, err := answerCipher(joiner, w.Public, joiner.PublicKey().Bytes(), w.Public, password)
	if err != nil {
		return nil, "", fmt.Errorf("malformed answer to a request to join: %w", err)
	}
	plain, err := aead.Open(nil, make([]byte, aead.NonceSize()), w.Sealed, w.Map)
	if err != nil || len(plain) == 0 {
		return nil, "", errNoKey
	}
	m, err = slotmap.Decode(w.Map)
	return m, string(plain), err
}

// busAddr is the address of a node that there is no connection to.
type busAddr string

func (busAddr) Network() string { return "tcp" }

func (a busAddr) String() string { return string(a) }
