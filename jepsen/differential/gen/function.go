package gen

import (
	"fmt"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/jepsen/differential/reply"
)

// Libraries makes the subcommands of FUNCTION, but for DUMP and a RESTORE of what it answered:
// those need the replies.
func Libraries() Family {
	return Family{Name: "libraries", makes: []maker{
		{20, makeLoad},
		{3, func(g *Gen) Step { return g.plain("FUNCTION", "DELETE", g.libraryName()) }},
		{1, func(g *Gen) Step {
			return g.plain(strings.Fields("FUNCTION FLUSH " + g.OneOf("", "SYNC", "async", "x"))...)
		}},
		{6, makeFunctionList},
		{3, func(g *Gen) Step { return g.plain("FUNCTION", g.OneOf("STATS", "stats", "KILL", "")) }},
		{1, func(g *Gen) Step { return g.plain("FUNCTION", "RESTORE", g.Value()) }},
	}}
}

func (g *Gen) libraryName() string {
	if g.Often(8) {
		return g.OneOf("", "a-b", "\xff", "ONE", "9", "_", strings.Repeat("n", 300))
	}
	return g.OneOf("one", "two", "three")
}

func (g *Gen) functionName() string {
	if g.Often(5) {
		return g.OneOf("", "a b", "\xff", "F1", "7")
	}
	return g.OneOf("f1", "f2", "f3", "f4", "f5")
}

func makeLoad(g *Gen) Step {
	args := []string{"FUNCTION", g.MixedCase("LOAD")}
	if g.Often(70) {
		args = append(args, g.MixedCase("REPLACE"))
	}
	if g.Often(3) {
		args = append(args, g.OneOf("REPLACE", "foo", ""))
	}
	code := "#!lua name=" + g.libraryName()
	if g.Often(12) {
		code = g.OneOf("", "#!", "#!lua", "#!LUA", "#!js", "#! lua", " #!lua") + g.OneOf("", " name=one",
			" NAME=two", " name=one name=two", " name=one x=y", ` name="two"`, ` "name=one`,
			"  name=one ", " name=a-b", " name=one\r")
	}
	code += "\n" + strings.Join(g.Some(1, 2, g.registration), "\n")
	if strings.Contains(code, "'f1'") { // Redoubt refuses names that differ only in their case
		code = strings.ReplaceAll(code, "'F1'", "'F6'")
	}
	return g.plain(append(args, code)...)
}

// registration is a line of a library. Most of them register a function.
func (g *Gen) registration() string {
	name, callback := "'"+g.functionName()+"'", "function(KEYS, ARGV) "+g.functionBody()+" end"
	switch {
	case g.Often(8):
		return g.OneOf("", "x = 1", "return nosuch", "error('while loading')", "redis.call('PING')",
			"redis.register_function()", "redis.register_function('f1')", "local x = math.random()",
			"redis.register_function('f1', 1)", "redis.register_function({}, "+callback+")",
			"redis.register_function{callback="+callback+"}", "redis.setresp(3)",
			"redis.register_function{function_name='f1'}", "redis.register_function{x=1}")
	case g.Often(40):
		return fmt.Sprintf("redis.register_function(%s, %s)", name, callback)
	}
	flags := g.Some(0, 2, func() string {
		if g.Often(5) {
			return g.OneOf("'nosuch'", "''", "1", "'NO-WRITES'")
		}
		return g.OneOf("'no-writes'", "'no-writes'", "'no-writes'", "'allow-oom'", "'allow-stale'",
			"'no-cluster'", "'allow-cross-slot-keys'")
	})
	return fmt.Sprintf("redis.register_function{function_name=%s, callback=%s, flags={%s}%s}",
		name, callback, strings.Join(flags, ", "),
		g.OneOf("", "", ", description='text'", `, description='\255\r\n'`,
			", description=7"))
}

func (g *Gen) functionBody() string {
	return g.OneOf(
		"return {KEYS, ARGV, #KEYS, #ARGV}", "return redis.call('GET', KEYS[1])",
		"return redis.call('SET', KEYS[1], ARGV[1] or 'x')", "return redis.call('INCR', KEYS[1])",
		"return redis.pcall('RPUSH', KEYS[1], unpack(ARGV))", "return redis.call('DEL', unpack(KEYS))",
		"redis.call('APPEND', KEYS[1], 'x') error('after a write')", "return nosuch",
		"redis.setresp(3) return redis.call('GET', KEYS[1])", "return {map = {a = true}}",
		"return {double = 1.5}", "return redis.error_reply('MY error')", "x = 1",
		"return redis.call('PUBLISH', 'a', 'b')", "return redis.call('FCALL', 'f1', 0)",
		"return redis.pcall('FUNCTION', 'FLUSH')", "return cjson.encode(#ARGV)",
		"redis.register_function('late', function() end)",
	)
}

func makeFunctionList(g *Gen) Step {
	args := []string{"FUNCTION", "LIST"}
	for g.Often(50) {
		args = append(args, strings.Split(g.OneOf("WITHCODE", "withcode", "LIBRARYNAME t*",
			"LIBRARYNAME O??", "libraryname ", "LIBRARYNAME [^o]*", "LIBRARYNAME", "\xff"), " ")...)
	}
	return Step{args, SameLibraries}
}

// SameLibraries compares replies of FUNCTION LIST. Redis keeps the libraries in a hash table, and
// the functions of each in another.
func SameLibraries(want, got reply.Value) bool {
	return want.Kind == got.Kind && sortedArrays(want) == sortedArrays(got)
}

// sortedArrays writes a reply of FUNCTION LIST with its lists in order. A list is an array of
// aggregates; in RESP2 an array that begins with a string is a map, or the flags.
func sortedArrays(v reply.Value) string {
	if len(v.Elems) == 0 {
		return string(v.Raw)
	}
	var elems []string
	for _, e := range v.Elems {
		elems = append(elems, sortedArrays(e))
	}
	if len(v.Elems[0].Elems) > 0 {
		slices.Sort(elems)
	}
	return string(v.Kind) + v.Text + "\r\n" + strings.Join(elems, "")
}

// Calls makes FCALL and FCALL_RO, and commands on the keys that these name.
func Calls() Family {
	return Family{Name: "calls", makes: []maker{{1, makeAccess}, {4, makeFcall}}}
}

func makeFcall(g *Gen) Step {
	keys := g.Some(1, 2, g.busyKey)
	count := fmt.Sprint(len(keys))
	if g.Often(8) {
		count = g.OneOf("0", "-1", "100", "", "abc", "1.5", "9223372036854775807",
			"9223372036854775808")
	}
	return g.plain(slices.Concat([]string{g.OneOf("FCALL", "fcall", "FCALL_RO"), g.functionName(),
		count}, keys, g.Values(0, 2))...)
}
