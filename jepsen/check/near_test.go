package check

import (
	"slices"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// unsure is an operation that had no answer.
func unsure(from, to int, steps ...Step) Op {
	o := did(from, to, steps...)
	o.Outcome, o.Err = client.Unknown, "EOF"
	return o
}

// refused is an operation that certainly did not run.
func refused(from, to int, steps ...Step) Op {
	o := did(from, to, steps...)
	o.Outcome, o.Err = client.Failed, "CLUSTERDOWN"
	return o
}

func step(do Verb, value, got int) Step { return Step{Do: do, Key: "x", Value: value, Got: got} }
func many(do Verb, values ...int) Step  { return Step{Do: do, Key: "x", Values: values} }

// A near miss is a wrong history that is easy to overlook, or a right one that is much like it.
type nearMiss struct {
	about string
	name  string // of the finding, "" if there must be none
	ops   []Op
}

func judgeAll(t *testing.T, cases []nearMiss) {
	t.Helper()
	for _, c := range cases {
		found := All(c.ops)
		named := slices.ContainsFunc(found, func(f Finding) bool { return f.Name == c.name })
		if c.name == "" && len(found) > 0 || c.name != "" && !named {
			t.Errorf("%s: want %q, found %+v", c.about, c.name, found)
		}
	}
}

// The commands of a transaction run in their order.
func TestOrderWithinTransactions(t *testing.T) {
	judgeAll(t, []nearMiss{
		{"a list is read with what is appended later", "future read", []Op{
			did(0, 10, listed("x", 1), appended("x", 1)), did(20, 30, listed("x", 1))}},
		{"a value is read that is written later", "future read", []Op{
			did(0, 10, got("x", 1), wrote("x", 1)), did(20, 30, got("x", 1))}},
		{"the same value goes to another key", "", []Op{did(0, 10, appended("x", 1)),
			did(20, 30, listed("x", 1), appended("y", 1))}},
		{"appends have changed places", "internal", []Op{
			did(0, 10, appended("x", 1), appended("x", 2)), did(20, 30, listed("x", 2, 1))}},
		{"the later append is there without the earlier one", "G-single (read skew)", []Op{
			unsure(0, 10, appended("x", 1), appended("x", 2)), did(20, 30, listed("x", 2))}},
	})
}

func TestWhatQueuesHave(t *testing.T) {
	two := []Op{did(0, 10, pushed(1)), did(20, 30, pushed(2))}
	then := func(more ...Op) []Op { return slices.Concat(two, more) }
	entered := did(0, 10, step(Enter, 1, 0))
	gaveUp := unsure(0, 2000, popped(0))
	gaveUp.Err = "i/o timeout"
	answered := gaveUp
	answered.Err = "INDETERMINATE the write may or may not have been applied"
	forwarded := func(o Op) Op { o.Standalone = true; return o }
	proxyDied := forwarded(unsure(0, 2000, popped(0)))
	judgeAll(t, []nearMiss{
		{"a value is left twice", "duplicate", then(did(40, 50, many(Rest, 1, 2, 2)))},
		{"values are left in the wrong order", "out of order", then(did(40, 50, many(Rest, 2, 1)))},
		{"values were pushed at the same time", "", []Op{did(0, 30, pushed(1)),
			did(20, 30, pushed(2)), did(40, 50, many(Rest, 2, 1))}},

		{"the next value was taken before the pop without an answer began", "lost element",
			then(did(40, 50, popped(2)), unsure(60, 70, popped(0)), did(80, 90, many(Rest)))},
		{"it was taken while that ran", "",
			then(did(40, 65, popped(2)), unsure(60, 70, popped(0)), did(80, 90, many(Rest)))},
		{"the queue was empty before that began", "lost element", []Op{did(0, 10, pushed(1)),
			did(40, 50, popped(0)), unsure(60, 70, popped(0)), did(80, 90, many(Rest))}},
		{"the value before the missing one is still there", "lost element",
			then(unsure(60, 70, popped(0)), did(80, 90, many(Rest, 1)))},
		{"the value behind it is", "",
			then(unsure(60, 70, popped(0)), did(80, 90, many(Rest, 2)))},
		{"only the longer pop can have taken the first value", "", then(unsure(0, 90, popped(0)),
			did(12, 15, popped(0)), unsure(40, 50, popped(0)), did(100, 110, many(Rest)))},
		{"a server that was paused runs a pop whose client has given up", "", []Op{gaveUp,
			did(7000, 8000, pushed(1)), did(9000, 9010, many(Rest))}},
		{"it has answered that pop long before", "lost element", []Op{answered,
			did(7000, 8000, pushed(1)), did(9000, 9010, many(Rest))}},
		{"it has gone on long before", "lost element", []Op{gaveUp, did(3000, 3010, popped(0)),
			did(7000, 8000, pushed(1)), did(9000, 9010, many(Rest))}},
		{"a pop is still at the master when its client's node has died", "", []Op{proxyDied,
			did(3000, 3010, pushed(1)), did(20_000, 20_010, many(Rest))}},
		{"the master has noticed that long before", "lost element", []Op{proxyDied,
			did(3000, 3010, popped(0)), did(10_000, 10_010, pushed(1)), did(20_000, 20_010, many(Rest))}},
		{"a node that was paused forwards a pop whose client has given up", "", []Op{forwarded(gaveUp),
			did(3000, 3010, popped(0)), did(10_000, 10_010, pushed(1)), did(20_000, 20_010, many(Rest))}},

		{"an entry is neither left nor pending", "lost element", []Op{entered,
			unsure(20, 30, step(Take, 0, 0)), did(40, 50, many(Left)), did(40, 50, many(Pending))}},
		{"it is pending", "", []Op{entered, unsure(20, 30, step(Take, 0, 0)),
			did(40, 50, many(Left)), did(40, 50, many(Pending, 1))}},
		{"it was taken between the two reads", "", []Op{entered, unsure(20, 55, step(Take, 0, 0)),
			did(40, 50, many(Pending)), did(60, 70, many(Left))}},
		{"the group did not know what a consumer has finished", "lost delivery", []Op{entered,
			did(20, 30, step(Take, 0, 1)), did(40, 50, step(Finish, 1, 0)),
			did(60, 70, many(Left)), did(60, 70, many(Pending))}},
		{"it did", "", []Op{entered, did(20, 30, step(Take, 0, 1)), did(40, 50, step(Finish, 1, 1)),
			did(60, 70, many(Left)), did(60, 70, many(Pending))}},
	})
}

func TestWhatIsMoved(t *testing.T) {
	in, move := did(0, 10, pushed(1)), Step{Do: Pop, Key: "x", Got: 1, Move: true}
	none, there := did(40, 50, many(Moved)), did(40, 50, many(Moved, 1))
	empty, still := did(60, 70, many(Rest)), did(60, 70, many(Rest, 1))
	judgeAll(t, []nearMiss{
		{"it has arrived", "", []Op{in, did(20, 30, move), there, empty}},
		{"it has not", "half a move", []Op{in, did(20, 30, move), none, empty}},
		{"it has twice", "duplicate", []Op{in, did(20, 30, move), did(40, 50, many(Moved, 1, 1))}},
		{"it was popped too", "half a move", []Op{in, did(20, 30, popped(1)), there, empty}},
		{"it has arrived without an answer", "", []Op{in, unsure(20, 30, move), there, empty}},
		{"it is in neither list", "lost element", []Op{in, unsure(20, 30, move), none, empty}},
		{"it is in both", "half a move", []Op{in, unsure(20, 30, move), there, still}},
		{"it was moved between the two reads", "", []Op{in, unsure(20, 55, move), none, empty}},
		{"it is in both, read as clients do", "half a move", []Op{in, unsure(20, 30, move),
			did(35, 45, many(Rest, 1)), there}},
		{"it was moved between those reads", "", []Op{in, unsure(20, 45, move),
			did(32, 38, many(Rest, 1)), there}},
		{"one move has brought two", "lost element", []Op{in, did(0, 10, pushed(2)),
			unsure(20, 30, move), unsure(20, 30, popped(0)),
			did(40, 50, many(Moved, 1, 2)), empty}},
	})
}

func TestWhoHasLocks(t *testing.T) {
	judgeAll(t, []nearMiss{
		{"two ask at the same time, and both get it", "two holders of a lock", []Op{
			did(0, 10, locked(1, 1)), did(5, 15, locked(2, 1))}},
		{"one of them gives it back meanwhile", "", []Op{
			did(0, 50, locked(1, 1)), did(5, 15, locked(2, 1)), did(20, 30, step(Unlock, 2, 1))}},
		{"the time of one ends meanwhile", "", []Op{
			did(0, 1100, locked(1, 1)), did(5, 15, locked(2, 1))}},
		{"its holder does not find it", "lost lock", []Op{
			did(0, 10, locked(1, 1)), did(20, 30, step(Unlock, 1, 0))}},
		{"its holder comes too late", "", []Op{
			did(0, 10, locked(1, 1)), did(20, 1000, step(Unlock, 1, 0))}},
		{"one request without an answer has it for good", "locked by nobody", []Op{
			unsure(0, 10, locked(1, 0)), did(20, 30, locked(2, 0)), did(9000, 9010, locked(3, 0))}},
		{"it has run late", "", []Op{unsure(0, 10, locked(1, 0)),
			did(8500, 8510, locked(2, 0)), did(9000, 9010, locked(3, 0))}},
		{"there were two", "", []Op{unsure(0, 10, locked(1, 0)), unsure(0, 10, locked(4, 0)),
			did(20, 30, locked(2, 0)), did(9000, 9010, locked(3, 0))}},
	})
}

func TestFencingTokens(t *testing.T) {
	token := func(n int) Step { return Step{Do: Lock, Key: "x", Got: 1, Token: n} }
	fenced := func(n, got int) Step { return Step{Do: Fence, Key: "x", Token: n, Got: got} }
	late := did(9000, 9010, step(Lock, 3, 0))
	late.AnyClock = true
	judgeAll(t, []nearMiss{
		{"two get the same token", "token given twice", []Op{
			did(0, 10, token(1)), did(5, 15, token(1))}},
		{"the later one is lower", "token went back", []Op{
			did(0, 10, token(2)), did(20, 30, token(1))}},
		{"they were asked for at the same time", "", []Op{
			did(0, 25, token(2)), did(20, 30, token(1))}},
		{"clocks jump, so a lock ends early, and the next one late", "", []Op{did(0, 10, token(1)),
			did(20, 30, token(2)), late}},

		{"a former holder is refused", "", []Op{did(0, 10, fenced(2, 0)),
			did(20, 30, fenced(1, 2)), did(40, 50, fenced(2, 2))}},
		{"it has written all the same", "fenced register went back", []Op{did(0, 10, fenced(2, 0)),
			did(20, 30, fenced(1, 2)), did(40, 50, fenced(2, 1))}},
		{"a write without an answer was seen, and is gone", "fenced register went back", []Op{
			unsure(0, 10, fenced(2, 0)), did(20, 30, fenced(1, 2)), did(40, 50, fenced(0, 0))}},
		{"it runs late", "", []Op{unsure(0, 10, fenced(2, 0)), did(20, 30, fenced(1, 0)),
			did(40, 50, fenced(0, 2))}},
		{"two writes find the same token", "lost update", []Op{
			did(0, 10, fenced(1, 0)), did(5, 15, fenced(2, 0))}},
		{"a refused write has run", "unwritten", []Op{
			refused(0, 10, fenced(2, 0)), did(20, 30, fenced(1, 2))}},
	})
}

// A write without an answer has run once somebody has read it.
func TestExpiringWithoutAnswer(t *testing.T) {
	looked := func(v int) Step { return step(Look, 0, v) }
	judgeAll(t, []nearMiss{
		{"it never ends", "outlived its time", []Op{unsure(0, 10, kept(1)),
			did(20, 30, looked(1)), did(9000, 9010, looked(1))}},
		{"it has run late", "", []Op{unsure(0, 10, kept(1)),
			did(20, 30, looked(0)), did(9000, 9010, looked(1))}},
		{"it is taken back", "stale read", []Op{did(0, 10, kept(1)), unsure(20, 30, kept(2)),
			did(40, 50, looked(2)), did(60, 70, looked(1))}},
		{"it cannot have come and gone since the last write", "gone before its time", []Op{
			unsure(0, 10, kept(1)), did(5000, 5010, kept(2)), did(5020, 5030, looked(0))}},
		{"it can", "", []Op{unsure(0, 10, Step{Do: Keep, Key: "x", Value: 1, Millis: 300}),
			did(5000, 5010, kept(2)), did(5400, 5410, looked(0))}},
	})
}

func TestRefusedMessage(t *testing.T) {
	judgeAll(t, []nearMiss{
		{"it is heard", "G1a (aborted read)", []Op{refused(0, 10, sent(1)), did(0, 30, heard(1))}},
		{"it had no answer", "", []Op{unsure(0, 10, sent(1)), did(0, 30, heard(1))}},
	})
}

// A subscriber gets all that its own node takes.
func TestLostMessages(t *testing.T) {
	one, two := did(10, 20, sent(1)), did(30, 40, sent(2))
	elsewhere, sharded, pinged := one, did(10, 20, sent(1)), heard()
	elsewhere.Node, sharded.Steps[0].Sharded, pinged.Millis = "other", true, 25
	ofShard := pinged
	ofShard.Sharded = true
	judgeAll(t, []nearMiss{
		{"a later one came", "lost message", []Op{one, two, did(0, 50, heard(2))}},
		{"it was sent before the subscription", "", []Op{one, two, did(15, 50, heard(2))}},
		{"the connection broke before it", "", []Op{one, two, did(0, 50, heard(1))}},
		{"it was acknowledged before the PING", "lost message", []Op{one, did(0, 50, pinged)}},
		{"it was sent after the PING", "", []Op{two, did(0, 50, pinged)}},
		{"it had no answer", "", []Op{unsure(10, 20, sent(1)), did(0, 50, pinged)}},
		{"another node took it", "", []Op{elsewhere, two, did(0, 50, heard(2))}},
		{"it was for the shard's channel", "", []Op{sharded, did(0, 50, pinged)}},
		{"so was the subscription", "lost message", []Op{sharded, did(0, 50, ofShard)}},
	})
}

// Between nodes a message is lost only by a fault.
func TestGaps(t *testing.T) {
	for _, c := range []struct {
		heard []int
		calm  bool
		lost  int
	}{{[]int{1, 3}, true, 1}, {[]int{1, 3}, false, 0}, {[]int{1}, true, 0}, {[]int{3}, true, 0}} {
		ops := []Op{did(0, 90, heard(c.heard...)),
			did(10, 20, sent(1)), did(30, 40, sent(2)), did(50, 60, sent(3))}
		ops[0].Node = "other"
		found := Gaps(ops, func(_, _ time.Duration) bool { return c.calm })
		if len(found) != c.lost {
			t.Errorf("%+v: found %+v", c, found)
		}
	}
}

// Each anomaly of lists has its name.
func TestNamesOfAnomalies(t *testing.T) {
	all := func(steps ...Step) Op { return did(0, 90, steps...) }
	twice := all(appended("x", 1), appended("x", 2))
	apart := []Op{all(appended("x", 1)), all(listed("x", 1), listed("y")),
		all(appended("y", 1)), all(listed("y", 1), listed("x"))}
	other := did(20, 30, listed("x"))
	other.Client = 1
	judgeAll(t, []nearMiss{
		{"a list is read between two appends", "G1b (intermediate read)", []Op{
			twice, all(listed("x", 1))}},
		{"and appended to", "G1b (intermediate read)", []Op{
			twice, all(appended("x", 3), listed("x", 1, 3))}},
		{"by their own transaction", "", []Op{
			all(appended("x", 1), listed("x", 1), appended("x", 2))}},
		{"two append to what both have read", "lost update", []Op{
			all(listed("x"), appended("x", 1)), all(listed("x"), appended("x", 2))}},
		{"one of them was refused", "", []Op{all(listed("x"), appended("x", 1)),
			refused(0, 90, listed("x"), appended("x", 2))}},
		{"one has read what the other has left", "", []Op{
			all(appended("x", 1), listed("x", 1)), all(listed("x", 1), appended("x", 2))}},
		{"an append builds on a refused one", "dirty update", []Op{
			refused(0, 90, appended("x", 1)), all(appended("x", 2)), all(listed("x", 1, 2))}},
		{"two readers see two writes in different orders", "G-nonadjacent (long fork)", apart},
		{"there is a shorter cycle of a milder kind too", "G-nonadjacent (long fork)", []Op{
			all(appended("x", 1), listed("z")), apart[1], apart[2], apart[3],
			all(listed("x"), appended("z", 1))}},
		{"the two reads are the cycle's last edge and its first", "G2 (write skew)", []Op{
			all(listed("x"), appended("z", 1)), all(appended("x", 1), appended("y", 1)),
			all(listed("y", 1), listed("z"))}},
		{"a client misses its own append", "G-single (read skew) against the order of a client",
			[]Op{did(0, 10, appended("x", 1)), did(20, 30, listed("x"))}},
		{"another one misses it", "G-single (read skew) against real time",
			[]Op{did(0, 10, appended("x", 1)), other}},
	})
}
