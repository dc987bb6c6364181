package check

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/redoubtdb/redoubt/resp/client"
)

func TestTimesThatChange(t *testing.T) {
	const long, short, time = "outlived its time", "gone before its time", "wrong time to live"
	looked := func(at, v int) Op { return did(at, at+10, step(Look, 0, v)) }
	left := func(at, ms int) Op {
		return did(at, at+10, Step{Do: TimeLeft, Key: "x", Got: 1, Millis: ms})
	}
	expire := func(ms int) Step { return Step{Do: Expire, Key: "x", Got: 1, Millis: ms} }
	written, persist := did(0, 10, kept(1)), step(Persist, 0, 1)
	persisted := did(20, 30, persist)

	byTime := []nearMiss{
		{"it never ends", long, []Op{written, looked(9000, 1)}},
		{"it ends at once", short, []Op{written, looked(20, 0)}},
		{"more time is forgotten", short, []Op{written, did(20, 30, expire(5000)), looked(2000, 0)}},
		{"less time is", long, []Op{written, did(20, 30, expire(100)), looked(2500, 1)}},
		{"it is given time when that is over", long, []Op{written, did(9000, 9010, expire(100))}},
		{"the next value does not end", long, []Op{written, persisted, did(40, 50, kept(2)),
			looked(9000, 2)}},
		{"it has too little time", time, []Op{written, left(100, 500)}},
	}
	judgeAll(t, byTime)
	always := []nearMiss{
		{"it is back", "there again", []Op{written, looked(1200, 0), did(1300, 1310, persist)}},
		{"it is taken back", "stale read", []Op{written, did(20, 30, kept(2)), left(40, 990)}},
		{"it ends though it has no time", short, []Op{written, persisted, looked(2000, 0)}},
		{"and a later value is no excuse", short, []Op{written, persisted, looked(2000, 0),
			did(3000, 3010, kept(2))}},
		{"it stays", "", []Op{written, persisted, looked(9000, 1), left(9020, -1)}},
		{"it has a time again", "", []Op{written, persisted, did(40, 50, expire(100)),
			looked(200, 0)}},
		{"it has lost its time", time, []Op{written, left(20, -1)}},
		{"it has kept it", time, []Op{written, persisted, left(40, 990)}},
		{"it has what is left", "", []Op{written, left(100, 900)}},
		{"that was taken without an answer", "", []Op{unsure(0, 5, step(Persist, 0, 0)), written,
			left(20, 990), left(9000, -1)}},
		{"it was shortened without an answer", "", []Op{unsure(0, 5, expire(100)), written,
			persisted, looked(200, 0)}},
		{"either of two was the last", "", []Op{written, persisted, did(20, 30, expire(100)),
			looked(200, 0)}},
	}
	judgeAll(t, always)

	for i := range byTime {
		byTime[i].name = ""
	}
	all := append(byTime, always...)
	for _, c := range all {
		for i := range c.ops {
			c.ops[i].AnyClock = true
		}
	}
	t.Run("while clocks jump", func(t *testing.T) { judgeAll(t, all) })
}

// A store that is right raises no alarm, however late its steps of unknown outcome run, and however
// its time goes where that is allowed.
func TestExpiringWithoutFalseAlarm(t *testing.T) {
	for seed := range uint64(2000) {
		r, anyClock := rand.New(rand.NewPCG(seed, 3)), seed%2 == 0
		var ops []Op
		var moment, now, value, end int
		for n := range 12 {
			passed := 1 + r.IntN(1500)
			if moment += passed; anyClock {
				passed = r.IntN(2) * r.IntN(5000)
			}
			if now += passed; now > end {
				value = 0
			}
			s := step([]Verb{Keep, Keep, Look, Expire, Persist, TimeLeft}[r.IntN(6)], 0, value)
			switch s.Millis = 300 + r.IntN(3000); s.Do {
			case Keep:
				s.Value, value, end = n+1, n+1, now+s.Millis
			case Expire:
				end = now + s.Millis
			case Persist:
				end = math.MaxInt
			case TimeLeft:
				if s.Millis = end - now; end == math.MaxInt {
					s.Millis = -1
				}
			}
			o := did(moment-r.IntN(2)*r.IntN(2000), moment+r.IntN(2)*r.IntN(2000), s)
			if o.AnyClock = anyClock; r.IntN(5) == 0 {
				o.Outcome, o.Began, o.Ended, o.Steps[0].Got = client.Unknown, 0, 0, 0
			}
			ops = append(ops, o)
		}
		if found := Expiring(ops); found != nil {
			t.Fatalf("seed %d: false alarm %v in\n%s", seed, found, lines(ops))
		}
	}
}
