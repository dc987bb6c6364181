package gen

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/redoubtdb/redoubt/jepsen/differential/reply"
)

func streamFamily() Family {
	f := Family{Name: "stream", makes: []maker{
		{30, makeXadd},
		{5, makeXtrim},
		{5, func(g *Gen) Step {
			return g.plain(append([]string{"XDEL", g.stream()}, g.Some(1, 5, g.entryID)...)...)
		}},
		{2, func(g *Gen) Step { return g.plain("XLEN", g.stream()) }},
		{8, makeXrange},
		{6, makeXread},
		{14, makeXreadgroup},
		{8, makeXgroup},
		{5, func(g *Gen) Step {
			ids := g.Some(1, 5, g.entryID)
			return g.plain(append([]string{"XACK", g.stream(), g.group()}, ids...)...)
		}},
		{5, makeXpending},
		{6, makeXclaim},
		{4, makeXautoclaim},
		{2, makeXsetid},
		{6, makeXinfo},
		{1, func(g *Gen) Step { return g.plain("DEL", g.stream()) }},
		{1, func(g *Gen) Step { return g.plain("SET", g.Key(), g.Value()) }},
		{1, func(g *Gen) Step { return g.plain("COPY", g.stream(), g.stream(), "REPLACE") }},
		{1, func(g *Gen) Step { return g.plain("OBJECT", "ENCODING", g.stream()) }},
	}}
	for i, m := range f.makes {
		f.makes[i].make = func(g *Gen) Step { return withoutTimes(m.make(g)) }
	}
	return f
}

// lagFamily reads, trims and deletes the entries of one stream, and asks how far its groups are.
func lagFamily() Family {
	key := streamNames()[0]
	id := func(g *Gen) string { return "1-" + itoa(g.IntN(8)) }
	return Family{"lag", []maker{
		{14, func(g *Gen) Step { return g.plain("XADD", key, "1-*", "f", "v") }},
		{4, func(g *Gen) Step {
			return g.plain("XGROUP", "CREATE", key, g.group(), g.OneOf("0", "$", id(g)), "MKSTREAM")
		}},
		{6, func(g *Gen) Step {
			return g.plain("XREADGROUP", "GROUP", g.group(), "c", "COUNT", g.OneOf("1", "2", "9"),
				"STREAMS", key, ">")
		}},
		{3, func(g *Gen) Step { return g.plain("XTRIM", key, "MAXLEN", itoa(g.IntN(4))) }},
		{4, func(g *Gen) Step { return g.plain("XDEL", key, id(g)) }},
		{1, func(g *Gen) Step { return g.plain("XGROUP", "SETID", key, g.group(), id(g)) }},
		{2, func(g *Gen) Step {
			return g.plain("XGROUP", "SETID", key, g.group(), g.OneOf("0", "$", id(g)),
				"ENTRIESREAD", itoa(g.IntN(9)-1))
		}},
		{1, func(g *Gen) Step {
			return g.plain("XGROUP", "CREATE", key, g.group(), id(g), "ENTRIESREAD", itoa(g.IntN(9)))
		}},
		{2, func(g *Gen) Step {
			return g.plain("XSETID", key, id(g), "ENTRIESADDED", itoa(g.IntN(9)), "MAXDELETEDID",
				g.OneOf("0", id(g)))
		}},
		{1, func(g *Gen) Step { return g.plain("XTRIM", key, "MINID", id(g)) }},
		{14, func(g *Gen) Step { return g.plain("XINFO", "GROUPS", key) }},
	}}
}

// withoutTimes lets the times in the replies of a request differ: when a consumer was seen, when an
// entry was delivered, and how long ago. So may a group's lag and count of entries read, which
// Redis 7 gets wrong after a trim: lagFamily compares those with Redis 8.
func withoutTimes(s Step) Step {
	return without(s, "idle", "inactive", "seen-time", "active-time", "lag", "entries-read")
}

// without lets the values of some fields differ, and the times of pending entries.
func without(s Step, fields ...string) Step {
	s.Compare = func(want, got reply.Value) bool {
		return reply.Exact(want, got) || timeless(want, fields) == timeless(got, fields)
	}
	return s
}

// timeless renders a reply without the values of some fields, and without the times in the rows of
// pending entries, which are "id consumer time deliveries" or "id time deliveries".
func timeless(v reply.Value, fields []string) string {
	if len(v.Elems) == 0 {
		return string(v.Raw)
	}
	rowTime, n := -1, len(v.Elems)
	if (n == 3 || n == 4) && v.Elems[0].Kind == '$' &&
		v.Elems[n-1].Kind == ':' && v.Elems[n-2].Kind == ':' {
		rowTime = n - 2
	}
	out := fmt.Sprintf("%c%d", v.Kind, n)
	for i, e := range v.Elems {
		never := i > 0 && e.Text == "-1" && strings.Contains(v.Elems[i-1].Text, "active")
		if i == rowTime || i > 0 && slices.Contains(fields, v.Elems[i-1].Text) && !never {
			out += " time"
			continue
		}
		out += " " + timeless(e, fields)
	}
	return out
}

