package differential

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/differential/gen"
	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

const trackingSteps = 1300

// compareTracking lets clients track keys in all modes, read them and change them. The first client
// mostly listens to what the others redirect to it. push_test.go says how pushes are compared.
// The other server is Redis 7.0, which tracks the keys that a script declares (docs/divergence.md).
func compareTracking(t *testing.T, s *servers) {
	older := *s
	older.redis = redis.StartCluster(t).Addr
	s = &older
	defer s.noteCalls(t)
	for _, proto := range []int{2, 3} {
		t.Run(fmt.Sprintf("resp%d", proto), func(t *testing.T) {
			p := s.group(t, s.seed*1000+600+uint64(proto), proto)
			p.turn(t, 0, step("SUBSCRIBE", invalidateChannel))
			for len(p.log.lines) < tier.Scaled(trackingSteps) {
				p.trackingTurn(t, proto)
			}
			p.report(t, map[int]string{2: "message", 3: "invalidate"}[proto])
		})
	}
}

func (p *group) trackingTurn(t *testing.T, proto int) {
	t.Helper()
	redirected := map[int]int{2: 85, 3: 30}[proto] // a client of RESP2 gets nothing itself
	g, tracking, all := p.g, gen.Tracking(p.ids, redirected), gen.All()
	i := 1 + g.IntN(groupSize-1)
	switch n := g.IntN(100); {
	case n < 2:
		p.restart(t, 0, proto)
		if g.Often(80) {
			p.turn(t, 0, step("SUBSCRIBE", g.OneOf(invalidateChannel, invalidateChannel, "a")))
		}
	case n < 4:
		p.restart(t, i, proto)
	case n < 5:
		p.turn(t, i, step(g.OneOf("FLUSHALL", "FLUSHDB")))
	case n < 28:
		p.turn(t, i, p.exact(tracking, 3)...)
	case n < 36:
		p.access(t, i, transaction(p.exact(gen.Accesses(), 4)...)...)
	case n < 42:
		// With both, Redis tells a client what its own scripts change (docs/divergence.md).
		if noloop, bcast := p.mode(t, i); !noloop || !bcast {
			p.access(t, i, gen.ScriptedAccess(g))
		}
	case n < 55:
		if s := all.Next(g); !invalidatesInOne(s) {
			p.access(t, i, s)
		}
	default:
		p.access(t, i, p.exact(gen.Accesses(), 1)...)
	}
}

// invalidatesInOne reports whether a step may invalidate its key on one server only
// (docs/divergence.md): PFCOUNT in Redis, changes of a stream's groups and last ID in Redoubt.
func invalidatesInOne(s gen.Step) bool {
	return slices.Contains([]string{"PFCOUNT", "XGROUP", "XSETID", "XREADGROUP", "XCLAIM",
		"XAUTOCLAIM"}, strings.ToUpper(s.Args[0]))
}

// access sends a command on keys or a transaction, often behind CLIENT CACHING.
//
// In two cases only one server tracks a key afterwards (docs/divergence.md): Redis if a read has
// wrong arguments, Redoubt if a client with NOLOOP has changed the key. Then the client reads its
// keys again, so that both do.
func (p *group) access(t *testing.T, i int, pipeline ...gen.Step) {
	t.Helper()
	if p.g.Often(30) {
		pipeline = append([]gen.Step{gen.Caching(p.g)}, pipeline...)
	}
	replies := p.turn(t, i, pipeline...)
	last := replies[len(replies)-1]
	noloop, bcast := p.mode(t, i)
	if last.Kind == '-' && strings.HasPrefix(last.Text, "ERR ") ||
		noloop && !bcast && slices.ContainsFunc(pipeline, mayWrite) {
		p.readAgain(t, i, pipeline)
	}
}

// readAgain lets client i read the keys that the steps name, in whatever mode it tracks.
func (p *group) readAgain(t *testing.T, i int, pipeline []gen.Step) {
	t.Helper()
	read := step("EXISTS", gen.KeyName(0))
	for _, s := range pipeline {
		for _, arg := range s.Args {
			if strings.HasPrefix(arg, gen.KeyTag) || strings.HasSuffix(arg, gen.KeyTag) {
				read.Args = append(read.Args, arg)
			}
		}
	}
	optIn := step("CLIENT", "CACHING", "YES")
	p.turn(t, i, optIn, read, optIn, step("EXISTS", ""))
}

// mode asks Redis how client i tracks.
func (p *group) mode(t *testing.T, i int) (noloop, bcast bool) {
	t.Helper()
	info := joined(p.exchange(t, p.clients[i].redis, step("CLIENT", "TRACKINGINFO")))
	return strings.Contains(info, "noloop"), strings.Contains(info, "bcast")
}
