package nemesis

import (
	"math"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// A write of unknown outcome matters although nobody has read its value, where others count on from
// it: here a key is deleted before it is counted up once more.
func TestUnknownWritesBeforeIncr(t *testing.T) {
	ops := []Op{
		{Kind: opIncr, Out: "1", Outcome: client.Done, call: 1, answer: 2},
		{Kind: opIncr, Out: "2", Outcome: client.Done, call: 3, answer: 4},
		{Kind: opIncr, Outcome: client.Unknown, call: 5, answer: math.MaxInt64},
		{Kind: opGet, Out: "1", Outcome: client.Done, call: 7, answer: 8},
		{Kind: opTake, Outcome: client.Unknown, call: 6, answer: math.MaxInt64},
	}
	if wrong := CheckRegisters(ops, time.Minute); len(wrong) > 0 {
		t.Error(wrong)
	}
	if wrong := CheckRegisters(ops[:4], time.Minute); len(wrong) != 1 {
		t.Errorf("nobody has deleted it: %q", wrong)
	}
}
