package fsm

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// limited returns a rig whose machine keeps to rules, which may be changed.
func limited(t testing.TB, rules *MemoryRules) *rig {
	r := newRig(t)
	r.m.memory.rules = func() *MemoryRules { return rules }
	return r
}

// evict chooses victims and applies an entry that evicts them. It returns how many there were.
func (r *rig) evict(excess int64, random *rand.Rand) int {
	r.t.Helper()
	victims := r.m.ChooseVictims(excess, 1000, r.now, random.IntN)
	var e Encoder
	e.Begin(r.header())
	e.AddVictims(victims)
	r.apply(e.Finish())
	return len(victims)
}

// Each policy evicts the keys that it is for, and spares the others.
func TestPolicies(t *testing.T) {
	const keys = 400
	// A quarter each: read all the time, not read, and two that expire, early and late.
	for _, tt := range []struct {
		name    string
		policy  Policy
		victims string // the first letters of keys that may go, the worst first
	}{
		{"allkeys-lru", Policy{By: ByLRU}, "old soon late"},
		{"allkeys-lfu", Policy{By: ByLFU}, "old soon late"},
		{"allkeys-random", Policy{By: ByRandom}, "new old soon late"},
		{"volatile-lru", Policy{By: ByLRU, Expiring: true}, "soon late"},
		{"volatile-lfu", Policy{By: ByLFU, Expiring: true}, "soon late"},
		{"volatile-random", Policy{By: ByRandom, Expiring: true}, "soon late"},
		{"volatile-ttl", Policy{By: ByTTL, Expiring: true}, "soon"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := limited(t, &MemoryRules{Max: 1, Policy: tt.policy, Samples: 10, LogFactor: 10})
			for i := range keys / 4 {
				r.run(fmt.Sprint("SET new", i, " 1"), fmt.Sprint("SET old", i, " 1"),
					fmt.Sprint("SET soon", i, " 1 PXAT ", 10_000_000+i),
					fmt.Sprint("SET late", i, " 1 PXAT ", 90_000_000+i))
			}
			for range 50 {
				r.now += 1000
				for i := range keys / 4 {
					r.view(fmt.Sprint("GET new", i), r.now)
				}
			}
			random := rand.New(rand.NewPCG(1, 2))
			for evicted := 0; evicted < keys/8; {
				n := r.evict(500, random)
				if n == 0 {
					t.Fatal("nothing was evicted")
				}
				evicted += n
			}
			left := map[string]int{}
			for i := range keys / 4 {
				for _, kind := range []string{"new", "old", "soon", "late"} {
					if got, _ := r.view(fmt.Sprint("EXISTS ", kind, i), r.now); got == ":1 " {
						left[kind]++
					}
				}
			}
			for kind, n := range left {
				if goes := strings.Contains(tt.victims, kind); goes == (n == keys/4) {
					t.Errorf("%d keys are left of %q", n, kind)
				}
			}
		})
	}
}

// A key that has changed since it was chosen stays, on all members; one that has not goes.
func TestVictimsThatChange(t *testing.T) {
	r := limited(t, &MemoryRules{Max: 1, Policy: Policy{By: ByRandom}, Samples: 5})
	twin := newRig(t)
	r.run("SET a 1")
	r.run("SET b 1")
	var events []string
	r.m.run.ctx.OnEvent = func(e command.Event, _ uint32, key []byte) {
		events = append(events, string(e)+" "+string(key))
	}
	victims := r.m.ChooseVictims(1<<20, 10, r.now, rand.IntN)
	if len(victims) != 2 {
		t.Fatalf("%d victims", len(victims))
	}
	req := request(r.op("APPEND a 2"), r.op("GET b"))
	var e Encoder
	e.Begin(r.header())
	e.AddRequest(req)
	e.AddVictims(victims)
	r.apply(e.Finish(), req)
	r.expect(reply(req), ":2 $1 1 ")
	r.expect(r.run("GET a", "EXISTS b"), "$2 12 :0 ")
	if want := []string{"append a", "evicted b"}; !slices.Equal(events, want) {
		t.Errorf("events %q, want %q", events, want)
	}
	if n := r.m.stats.Evicted(); n != 1 {
		t.Errorf("%d keys were evicted", n)
	}
	for _, entry := range r.log[twin.index:] {
		twin.apply(entry)
	}
	_, one := snapshot(t, r.m)
	_, other := snapshot(t, twin.m)
	if one != other || r.m.Bytes() != twin.m.Bytes() {
		t.Errorf("states %x and %x, with %d and %d bytes", one, other, r.m.Bytes(), twin.m.Bytes())
	}
}

