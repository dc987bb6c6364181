package resp

import (
	"io"
	"runtime"
)

// The Go runtime cannot preempt a goroutine inside one copy or hash call, and an idle node runs on
// one processor. Copying a value of some hundred megabytes at once would stop its heartbeats for a
// tenth of a second. So long replies and requests are copied and hashed in pieces. The pieces are
// small, since touching fresh memory takes up to three milliseconds a megabyte.
const (
	longBytes  = 2 << 20
	pieceBytes = 512 << 10
	// doubledBytes is up to which length a buffer doubles. Growing by a quarter, as append does, a
	// reply of a million elements would leave four times its size as garbage.
	doubledBytes = 64 << 20
)

// AppendLong is append for potentially huge slices: it copies in pieces.
func AppendLong(to, b []byte) []byte {
	if len(to)+len(b) < longBytes {
		return append(to, b...)
	}
	return appendPieces(makeRoom(to, len(b)), b)
}

// WriteLong writes a potentially huge slice into a hash, in pieces.
func WriteLong(h io.Writer, b []byte) {
	for ; len(b) > pieceBytes; b = b[pieceBytes:] {
		_, _ = h.Write(b[:pieceBytes]) // a hash never fails
		runtime.Gosched()
	}
	_, _ = h.Write(b)
}

// makeRoom returns b with a capacity for n more bytes.
func makeRoom(b []byte, n int) []byte {
	if cap(b)-len(b) >= n {
		return b
	}
	more := max(n, min(len(b), doubledBytes), len(b)/4)
	return appendPieces(make([]byte, 0, len(b)+more), b)
}

// shift moves all but the last n bytes of b towards its end by n, in pieces.
func shift(b []byte, n int) {
	for ; len(b) > pieceBytes+n; b = b[:len(b)-pieceBytes] {
		from := len(b) - pieceBytes
		copy(b[from:], b[from-n:])
		runtime.Gosched()
	}
	copy(b[n:], b)
}

// appendPieces appends b in pieces, and yields to other goroutines between them.
func appendPieces(to, b []byte) []byte {
	for ; len(b) > pieceBytes; b = b[pieceBytes:] {
		to = append(to, b[:pieceBytes]...)
		runtime.Gosched()
	}
	return append(to, b...)
}
