// Package bus is the cluster bus of a node: one port over which every Raft group and every
// node-to-node call runs.
//
// Its job: to identify both ends of each connection (a preamble with protocol version, cluster id,
// node and incarnation of both ends, and channel), to refuse with an error code a connection that
// is not allowed, to authenticate both ends, and then either to hand the connection to the Raft
// group it is meant for (a Layer) or to answer calls on it (Handle, Call).
//
// Not its job: who the members are (Resolve and Admit decide), what the bytes of a group mean, and
// retrying a call.
//
// Invariants:
//   - A connection reaches a layer or a handler only if both ends named the same cluster and proved
//     that they have its key, the caller named exactly this node and this incarnation, and Admit
//     agreed. There are two exceptions. A caller that has the key but knows only an address
//     (CallMember) reaches the methods of HandleReturning too. A non-member (CallAddr) proves the
//     password instead, and reaches the methods of HandleOpen and nothing else.
//   - Members use a connection only if each has accepted the other's stamp (stamps.go).
//   - With a secret, be it the key or the password, nothing is answered before the caller has
//     proved that it knows it, and nothing of the answer is believed before we have checked the
//     callee's proof. The exceptions are the two bits of Deps.Harmless and Deps.HasLeft.
//   - With a secret, what follows the handshake can be read and written by its two ends only
//     (seal.go).
//   - ErrNotSent means that the handler certainly did not run. Any other error of a call leaves
//     that open, unless it is a *RemoteError, which is the handler's own answer.
//   - A handler does not begin after the deadline of its caller (late.go).
//   - Everything read from a peer is bounded before it is read.
//   - Connections in their handshake and those of non-members are limited in number, and idle ones
//     are closed to make room for new ones (connLimit).
//   - The frames of non-members without a password are served at a limited rate (paceFrame).
//   - Close returns when no goroutine of the bus is left.
package bus
