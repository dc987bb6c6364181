package gen

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/redoubtdb/redoubt/jepsen/differential/reply"
)

// Declared reports whether our reply to a data command may differ from Redis'. Each case
// says why, and is a row of docs/divergence.md.
func Declared(args []string, want, got reply.Value) bool {
	switch {
	// The encoding of a whole number follows from its bytes with us. Redis keeps the
	// result of INCRBYFLOAT as text, until it is restarted.
	case len(args) == 3 && strings.EqualFold(args[0], "OBJECT") &&
		strings.EqualFold(args[1], "ENCODING"):
		return want.Text == "embstr" && got.Text == "int" ||
			// A list or set that has shrunk is shown as if it were new.
			(want.Text == "quicklist" || want.Text == "hashtable") && got.Text == "listpack" ||
			// SORT changes the encoding in Redis
			want.Text == "skiplist" && got.Text == "listpack" ||
			// SETBIT, BITFIELD and PFADD change the encoding in Redis even if they change nothing
			// else.
			want.Text == "raw" && (got.Text == "embstr" || got.Text == "int")
	// Redis looks at errno without having reset it, so that SORT may fail because of a number that
	// was too large for the command before.
	case len(args) > 1 && (strings.EqualFold(args[0], "SORT") ||
		strings.EqualFold(args[0], "SORT_RO")):
		return strings.HasSuffix(want.Text, "can't be converted into double") && got.Kind == '*' ||
			// Without STORE, Redis compares texts up to a zero byte only.
			strings.Contains(string(want.Raw), "\x00") && len(want.Elems) == len(got.Elems)
	}
	return false
}

// DeclaredAcross is Declared for what differs only on a standalone port before several masters.
func DeclaredAcross(args []string, want, got reply.Value) bool {
	// SCAN ends its page where the slots of a master end, whatever its COUNT.
	scans := func(arg string) bool { return strings.EqualFold(arg, "SCAN") }
	return slices.ContainsFunc(args, scans) && shorterPage(want, got)
}

// shorterPage reports whether got has a part of the keys of a complete SCAN, and a cursor for the
// rest. A script may return that among other replies.
func shorterPage(want, got reply.Value) bool {
	if len(want.Elems) != 2 || len(got.Elems) != 2 {
		return false
	}
	if want.Elems[0].Text != "0" {
		return shorterPage(want.Elems[0], got.Elems[0]) && reply.Exact(want.Elems[1], got.Elems[1])
	}
	all := want.Elems[1].Strings()
	return got.Elems[0].Text != "0" && !slices.ContainsFunc(got.Elems[1].Strings(),
		func(key string) bool { return !slices.Contains(all, key) })
}

// withoutLeastCount raises the least integer in LREM and LPOS by one. Redis 7.4 refuses it, and
// Redoubt takes it, as Redis 7.0 does.
func withoutLeastCount(s Step) Step {
	if len(s.Args) > 0 && (s.Args[0] == "LREM" || s.Args[0] == "LPOS") {
		for i, arg := range s.Args {
			if arg == "-9223372036854775808" {
				s.Args[i] = "-9223372036854775807"
			}
		}
	}
	return s
}

// within32Bits limits an index of LSET. Redis 7.4 takes only its lower 32 bits, and so may set an
// element where Redoubt says that the index is out of range.
func within32Bits(index string) string {
	if n, err := strconv.ParseInt(index, 10, 64); err == nil && n != int64(int32(n)) {
		return strconv.FormatInt(min(max(n, math.MinInt32), math.MaxInt32), 10)
	}
	return index
}

// withShortScores returns the reply of a command of sorted sets with the fewest digits for each
// long number. Redis has 17 in ZSCAN of a large set, and elsewhere now and then one too many.
func withShortScores(args []string, v reply.Value) reply.Value {
	if !slices.ContainsFunc(args, func(arg string) bool {
		name := strings.TrimPrefix(strings.ToUpper(arg), "B")
		return len(name) > len("ZADD") && name[0] == 'Z' || name == "ZADD"
	}) {
		return v
	}
	if len(v.Elems) > 0 {
		v.Elems, v.Raw = slices.Clone(v.Elems), fmt.Appendf(nil, "%c%s\r\n", v.Kind, v.Text)
		for i := range v.Elems {
			v.Elems[i] = withShortScores(args, v.Elems[i])
			v.Raw = append(v.Raw, v.Elems[i].Raw...)
		}
	} else if f, err := strconv.ParseFloat(v.Text, 64); err == nil && v.Kind != ':' &&
		(len(v.Text) > 15 || strings.ContainsAny(v.Text, ".e")) {
		v.Text = strconv.FormatFloat(f, 'g', -1, 64)
		v.Raw = fmt.Appendf(nil, "%c%s\r\n", v.Kind, v.Text)
		if v.Kind == '$' {
			v.Raw = fmt.Appendf(nil, "$%d\r\n%s\r\n", len(v.Text), v.Text)
		}
	}
	return v
}

// Restored returns a request that reads a key after Redis has restored our payload. Redis skips the
// active times in it, so that no consumer seems to have never been active.
func Restored(s Step) Step {
	active := func(v reply.Value) reply.Value {
		raw := strings.ReplaceAll(string(v.Raw), "active-time\r\n:-1\r\n", "active-time\r\n:0\r\n")
		if parsed, err := reply.Parse([]byte(raw)); err == nil {
			return parsed
		}
		return v
	}
	plain := s
	s.Compare = func(want, got reply.Value) bool { return plain.Equal(active(want), active(got)) }
	return s
}
