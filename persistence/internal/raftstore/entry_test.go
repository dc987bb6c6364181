package raftstore

import (
	"fmt"
	"testing"

	"github.com/hashicorp/raft"
)

func TestEntryBytes(t *testing.T) {
	e := entry(5, 6, "data")
	b := AppendEntry(nil, e)
	var got raft.Log
	check(t, DecodeEntry(b, &got))
	if fmt.Sprint(got) != fmt.Sprint(*e) {
		t.Errorf("got %v, want %v", got, *e)
	}
	for i := range b {
		damaged := append([]byte(nil), b...)
		damaged[i] ^= 4
		if DecodeEntry(damaged, &got) == nil || DecodeEntry(b[:i], &got) == nil {
			t.Errorf("byte %d: not seen", i)
		}
	}
}