// stream returns mostly one of a few keys that nothing else uses, so that long streams come about.
func (g *Gen) stream() string {
	if g.Often(20) {
		return g.Key()
	}
	return g.OneOf(g.streamKeys...)
}

func streamNames() []string {
	return []string{"stream0" + KeyTag, "stream1" + KeyTag, "stream2" + KeyTag}
}

func (g *Gen) group() string { return g.OneOf("g1", "g2", "g1", "g2", "none") }

func (g *Gen) consumer() string { return g.OneOf("alice", "bob", "carol", "") }

// newID returns an id above all before it, or now and then another one.
func (g *Gen) newID() string {
	if g.Often(10) {
		return g.entryID()
	}
	if g.Often(40) {
		g.lastID++
	}
	if g.Often(50) {
		return strconv.Itoa(g.lastID) + "-*"
	}
	g.lastID++
	return strconv.Itoa(g.lastID) + g.OneOf("", "-0", "-5")
}

// entryID returns an id that may be there, seldom something odd.
func (g *Gen) entryID() string {
	if g.Often(3) {
		return g.OneOf("-", "+", "0", "0-0", "", "x", "1-x", "1-1-1", "-1", "007-01", " 5-1",
			"+5-+1", "1--5", "$", ">", "18446744073709551615", "18446744073709551616",
			"18446744073709551615-18446744073709551615")
	}
	back := g.IntN(30)
	if g.Often(20) {
		back = g.IntN(1000)
	}
	return strconv.Itoa(max(0, g.lastID-back)) + g.OneOf("", "-0", "-1", "-2", "-5", "-6")
}

// rangeEnd returns an end of a range of ids.
func (g *Gen) rangeEnd() string {
	if g.Often(40) {
		return g.OneOf("-", "+")
	}
	return g.OneOf("", "", "(") + g.entryID()
}

func makeXadd(g *Gen) Step {
	args := []string{"XADD", g.stream()}
	if g.Often(10) {
		args = append(args, g.MixedCase("NOMKSTREAM"))
	}
	if g.Often(8) {
		args = append(args, g.threshold()...)
	}
	args = append(args, g.newID())
	switch g.IntN(20) {
	case 0:
		return g.plain(append(args, g.Values(0, 5)...)...)
	case 1, 2, 3, 4:
		return g.plain(append(args, g.fieldValues(1, 3)...)...)
	case 5, 6:
		return g.plain(append(args, "f", strings.Repeat("v", g.IntN(900)))...)
	}
	return g.plain(append(args, "f", g.Value(), "g", g.Integer())...)
}

// threshold returns what XADD and XTRIM take alike.
func (g *Gen) threshold() []string {
	var out []string
	if g.Often(60) {
		most := g.OneOf("0", "5", "30", "100", "150", "200", "-1", "x")
		out = []string{g.MixedCase("MAXLEN"), most}
	} else {
		out = []string{g.MixedCase("MINID"), g.entryID()}
	}
	if g.Often(60) {
		out = []string{out[0], g.OneOf("~", "~", "="), out[1]}
	}
	if g.Often(15) {
		out = append(out, "LIMIT", g.OneOf("0", "10", "100", "250", "-1", "x"))
	}
	return out
}

func makeXtrim(g *Gen) Step {
	args := append([]string{"XTRIM", g.stream()}, g.threshold()...)
	if g.Often(5) {
		args = append(args, g.OneOf("FOO", "MAXLEN", "LIMIT", "NOMKSTREAM"))
	}
	return g.plain(args...)
}

func makeXrange(g *Gen) Step {
	args := []string{g.OneOf("XRANGE", "XREVRANGE"), g.stream(), g.rangeEnd(), g.rangeEnd()}
	for g.Often(50) {
		args = append(args, g.MixedCase("COUNT"), g.Count())
	}
	if g.Often(3) {
		args = append(args, g.OneOf("COUNT", "FOO"))
	}
	return g.plain(args...)
}

func makeXread(g *Gen) Step {
	args := g.mayBlock("XREAD")
	for g.Often(40) {
		args = append(args, g.OneOf("COUNT", "COUNT", "count", "NOACK", "FOO"), g.Count())
	}
	return g.plain(g.streams(args, func() string {
		id := g.OneOf("$", "0", "0-0", g.entryID(), g.entryID())
		if id == "+" { // the last entry, as since Redis 7.4
			return "$"
		}
		return id
	})...)
}

// mayBlock begins a command, seldom with BLOCK and a time that is wrong: nobody shall wait. It
// comes first, since scripts refuse it before they look at anything else.
func (g *Gen) mayBlock(name string) []string {
	if g.Often(5) {
		return []string{name, "BLOCK", g.OneOf("x", "-1", "1.5", "")}
	}
	return []string{name}
}

