package rdb

import (
	"math/rand/v2"
	"testing"
)

func TestFoldedCRCIsThatOfTheTables(t *testing.T) {
	if got := updateCRC(0, []byte("123456789")); got != 0xe9c6d914c4b8d9ca {
		t.Fatalf("the check value is %x", got)
	}
	b := make([]byte, 3*foldAtOnce)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b)
	check := func(part []byte) {
		if start := uint64(len(part)) << 50; updateCRC(start, part) != tableCRC(start, part) {
			t.Fatalf("%d bytes", len(part))
		}
	}
	for n := range 1000 {
		check(b[n%17:][:n])
	}
	check(b[1:])
}
