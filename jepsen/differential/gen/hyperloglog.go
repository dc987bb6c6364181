package gen

import "github.com/redoubtdb/redoubt/jepsen/differential/reply"

// hyperloglogFamily has keys of its own for PFCOUNT of one key: Redis notes the result there, so
// that GET shows it, and we do not. Others may have been damaged by other commands; they are given
// one element at a time, since Redis keeps what came before the one at which it notices that.
func hyperloglogFamily() Family {
	own := func(g *Gen) string { return g.OneOf(hyperloglogNames()...) }
	any := func(g *Gen) string { return g.OneOf(own(g), own(g), g.Key()) }
	element := func(g *Gen) string {
		return g.OneOf(itoa(g.IntN(100_000)), itoa(g.IntN(100)), g.Value())
	}
	elements := func(g *Gen, most int) []string {
		return g.Some(0, most, func() string { return element(g) })
	}
	return Family{Name: "hyperloglog", makes: []maker{
		{8, func(g *Gen) Step {
			return g.plain(append([]string{"PFADD", own(g)}, elements(g, 6)...)...)
		}},
		{4, func(g *Gen) Step {
			return g.plain(append([]string{"PFADD", own(g)}, elements(g, 300)...)...)
		}},
		{6, func(g *Gen) Step {
			return g.plain(append([]string{"PFADD", g.Key()}, elements(g, 1)...)...)
		}},
		{4, func(g *Gen) Step { return g.plain("PFCOUNT", own(g)) }},
		{3, func(g *Gen) Step { return g.plain("PFCOUNT", any(g), any(g)) }},
		{3, func(g *Gen) Step {
			return g.plain(append([]string{"PFMERGE", any(g), any(g)}, g.Some(0, 2, func() string {
				return any(g)
			})...)...)
		}},
		{4, func(g *Gen) Step { return Step{[]string{"GET", own(g)}, withoutEstimate} }},
		{2, func(g *Gen) Step { return g.plain("GET", g.Key()) }},
		{3, func(g *Gen) Step {
			return g.plain("PFDEBUG", g.OneOf("ENCODING", "DECODE", "FOO"), any(g))
		}},
		{1, func(g *Gen) Step { return g.plain("DEL", any(g)) }},
		{1, func(g *Gen) Step { return g.plain("SET", g.Key(), g.OneOf("HYLL", g.Value())) }},
		{1, func(g *Gen) Step { return g.plain("RPUSH", g.Key(), "x") }},
	}}
}

func hyperloglogNames() []string {
	return []string{"hll0" + KeyTag, "hll1" + KeyTag, "hll2" + KeyTag}
}

// withoutEstimate compares HyperLogLogs but for the estimate that Redis keeps in them.
func withoutEstimate(want, got reply.Value) bool {
	const from, to = 8, 16
	if len(want.Text) < to || len(got.Text) < to {
		return reply.Exact(want, got)
	}
	return want.Text[:from] == got.Text[:from] && want.Text[to:] == got.Text[to:]
}
