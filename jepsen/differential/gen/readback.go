package gen

import (
	"slices"

	"github.com/redoubtdb/redoubt/jepsen/differential/reply"
)

// ReadBack returns the request that shows the whole value of a key of the kind that TYPE
// names; false if there is none.
func ReadBack(kind, key string) (Step, bool) {
	switch {
	case kind == "string" && slices.Contains(hyperloglogNames(), key):
		return Step{[]string{"GET", key}, withoutEstimate}, true
	case kind == "zset" && key == distances:
		return Step{[]string{"ZRANGE", key, "0", "-1", "WITHSCORES"}, reply.NearNumbers}, true
	}
	switch kind {
	case "string":
		return Step{Args: []string{"GET", key}}, true
	case "list":
		return Step{Args: []string{"LRANGE", key, "0", "-1"}}, true
	case "hash":
		return Step{[]string{"HGETALL", key}, reply.UnorderedPairs}, true
	case "set":
		return Step{[]string{"SMEMBERS", key}, reply.Unordered}, true
	case "zset":
		return withoutSign(Step{Args: []string{"ZRANGE", key, "0", "-1", "WITHSCORES"}}), true
	case "stream":
		return withoutTimes(Step{Args: []string{"XINFO", "STREAM", key, "FULL", "COUNT", "0"}}),
			true
	}
	return Step{}, false
}

// Kinds returns the kinds that ReadBack knows.
func Kinds() []string { return []string{"string", "list", "hash", "set", "zset", "stream"} }
