package check

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// did is an operation from one moment to another, in milliseconds.
func did(from, to int, steps ...Step) Op {
	return Op{Began: time.Duration(from) * time.Millisecond,
		Ended: time.Duration(to) * time.Millisecond, Steps: steps}
}

func appended(key string, v int) Step       { return Step{Do: Append, Key: key, Value: v} }
func listed(key string, values ...int) Step { return Step{Do: List, Key: key, Values: values} }

func wrote(key string, v int) Step { return Step{Do: Write, Key: key, Value: v} }
func got(key string, v int) Step   { return Step{Do: Get, Key: key, Got: v} }

func pushed(v int) Step        { return Step{Do: Push, Key: "x", Value: v} }
func popped(v int) Step        { return Step{Do: Pop, Key: "x", Got: v} }
func locked(v, got int) Step   { return Step{Do: Lock, Key: "x", Value: v, Millis: 1000, Got: got} }
func kept(v int) Step          { return Step{Do: Keep, Key: "x", Value: v, Millis: 1000} }
func sent(v int) Step          { return Step{Do: Publish, Key: "x", Value: v} }
func heard(values ...int) Step { return Step{Do: Hear, Key: "x", Values: values} }

// TestPlanted has one history for each thing that can go wrong, and the name and kind it must be
// given.
func TestPlanted(t *testing.T) {
	failed := did(0, 10, appended("x", 1))
	failed.Outcome, failed.Err = client.Failed, "MOVED"
	killed := did(0, 10, popped(0)) // its client waited at a master that was killed
	killed.Outcome, killed.Err = client.Unknown, "EOF"
	for _, c := range []struct {
		kind Kind
		name string
		ops  []Op
		text string
	}{
		{Lost, "lost write", []Op{did(0, 10, appended("x", 1)), did(20, 30, listed("x"))},
			"1 of x, acknowledged at 0.010 s, is gone"},
		{Stale, "stale read", []Op{did(0, 10, appended("x", 1)), did(20, 30, listed("x")),
			did(40, 50, listed("x", 1))}, "missing for a while"},
		{Doubled, "duplicate", []Op{did(0, 10, appended("x", 1)), did(20, 30, listed("x", 1, 1))},
			"x has 1 twice"},
		{Impossible, "unwritten", []Op{did(20, 30, listed("x", 7))}, "which nobody wrote"},
		{Impossible, "G1a (aborted read)", []Op{failed, did(20, 30, listed("x", 1))},
			`answered "MOVED"`},
		{Impossible, "internal", []Op{did(0, 10, appended("x", 1), listed("x"))},
			"as itself has left it"},
		{Impossible, "incompatible order", []Op{did(0, 90, appended("x", 1)),
			did(0, 90, appended("x", 2)),
			did(0, 90, listed("x", 1, 2)), did(0, 90, listed("x", 2))}, "two histories"},
		{Impossible, "G0 (write cycle)", []Op{did(0, 90, appended("x", 1), appended("y", 1)),
			did(0, 90, appended("x", 2), appended("y", 2)),
			did(0, 90, listed("x", 1, 2)), did(0, 90, listed("y", 2, 1))}, "behind what T"},
		{Impossible, "G1c (circular information flow)",
			[]Op{did(0, 90, appended("x", 1), listed("y", 1)),
				did(0, 90, appended("y", 1), listed("x", 1))},
			"T2 read the 1 that T1 had appended to"},
		{Impossible, "G-single (read skew)", []Op{did(0, 90, appended("x", 1), appended("y", 1)),
			did(0, 90, listed("x", 1), listed("y")),
			did(0, 90, listed("y", 1))}, "without the 1 that"},
		{Impossible, "G2 (write skew)", []Op{did(0, 90, listed("x"), appended("y", 1)),
			did(0, 90, listed("y"), appended("x", 1)),
			did(0, 90, listed("x", 1), listed("y", 1))}, "T1 read"},
		{Impossible, "G-single (read skew) against the order of a client",
			[]Op{did(0, 10, appended("x", 1)), did(20, 30, listed("x")),
				did(40, 50, listed("x", 1))}, "had its answer before"},
		{Lost, "lost write", []Op{did(0, 10, Step{Do: Write, Key: "x", Value: 1}),
			did(20, 30, Step{Do: Write, Key: "x", Value: 2}),
			did(40, 50, Step{Do: Get, Key: "x", Got: 1})}, "this had overwritten that before"},
		{Stale, "stale read", []Op{did(0, 10, Step{Do: Write, Key: "x", Value: 1}),
			did(20, 30, Step{Do: Get, Key: "x"}),
			did(40, 50, Step{Do: Get, Key: "x", Got: 1})}, "x was 0"},
		{Impossible, "G1b (intermediate read)", []Op{did(0, 90, wrote("x", 1), wrote("x", 2)),
			did(0, 90, got("x", 1))}, "had overwritten: client"},
		{Impossible, "G-single (read skew)", []Op{did(0, 90, wrote("x", 1), wrote("y", 1)),
			did(0, 90, got("x", 1), got("y", 0))}, "before T1 wrote 1 to it"},
		{Impossible, "G2 (write skew)", []Op{did(0, 90, got("x", 0), wrote("y", 1)),
			did(0, 90, got("y", 0), wrote("x", 1))}, "T1 read"},
		{Lost, "lost write", []Op{did(0, 10, Step{Do: Add, Key: "x", Value: 1}),
			did(20, 30, Step{Do: Members, Key: "x"})}, "is gone"},
		{Lost, "lost updates", []Op{did(0, 10, Step{Do: Incr, Key: "x", Got: 1}),
			did(20, 30, Step{Do: Count, Key: "x"})}, "is 0 in the end"},
		{Lost, "lost update", []Op{did(0, 10, Step{Do: Incr, Key: "x", Got: 1}),
			did(0, 10, Step{Do: Incr, Key: "x", Got: 1})}, "up to 1 twice"},
		{Doubled, "counted too far", []Op{did(0, 10, Step{Do: Incr, Key: "x", Got: 1}),
			did(20, 30, Step{Do: Count, Key: "x", Got: 3})},
			"2 more than clients can have added"},
		{Stale, "count out of order", []Op{did(0, 10, Step{Do: Incr, Key: "x", Got: 1}),
			did(20, 30, Step{Do: Count, Key: "x"}),
			did(40, 50, Step{Do: Count, Key: "x",
				Got: 1})}, "cannot have been that before this began"},
		{Doubled, "delivered twice", []Op{did(0, 10, pushed(1)), did(20, 30, popped(1)),
			did(40, 50, popped(1))}, "1 was taken from x twice"},
		{Lost, "lost element", []Op{did(0, 10, pushed(1)), did(20, 30, Step{Do: Rest, Key: "x"})},
			"nobody has taken it"},
		{Lost, "lost element", []Op{killed, did(20, 30, pushed(1)),
			did(40, 50, Step{Do: Rest, Key: "x"})}, "nobody has taken it"},
		{Resurrected, "taken and there again", []Op{did(0, 10, pushed(1)), did(20, 30, popped(1)),
			did(40, 50, Step{Do: Rest, Key: "x", Values: []int{1}})}, "there again"},
		{Impossible, "out of order", []Op{did(0, 10, pushed(1)), did(20, 30, pushed(2)),
			did(40, 50, popped(2)), did(60, 70, popped(1))}, "gave 2 before 1"},
		{Stale, "nothing found", []Op{did(0, 10, pushed(1)), did(20, 30, popped(0)),
			did(40, 50, popped(1))}, "x was empty"},
		{Lost, "lost delivery", []Op{did(0, 10, Step{Do: Take, Key: "x", Got: 1}),
			did(20, 30, Step{Do: Pending, Key: "x"})}, "does not know any more"},
		{Lost, "lost acknowledgement", []Op{did(0, 10, Step{Do: Take, Key: "x", Got: 1}),
			did(11, 12, Step{Do: Finish, Key: "x", Value: 1}),
			did(20, 30, Step{Do: Pending, Key: "x", Values: []int{1}})}, "as not finished"},
		{Impossible, "half a transfer", []Op{
			did(0, 10, Step{Do: Balances, Key: "x", Values: []int{-5, 0}})}, "-5 together"},
		{Lost, "lost transfer", []Op{
			did(0, 10, Step{Do: Transfer, Key: "x", Value: 5, Values: []int{0, 1}}),
			did(20, 30, Step{Do: Balances, Key: "x", Values: []int{0, 0}})},
			"account 0 of x has 0, but transfers make it -5 to -5"},
		{Lost, "two holders of a lock", []Op{did(0, 10, locked(1, 1)), did(20, 30, locked(2, 1))},
			"was given to two"},
		{Resurrected, "locked by nobody", []Op{did(0, 10, locked(1, 1)),
			did(4000, 4010, locked(2, 0))},
			"nobody can have had it"},
		{Lost, "gone before its time", []Op{did(0, 10, kept(1)),
			did(20, 30, Step{Do: Look, Key: "x"})},
			"its time was not over"},
		{Resurrected, "there again", []Op{did(0, 10, kept(1)),
			did(1200, 1210, Step{Do: Look, Key: "x"}),
			did(1300, 1310, Step{Do: Look, Key: "x", Got: 1})}, "nothing before that"},
		{Resurrected, "outlived its time", []Op{did(0, 10, kept(1)),
			did(4000, 4010, Step{Do: Look, Key: "x", Got: 1})}, "over by then"},
		{Stale, "stale read", []Op{did(0, 10, kept(1)), did(20, 30, kept(2)),
			did(40, 50, Step{Do: Look, Key: "x", Got: 1})}, "had overwritten"},
		{Doubled, "heard twice", []Op{did(0, 10, sent(1)), did(0, 30, heard(1, 1))}, "twice"},
		{Impossible, "out of order", []Op{did(0, 10, sent(1)), did(11, 12, sent(2)),
			did(0, 30, heard(2, 1))}, "after 2, which was sent later"},
		{Impossible, "answers out of place", []Op{did(0, 10,
			Step{Do: Talk, Key: "x", Values: []int{1, 3}})}, "mark 2 was 3"},
		{Lost, "nobody heard anything", []Op{did(11000, 11010, sent(1))}, "1 messages"},
	} {
		t.Run(string(c.kind)+" "+c.name, func(t *testing.T) {
			found := All(c.ops)
			if !slices.ContainsFunc(found, func(f Finding) bool {
				return f.Kind == c.kind && f.Name == c.name && strings.Contains(f.Text, c.text) &&
					f.Count > 0
			}) {
				t.Errorf("found %+v", found)
			}
		})
	}
}