// streams appends streams and the ids that are asked about.
func (g *Gen) streams(args []string, id func() string) []string {
	n := 1 + g.IntN(3)
	args = append(args, g.MixedCase("STREAMS"))
	args = append(args, g.Some(n, n, g.stream)...)
	if g.Often(3) {
		n--
	}
	return append(args, g.Some(n, n, id)...)
}

func makeXreadgroup(g *Gen) Step {
	args := g.mayBlock("XREADGROUP")
	if g.Often(98) {
		args = append(args, "GROUP", g.OneOf("g1", "g2"), g.consumer())
	}
	if g.Often(70) {
		args = append(args, "COUNT", g.Count())
	}
	if g.Often(10) {
		args = append(args, "NOACK")
	}
	return g.plain(g.streams(args, func() string {
		return g.OneOf(">", ">", ">", "0", g.entryID())
	})...)
}

func makeXgroup(g *Gen) Step {
	args := []string{"XGROUP", g.OneOf("CREATE", "CREATE", "create", "CREATE", "SETID")}
	args = append(args, g.stream(), g.OneOf("g1", "g2"))
	switch g.IntN(10) {
	case 0:
		return g.plain("XGROUP", "DESTROY", g.stream(), g.group())
	case 1, 2:
		return g.plain("XGROUP", g.OneOf("CREATECONSUMER", "DELCONSUMER"),
			g.stream(), g.group(), g.consumer())
	case 3:
		return g.plain("XGROUP", g.OneOf("FOO", "CREATE", "DESTROY", "SETID"), g.stream())
	}
	args = append(args, g.OneOf("$", "0", "0", g.entryID()))
	for g.Often(40) {
		switch g.IntN(5) {
		case 0, 1, 2:
			args = append(args, "MKSTREAM")
		case 3:
			args = append(args, "ENTRIESREAD", g.OneOf("0", "3", "50", "-1", "-2", "x"))
		case 4:
			args = append(args, g.OneOf("ENTRIESREAD", "FOO"))
		}
	}
	return g.plain(args...)
}

func makeXpending(g *Gen) Step {
	args := []string{"XPENDING", g.stream(), g.group()}
	if g.Often(30) {
		return g.plain(args...)
	}
	if g.Often(20) {
		args = append(args, "IDLE", g.OneOf("0", farIdle, "x", "-1"))
	}
	args = append(args, g.rangeEnd(), g.rangeEnd(), g.Count())
	if g.Often(30) {
		args = append(args, g.consumer())
	}
	if g.Often(5) {
		args = args[:len(args)-1-g.IntN(2)]
	}
	return g.plain(args...)
}

// farIdle is a time in ms that no entry waits for unless XCLAIM says so.
const farIdle = "100000000"

func makeXclaim(g *Gen) Step {
	args := []string{"XCLAIM", g.stream(), g.group(), g.consumer()}
	args = append(args, g.OneOf("0", "0", "0", farIdle, "-1", "x"))
	args = append(args, g.Some(1, 5, g.entryID)...)
	for g.Often(50) {
		switch g.IntN(8) {
		case 0, 1:
			args = append(args, "FORCE")
		case 2, 3:
			args = append(args, "JUSTID")
		case 4:
			args = append(args, "IDLE", g.OneOf("0", "300000000", "-5", "x"))
		case 5:
			args = append(args, "TIME", g.OneOf("0", "1000", "-1", "x"))
		case 6:
			args = append(args, "RETRYCOUNT", g.OneOf("0", "7", "-1", "x"))
		case 7:
			args = append(args, g.OneOf("LASTID", "FOO"), g.entryID())
		}
	}
	return g.plain(args...)
}

func makeXautoclaim(g *Gen) Step {
	args := []string{"XAUTOCLAIM", g.stream(), g.group(), g.consumer()}
	args = append(args, g.OneOf("0", "0", farIdle, "x"), g.rangeEnd())
	for g.Often(50) {
		args = append(args, g.OneOf("JUSTID", "JUSTID", "FOO"))
		if g.Often(60) {
			args[len(args)-1] = "COUNT"
			args = append(args, g.Count())
		}
	}
	return g.plain(args...)
}

func makeXsetid(g *Gen) Step {
	args := []string{"XSETID", g.stream(), g.newID()}
	for g.Often(40) {
		args = append(args, g.OneOf("ENTRIESADDED", "MAXDELETEDID", "FOO"), g.entryID())
	}
	return g.plain(args...)
}

func makeXinfo(g *Gen) Step {
	switch g.IntN(8) {
	case 0:
		return g.plain("XINFO", g.OneOf("GROUPS", "CONSUMERS", "STREAM", "FOO"),
			g.stream(), g.group())
	case 1:
		return g.plain("XINFO", "CONSUMERS", g.stream(), g.group())
	case 2, 3:
		return g.plain("XINFO", "GROUPS", g.stream())
	case 4, 5:
		return g.plain("XINFO", "STREAM", g.stream())
	}
	args := []string{"XINFO", "STREAM", g.stream(), "FULL"}
	if g.Often(60) {
		args = append(args, "COUNT", g.Count())
	}
	return g.plain(args...)
}
