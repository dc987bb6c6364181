// Package long copies and hashes byte slices that may be very long, without holding up the rest of
// the process.
//
// The Go runtime cannot preempt a goroutine inside one copy or hash call. An idle node runs on one
// processor, and a garbage collection that begins meanwhile stops all others until the call is
// over. One copy of 50 MB can stop the node's heartbeats for some tenths of a second.
// So whatever copies a client's value does it here, in pieces. The pieces are small, since
// touching fresh memory takes up to three milliseconds a megabyte.
package long

import (
	"io"
	"runtime"
	"slices"
)

const (
	// MinBytes is the length from which a slice is long. Shorter ones are copied at once.
	MinBytes   = 2 << 20
	pieceBytes = 512 << 10
	// doubledBytes is up to which length a buffer doubles. Growing by a quarter, as append does, a
	// reply of a million elements would leave four times its size as garbage.
	doubledBytes = 64 << 20
	// spareBytes are added to a buffer that grows, so that a plain append of the few bytes that
	// follow a long value does not move it.
	spareBytes = 4 << 10
)

// Append is the built-in append, done in pieces.
func Append(to, b []byte) []byte {
	if len(to)+len(b) < MinBytes {
		return append(to, b...)
	}
	return appendPieces(to, b)
}

func appendPieces(to, b []byte) []byte {
	to = Grow(to, len(b))
	return to[:len(to)+copyPieces(to[len(to):cap(to)], b)]
}

// Grow is slices.Grow, which moves a long slice in pieces.
func Grow(b []byte, n int) []byte {
	if cap(b)-len(b) >= n {
		return b
	}
	if len(b)+n < MinBytes {
		return slices.Grow(b, n)
	}
	to := make([]byte, len(b), len(b)+max(n, min(len(b), doubledBytes), len(b)/4)+spareBytes)
	copyPieces(to, b)
	return to
}

// Copy is the built-in copy, done in pieces. The slices must not overlap.
func Copy(to, b []byte) int {
	if len(b) < MinBytes {
		return copy(to, b)
	}
	return copyPieces(to, b)
}

// copyPieces lets other goroutines run between the pieces.
func copyPieces(to, b []byte) (n int) {
	for b = b[:min(len(b), len(to))]; len(b)-n > pieceBytes; n += pieceBytes {
		copy(to[n:], b[n:n+pieceBytes])
		runtime.Gosched()
	}
	return n + copy(to[n:], b[n:])
}

// Clear is the built-in clear, done in pieces.
func Clear(b []byte) {
	for ; len(b) > pieceBytes; b = b[pieceBytes:] {
		clear(b[:pieceBytes])
		runtime.Gosched()
	}
	clear(b)
}

// Shift moves all but the last n bytes of b towards its end by n.
func Shift(b []byte, n int) {
	for ; len(b) > pieceBytes+n; b = b[:len(b)-pieceBytes] {
		from := len(b) - pieceBytes
		copy(b[from:], b[from-n:])
		runtime.Gosched()
	}
	copy(b[n:], b)
}

// Write writes b into a hash.
func Write(h io.Writer, b []byte) {
	for ; len(b) > pieceBytes; b = b[pieceBytes:] {
		_, _ = h.Write(b[:pieceBytes]) // a hash never fails
		runtime.Gosched()
	}
	_, _ = h.Write(b)
}