// Keys of a slot that was released stay as they are, though they were chosen before.
func TestReleasedSlotsAreSpared(t *testing.T) {
	r := limited(t, &MemoryRules{Max: 1, Policy: Policy{By: ByRandom}, Samples: 5})
	r.run("SET a 1")
	choose := func() []Victim { return r.m.ChooseVictims(1<<20, 10, r.now, rand.IntN) }
	victims := choose()
	if len(victims) != 1 {
		t.Fatalf("%d victims", len(victims))
	}
	slot := victims[0].Slot
	r.apply(EncodeGates(r.header(), []GateChange{{From: slot, To: slot, Gate: GateNone, Epoch: 2}}))
	var e Encoder
	e.Begin(r.header())
	e.AddVictims(victims)
	r.apply(e.Finish())
	if n := r.m.Keys(); n != 1 {
		t.Errorf("%d keys are left", n)
	}
	if again := choose(); len(again) != 0 {
		t.Errorf("%d victims in a slot that was released", len(again))
	}
}

// Commands that need memory are refused only where nothing can be evicted.
func TestFull(t *testing.T) {
	rules := &MemoryRules{Max: 1, Samples: 5}
	r := limited(t, rules)
	r.run("SET a 1")
	for _, tt := range []struct {
		policy         Policy
		full, expiring bool // full without keys that expire, and with one
	}{
		{Policy{By: NoEviction}, true, true},
		{Policy{By: ByLRU}, false, false},
		{Policy{By: ByTTL, Expiring: true}, true, false},
	} {
		rules.Policy = tt.policy
		r.run("PERSIST a")
		if got := r.m.Full(); got != tt.full {
			t.Errorf("%v: full is %v", tt.policy, got)
		}
		r.run("PEXPIREAT a 99999999")
		if got := r.m.Full(); got != tt.expiring {
			t.Errorf("%v with a key that expires: full is %v", tt.policy, got)
		}
	}
	rules.Max, rules.Policy.By = 1<<40, NoEviction
	if r.m.Full() {
		t.Error("full without need")
	}
}

// A script may not begin to write when there is no memory left, and one that has begun may go on.
func TestScriptsWithoutMemory(t *testing.T) {
	r := limited(t, &MemoryRules{Max: 1})
	r.run("SET {k}a 1")
	const refused = "-" + resp.ErrOOM + " "
	for _, tt := range []struct{ script, want string }{
		{"GET {k}a;SET {k}b 1;EXISTS {k}b", "*3 $1 1 " + refused + ":0 "},
		{"DEL {k}a;SET {k}b 1;GET {k}b", "*3 :1 +OK $1 1 "},
	} {
		req := request(opOf(r.table, [][]byte{
			[]byte("EVAL"), []byte(tt.script), []byte("2"), []byte("{k}a"), []byte("{k}b"),
		}))
		h := r.header()
		if n := r.m.Evaluate(h, []*Request{req}, nil); n != 1 {
			t.Fatalf("%d requests were evaluated", n)
		}
		r.apply(encode(h, req), req)
		r.expect(reply(req), tt.want)
	}
}

