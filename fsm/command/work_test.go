package command_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// Each of these requests has some hundred kilobytes and asked for hours of work, or for more memory
// than there is, though the keys are small. As an entry of the log it would have done so on all
// members at once, and again whenever they start.
func TestSmallRequestsAskForLittle(t *testing.T) {
	const members, named = 10_000, 60_000
	now := int64(scenarioStart)
	e := newExecutor(t, 2, func() int64 { return now })
	set, sorted, list := []string{"SADD", "{k}s"}, []string{"ZADD", "{k}z"}, []string{"RPUSH", "{k}l"}
	for i := range members {
		set, list = append(set, fmt.Sprint(i)), append(list, fmt.Sprint(i))
		sorted = append(sorted, "1", fmt.Sprint(i))
		e.do("XADD", "{k}x", "*", "f", "v")
	}
	e.do(set...)
	e.do(sorted...)
	e.do(list...)
	e.do("XGROUP", "CREATE", "{k}x", "g", "0")
	e.do("XREADGROUP", "GROUP", "g", "c", "STREAMS", "{k}x", ">")
	e.do(append([]string{"XADD", "{k}w", "5-0"}, slices.Repeat([]string{"f", "v"}, 400_000)...)...)
	e.do("XGROUP", "CREATE", "{k}w", "g", "0")
	e.do("XREADGROUP", "GROUP", "g", "c", "STREAMS", "{k}w", ">")
	e.do("PFADD", "{k}p", "a")
	e.do("PFADD", "{k}runs", "a")
	e.do("SETRANGE", "{k}runs", "1000000", "x") // each byte passes for a run
	e.do("SETRANGE", "{k}b", "1000000", "x")
	e.do("SETRANGE", "{k}longx", fmt.Sprint(60<<20), "x")
	e.do("RPUSH", "{k}one", "x")
	e.do("BITOP", "NOT", "{k}weightx", "{k}b")
	e.do(append([]string{"RPUSH", "{k}same"}, slices.Repeat([]string{"x"}, named)...)...)
	e.do("HSET", "{k}h", strings.Repeat("a", 1<<20), "v")
	small := []string{"{k}s"}
	for i := range named {
		small = append(small, fmt.Sprintf("{k}%d", i))
		e.do("SADD", small[1+i], fmt.Sprint(i%(members-1)))
	}
	count := fmt.Sprint(named)
	all := func(first string, parts ...[]string) []string {
		return append(strings.Fields(first), slices.Concat(parts...)...)
	}
	const often, tooMuch = "-ERR a key is named too often\r\n", "-ERR value is out of range\r\n"
	const tooMany = "-ERR a client cannot wait for so many keys\r\n"
	const tooLong = "-ERR a command that waits cannot be longer than 1 MiB\r\n"
	const tooHeavy = "-ERR the values to sort by take more than 1 GiB\r\n"
	long := "{k}" + strings.Repeat("a", 1<<20)
	again := func(s string) []string { return slices.Repeat([]string{s}, named) }
	for _, tt := range []struct {
		request []string
		want    string
	}{
		{all("SINTERCARD "+count, again("{k}s")), ":10000\r\n"},
		{all("SUNIONSTORE {k}to", again("{k}s")), ":10000\r\n"},
		{all("SDIFF", again("{k}s")), "*0\r\n"},
		{all("SDIFF", small), "*1\r\n$4\r\n9999\r\n"},
		{all("ZDIFF "+fmt.Sprint(1+named), []string{"{k}z"}, small[1:]), "*1\r\n$4\r\n9999\r\n"},
		{all("ZINTERCARD "+count, again("{k}z")), often},
		{all("ZUNIONSTORE {k}to "+count, again("{k}z")), often},
		{all("BITOP XOR {k}to", again("{k}b")), often},
		{all("PFCOUNT", again("{k}p")), often},
		{all("PFMERGE {k}to", again("{k}p")), often},
		{all("PFDEBUG DECODE {k}runs"), "-INVALIDOBJ Corrupted HLL object detected\r\n"},
		{all("XREADGROUP GROUP g c STREAMS", again("{k}x"), again("0")), often},
		{all("XDEL {k}w", again("6-0")), ":0\r\n"},
		{all("XCLAIM {k}w g c 0", again("5-0")), "-ERR an ID is named too often\r\n"},
		{all("BLPOP", small, []string{"0"}), tooMany},
		{all("BZMPOP 0 "+fmt.Sprint(1+named), small, []string{"MIN"}), tooMany},
		{all("XREAD BLOCK 0 STREAMS", small, again("$"), []string{"$"}), tooMany},
		{all("BLPOP", []string{long, "0"}), tooLong},
		{all("BLMOVE {k}none", []string{long}, []string{"LEFT", "LEFT", "0"}), tooLong},
		{all("XREADGROUP GROUP g", []string{long}, strings.Fields("BLOCK 0 STREAMS {k}x >")), tooLong},
		{all("SORT {k}l STORE {k}to", slices.Repeat([]string{"GET", "#"}, named)), tooMuch},
		{all("SORT {k}l BY {k}" + strings.Repeat("a", 1<<20) + "*"), tooMuch},
		{all("SORT {k}one BY nosort GET {k}long* STORE {k}to"),
			"-ERR the value takes more than 1 GiB, or one of its elements more than 60 MiB\r\n"},
		{all("SORT {k}same BY {k}weight* STORE {k}to"), tooHeavy},
		{all("SORT {k}same BY {k}weight* ALPHA"), tooHeavy},
		{all("HSCAN {k}h 0 MATCH *" + strings.Repeat("a", 1<<19) + "b"),
			"-ERR the pattern takes too long to compare with long names\r\n"},
	} {
		start := time.Now()
		if got := string(e.do(tt.request...)); got != tt.want {
			t.Errorf("%.60q: %.100q, want %q", tt.request[:3], got, tt.want)
		}
		if took := time.Since(start); took > time.Minute {
			t.Errorf("%.60q took %s", tt.request[:3], took)
		}
	}
}

// Many patterns are no trouble where little is sorted.
func TestPatternsOfSort(t *testing.T) {
	now := int64(scenarioStart)
	e := newExecutor(t, 2, func() int64 { return now })
	e.do("RPUSH", "l", "b", "a")
	request := append([]string{"SORT", "l", "ALPHA", "LIMIT", "0", "1"},
		slices.Repeat([]string{"GET", "#"}, 100)...)
	want := "*100\r\n" + strings.Repeat("$1\r\na\r\n", 100)
	if got := string(e.do(request...)); got != want {
		t.Errorf("%q", got)
	}
}
