package workload

import (
	"context"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/jepsen/differential/gen"
	"github.com/redoubtdb/redoubt/resp/client"
)

// lucky are commands on a set whose effects are random, so the differential tests cannot compare
// them. They must have the same effect on all members of a group.
func lucky(key string) [][]string {
	const script = `local now = redis.call('TIME')
redis.call('SADD', KEYS[1], now[2], redis.call('SRANDMEMBER', KEYS[1]) or 'none')
for i = 1, 10 do redis.call('SADD', KEYS[1], math.random(1000)) end
return redis.call('SPOP', KEYS[1], math.random(5))`
	return [][]string{{"EVAL", script, "1", key}, {"SPOP", key}, {"SPOP", key, "3"}}
}

// One in luckyPart commands is a lucky one.
const luckyPart = 8

// randomCommand sends a command that the differential tests make, too, or a lucky one. It is one on
// keys of the step's hash tag; others, such as FLUSHALL, would concern everybody.
func randomCommand(ctx context.Context, c *client.Cluster, s *check.Step) client.Reply {
	_, tag, _ := strings.Cut(s.Key, "{")
	tag, _, _ = strings.Cut(tag, "}")
	g, all := gen.New(uint64(s.Value)), gen.All()
	hasKey := func(word string) bool { return strings.Contains(word, gen.KeyTag) }
	var words []string
	if s.Value%luckyPart == 0 {
		some := lucky(gen.KeyTag + "luck")
		words = some[s.Value/luckyPart%len(some)]
	}
	for !slices.ContainsFunc(words, hasKey) {
		words = all.Next(g).Args
	}
	for i := range words {
		words[i] = strings.ReplaceAll(words[i], gen.KeyTag, "{"+tag+"}")
	}
	r := c.Do(ctx, words...)
	if r.Outcome == client.Unknown && !client.Broken(r) &&
		!strings.HasPrefix(r.Err.Error(), indeterminate) {
		r.Outcome = client.Failed // whatever it says, it is an answer
	}
	return r
}

// indeterminate begins the answer to a command that may have run or not.
const indeterminate = "INDETERMINATE"
