package fsm

import (
	"fmt"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/resp"
)

// TestLargeValuesStayCheap: one command on a large value keeps the applier, and so everybody else,
// for a moment only, whatever its length. What a million elements may take is 50 ms. Commands that
// make a new value of all elements, such as SUNIONSTORE, are prepared.
func TestLargeValuesStayCheap(t *testing.T) { expectQuick(t, timeLargeValues) }

func timeLargeValues(t *testing.T) (times []timing) {
	const (
		elements = 200_000
		step     = 500
		most     = 10 * time.Millisecond
	)
	r := newRig(t)
	for first := 0; first < elements; first += step {
		lines := []string{"HSET {k}h", "SADD {k}s", "ZADD {k}z", "RPUSH {k}l", "SADD {k}t"}
		for at, what := range []string{" f%d v", " %d", " %[1]d m%[1]d", " %d", " t%d"} {
			var b strings.Builder
			for i := first; i < first+step; i++ {
				fmt.Fprintf(&b, what, i)
			}
			lines[at] += b.String()
		}
		r.run(lines...)
	}
	for i := range elements / 10 {
		r.run(fmt.Sprintf("XADD {k}x %d-1 f v", i+1))
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	for _, line := range []string{
		"ZADD {k}z 100000.5 new", "ZREM {k}z m7", "ZINCRBY {k}z 1000 m9", "LSET {k}l 100000 x",
		"LINSERT {k}l BEFORE 100500 y", "LREM {k}l 1 80000", "HSET {k}h new v", "HDEL {k}h f9",
		"SADD {k}s new", "SPOP {k}s", "XADD {k}x * f v", "XTRIM {k}x MAXLEN 5000",
		"ZREMRANGEBYRANK {k}z 0 99", "LTRIM {k}l 100 -100", "COPY {k}z {k}copy", "RENAME {k}copy {k}y",
		"LRANGE {k}l 100000 100009", "XREVRANGE {k}x + - COUNT 10", "ZRANGE {k}z 100000 100009",
		"ZRANK {k}z m150000",
		"SUNIONSTORE {k}u {k}s {k}t", "ZUNIONSTORE {k}u 2 {k}z {k}s", "SORT {k}l STORE {k}u",
		"ZREMRANGEBYRANK {k}y 0 -1",
		"DEL {k}z", "DEL {k}h", "UNLINK {k}l", "DEL {k}x", "FLUSHALL",
	} {
		op := r.op(line)
		if r.m.TakesLong(&op, r.now) {
			r.m.Prepare(&op, r.now)
		}
		begin := threadTime(t)
		if op.IsWrite() {
			r.do(op)
		} else if r.m.View(&op, &resp.Writer{}, r.now) != Served {
			t.Fatal(line)
		}
		times = append(times, timing{line, threadTime(t) - begin, most})
	}
	return times
}

// TestTrimmingBesideSlowGroups: XADD with MAXLEN and ACKED does not look at entries that a group
// has yet to read, however many there are while its consumers are down, and goes quickly over those
// that are pending.
func TestTrimmingBesideSlowGroups(t *testing.T) { expectQuick(t, timeTrimming) }

func timeTrimming(t *testing.T) (times []timing) {
	const entries, pending = 100_000, 20_000
	r := newRig(t)
	for first := 0; first < entries; first += 1000 {
		lines := make([]string, 1000)
		for i := range lines {
			lines[i] = fmt.Sprintf("XADD {k}x %d-1 f v", first+i+1)
		}
		r.run(lines...)
	}
	r.run("XGROUP CREATE {k}x slow 50-1", "XGROUP CREATE {k}x quick $")
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	for _, c := range []struct {
		before string
		left   int
		most   time.Duration
	}{
		{"XLEN {k}x", entries - 50 + 1, 2 * time.Millisecond},
		{fmt.Sprintf("XREADGROUP GROUP slow c COUNT %d STREAMS {k}x >", pending), entries - 50 + 2,
			6 * time.Millisecond},
		{"XACK {k}x slow 51-1 20000-1", entries - 50 + 1, 6 * time.Millisecond},
	} {
		r.run(c.before)
		runtime.GC() // so that this thread does not have to help with one
		begin := threadTime(t)
		r.run("XADD {k}x MAXLEN 1000 ACKED * f v")
		times = append(times, timing{"XADD behind " + c.before, threadTime(t) - begin, c.most})
		r.expect(r.run("XLEN {k}x"), fmt.Sprintf(":%d ", c.left))
	}
	return times
}

// Commands that change nothing can be repeated without end, so they must be quick.
func TestIdleArithmeticIsCheap(t *testing.T) { expectQuick(t, timeIdleArithmetic) }

func timeIdleArithmetic(t *testing.T) (times []timing) {
	r := newRig(t)
	runs := "HYLL\x01" + strings.Repeat("\x00", 11) + strings.Repeat("\xfc", 1<<14) // of one register
	r.run("SET {k}p "+runs, "SET {k}damaged "+runs+"\xfc")
	r.run("SETRANGE {k}zeros 20000000 x")
	elements := strings.Repeat(" a b c d", 5000)
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	for _, c := range []struct {
		line, reply string
		times       int
	}{
		{"PFMERGE {k}p", "+OK ", 3}, {"INCRBYFLOAT {k}f 1e-4940", "$1 0 ", 100},
		{"PFADD {k}p" + elements, ":0 ", 1}, {"PFADD {k}damaged" + elements, ":0 ", 1},
		{"BITPOS {k}zeros 1 0 1", ":-1 ", 300},
	} {
		begin := threadTime(t)
		for range c.times {
			r.expect(r.run(c.line), c.reply)
		}
		times = append(times, timing{c.line, threadTime(t) - begin, 100 * time.Millisecond})
	}
	return times
}

// TestUnusualValuesAreCheap compares the time of commands with that of similar ones on usual
// values.
func TestUnusualValuesAreCheap(t *testing.T) { expectQuick(t, timeUnusualValues) }

func timeUnusualValues(t *testing.T) (times []timing) {
	r := newRig(t)
	few, prefix := numbered(" %d", 16), strings.Repeat("x", 32<<10)
	r.run("SADD {k}long "+strings.Repeat("x", 8<<20), "SADD {k}short "+prefix[:4096],
		"SETRANGE {k}bits 4000000 x")
	for i := range 256 {
		r.run(fmt.Sprintf("ZADD {k}z %d %s%03d", i, prefix, i*101%256))
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	for _, c := range []struct {
		lines, unusual, usual string
		times, factor         int
	}{
		{"SADD @" + few + ",SREM @" + few, "{k}long", "{k}short", 1000, 5},
		{"COPY @ {k}to REPLACE,SADD {k}to" + few, "{k}long", "{k}short", 1000, 5},
		{"ZUNION 1 {k}z WEIGHTS @", "0", "1", 5, 3}, // ties are sorted by their bytes
		{"BITOP @ {k}to {k}bits" + numbered(" {k}%d", 2000), "AND", "OR", 10, 5},
		{"KEYS " + strings.Repeat("@", 100_000), "[a]", "abc", 20, 10},
	} {
		measure := func(arg string) time.Duration {
			lines := strings.Split(strings.ReplaceAll(c.lines, "@", arg), ",")
			runtime.GC()
			begin := threadTime(t)
			for range c.times {
				r.run(lines...)
			}
			return threadTime(t) - begin
		}
		usual, unusual := measure(c.usual), measure(c.unusual)
		times = append(times, timing{c.lines, unusual, usual * time.Duration(c.factor)})
	}
	return times
}

// timing is how long a step has taken, and how long it may take.
type timing struct {
	step       string
	took, most time.Duration
}

// expectQuick makes the same steps twice, and fails if one is too slow both times. A thread's time
// includes its help to the garbage collector, and stalls of a virtual machine; those hit other
// steps in each run.
func expectQuick(t *testing.T, steps func(*testing.T) []timing) {
	first, second := steps(t), steps(t)
	for i, a := range first {
		b := second[i]
		t.Logf("%-40.40s %v and %v, at most %v", a.step, a.took, b.took, a.most)
		if a.took > a.most && b.took > b.most {
			t.Errorf("%.40s is too slow", a.step)
		}
	}
}

// threadTime returns the processor time of this thread.
func threadTime(t *testing.T) time.Duration {
	const rusageThread = 1
	var u syscall.Rusage
	if err := syscall.Getrusage(rusageThread, &u); err != nil {
		t.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// TestPopOfManyElements: to be able to take them back costs no more than the list itself.
func TestPopOfManyElements(t *testing.T) {
	const elements, popped, most = 200_000, 190_000, 10 << 20
	for _, pop := range []string{"LPOP", "RPOP"} {
		r := newRig(t)
		for range 100 {
			r.run("RPUSH {k}" + strings.Repeat(" x", elements/100))
		}
		entry := encode(r.header(), request(r.op(fmt.Sprintf("%s {k} %d", pop, popped))))
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		r.apply(entry)
		runtime.ReadMemStats(&after)
		if took := after.TotalAlloc - before.TotalAlloc; took > most {
			t.Errorf("%s took %d bytes", pop, took)
		}
		r.expect(r.run("LLEN {k}"), fmt.Sprintf(":%d ", elements-popped))
	}
}