// Victims are found fast, however many keys and slots there are.
func BenchmarkChooseVictims(b *testing.B) {
	for _, by := range []Criterion{ByLRU, ByTTL} {
		b.Run(fmt.Sprint(by), func(b *testing.B) {
			r := limited(b, &MemoryRules{Max: 1, Policy: Policy{By: by}, Samples: 5})
			for i := range 500_000 {
				key := fmt.Appendf(nil, "key:%012d", i)
				r.m.keys.Slot(slotmap.KeySlot(key)).In(0).PutString(key, make([]byte, 32), 0)
			}
			r.run("PING")
			b.ResetTimer()
			for n := 0; n < b.N; {
				n += len(r.m.ChooseVictims(1<<20, min(1000, b.N-n), r.now, rand.IntN))
			}
		})
	}
}

// Victims are chosen, and policies changed, while others read and write; the race detector looks
// on.
func TestChoiceBesideOthers(t *testing.T) {
	var rules atomic.Pointer[MemoryRules]
	rules.Store(&MemoryRules{Max: 1, Policy: Policy{By: ByLRU}, Samples: 5})
	r := newRig(t)
	r.m.memory.rules = rules.Load
	var stop atomic.Bool
	var wg sync.WaitGroup
	for i := range 3 {
		op := r.op(fmt.Sprint("GET k", i))
		wg.Go(func() {
			var w resp.Writer
			for !stop.Load() {
				w.Reset()
				r.m.View(&op, &w, 0)
			}
		})
	}
	wg.Go(func() {
		for i := 0; !stop.Load(); i++ {
			r.m.ChooseVictims(1000, 10, 5000, rand.IntN)
			rules.Store(&MemoryRules{Max: 1, Policy: Policy{By: Criterion(i / 10 % 5)}, Samples: 5})
			r.m.FollowMemoryRules()
		}
	})
	random := rand.New(rand.NewPCG(1, 2))
	for i := range 300 {
		r.now++
		r.run(fmt.Sprintf("SET k%d 1", i%5), fmt.Sprintf("SET {k}%d 1 PX 90000", i), "INCR n")
		r.evict(200, random)
	}
	stop.Store(true)
	wg.Wait()
	if r.m.stats.Evicted() == 0 {
		t.Error("nothing was evicted")
	}
}

// TestRoomOfAnEntry: where maxmemory is set, one entry cannot make any number of large values.
func TestRoomOfAnEntry(t *testing.T) {
	r := newRig(t)
	r.do(opOf(r.table, [][]byte{[]byte("RPUSH"), []byte("{k}"), make([]byte, 10<<20)}))
	var lines []string
	for i := range 300 {
		lines = append(lines, fmt.Sprintf("HSET {k}h f%d v", i),
			fmt.Sprintf("HPEXPIRE {k}h 9999 FIELDS 1 f%d", i))
	}
	r.run(lines...)
	r.run("ZADD {k}z 1 a", "XADD {k}x 1-0 f v")
	for i := range 280 {
		r.run(fmt.Sprintf("HDEL {k}h f%d", i))
	}
	other := restored(t, r.m) // the times of the fields have another form there

	req := request(r.op("COPY {k}h {k}h2"), r.op("COPY {k}z {k}z2"), r.op("COPY {k}x {k}x2"),
		r.op("COPY {k} {k}1"), r.op("RENAME {k}1 {k}2"), r.op("COPY {k} {k}3"), r.op("COPY {k} {k}4"),
		r.op("COPY {k} {k}5"), r.exec(nil, "SET {k}6 1"), r.op("DEL {k}2"))
	moves := []string{"RENAME {k} {k}7", "RENAME {k}7 {k}8", "RENAME {k}8 {k}", "SET {k}6 1"}
	moving := request(r.exec(nil, moves...), r.op("SET {k}6 2"))
	var e Encoder
	e.Begin(r.header())
	e.AddRoom(25 << 20)
	e.AddRequest(req)
	entry := e.Finish()
	r.apply(entry, req)
	r.expect(reply(req), ":1 :1 :1 :1 +OK :1 :1 "+strings.Repeat("-"+resp.ErrOOM+" ", 2)+":1 ")
	if err := other.Apply(r.index, 1, entry, nil); err != nil {
		t.Fatal(err)
	}
	identical(t, r.m, other)
	if a, b := r.m.memory.room, other.memory.room; a != b {
		t.Errorf("%d and %d bytes are left", a, b)
	}

	e.Begin(r.header())
	e.AddRoom(15 << 20)
	e.AddRequest(moving)
	r.apply(e.Finish(), moving)
	r.expect(reply(moving), "*4 +OK +OK +OK +OK +OK ")
}

