package long

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

func TestSameAsTheBuiltins(t *testing.T) {
	all := make([]byte, 2*MinBytes)
	_, _ = rand.NewChaCha8([32]byte{}).Read(all)
	for _, n := range []int{0, 5, MinBytes - 3, MinBytes, MinBytes + pieceBytes + 7} {
		b := Append(bytes.Clone(all[:3]), all[3:3+n])
		if !bytes.Equal(b, all[:3+n]) {
			t.Errorf("Append of %d bytes", n)
		}
		if got := Copy(b[:n], all[1:]); got != n || !bytes.Equal(b[:n], all[1:1+n]) {
			t.Errorf("Copy of %d bytes: %d", n, got)
		}
		if Clear(b[:n]); bytes.Count(b[:n], []byte{0}) != n || !bytes.Equal(b[n:], all[n:3+n]) {
			t.Errorf("Clear of %d bytes", n)
		}
	}
}

func TestFewBytesFitBehindALongValue(t *testing.T) {
	if b := Append(nil, make([]byte, MinBytes)); cap(b)-len(b) < spareBytes {
		t.Errorf("%d bytes in a capacity of %d", len(b), cap(b))
	}
}