// A member that has loaded a snapshot notes the use of keys at once: in an idle group no entry may
// come for long.
func TestUseIsNotedBehindASnapshot(t *testing.T) {
	rules := &MemoryRules{Policy: Policy{By: ByLFU}}
	r := limited(t, rules)
	r.run("SET k v")
	file, _ := snapshot(t, r.m)
	m, err := Load(bytes.NewReader(file),
		Options{Table: r.table, Memory: func() *MemoryRules { return rules }})
	if err != nil {
		t.Fatal(err)
	}
	r.m = m
	for _, want := range []string{":5 ", ":6 "} {
		got, _ := r.view("OBJECT FREQ k", r.now)
		r.expect(got, want)
		r.view("GET k", r.now)
	}
}

// Long names of victims must not make an entry too large for the commands that it carries.
func TestVictimsWithLongNames(t *testing.T) {
	r := limited(t, &MemoryRules{Max: 1, Policy: Policy{By: ByRandom}, Samples: 10})
	for i := range sampleVictims {
		r.run(fmt.Sprint("SET ", strings.Repeat("k", maxVictimBytes), i, " v"))
	}
	if n := r.evict(r.m.Bytes(), rand.New(rand.NewPCG(1, 2))); n != 1 {
		t.Errorf("%d victims in one entry", n)
	}
}

// A migration asks before it begins. It must not evict all keys for slots that cannot fit.
func TestNoRoomForMoreThanMaxmemory(t *testing.T) {
	r := limited(t, &MemoryRules{Max: StartupBytes + 1<<20, Policy: Policy{By: ByLRU}})
	r.run("SETRANGE k 500000 x")
	if !r.m.HasRoom(1<<20) || r.m.HasRoom(2<<20) {
		t.Errorf("room for 1 MiB: %v, for 2 MiB: %v", r.m.HasRoom(1<<20), r.m.HasRoom(2<<20))
	}
}

// What consumer groups take is counted as it changes, though that gives the key no new revision.
func TestConsumerGroupsAreCounted(t *testing.T) {
	r := newRig(t)
	r.apply(EncodeNewTerm(Header{Level: slotmap.NewestLevel, Now: r.now}))
	for i := range 9 {
		r.run(fmt.Sprintf("XADD s %d f v", i+1))
	}
	for _, line := range []string{
		"XGROUP CREATE s g 0", "XGROUP CREATE s other 0", "XGROUP CREATECONSUMER s g a",
		"XREADGROUP GROUP g a STREAMS s >", "XREADGROUP GROUP g b STREAMS s 0", "XACK s g 1 2",
		"XCLAIM s g c 0 3", "XAUTOCLAIM s g d 0 4", "XACKDEL s g ACKED IDS 1 5",
		"XGROUP DELCONSUMER s g d", "XGROUP DESTROY s g",
	} {
		before := r.m.keys.Bytes()
		r.run(line)
		if got, want := r.m.keys.Bytes(), restored(t, r.m).keys.Bytes(); got != want || got == before {
			t.Errorf("%s: %d bytes after %d, and %d when loaded from a snapshot", line, got, before, want)
		}
	}
}
