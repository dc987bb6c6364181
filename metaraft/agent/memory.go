package agent

import (
	"math"
	"strings"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp/server/config"
)

// useMemory lets the directives about memory take effect on the members that run here.
func (ag *Agent) useMemory(m *config.Memory) {
	ag.rules.Store(memoryRules(m))
	if now := ag.Own.Machine(); now != nil && m.Max > 0 && now.Bytes() > ag.rules.Load().Max {
		ag.Log.Warn("the keys take more than maxmemory: some are evicted, or writes refused",
			"bytes", now.Bytes(), "maxmemory", m.Max, "policy", m.Policy)
	}
	ag.Background(func() {
		for _, g := range ag.Running(nil) {
			g.MemoryChanged()
		}
	})
}

// memoryRules turns the directives about memory into what the state machine takes.
func memoryRules(m *config.Memory) *fsm.MemoryRules {
	r := &fsm.MemoryRules{
		Max: int64(min(m.Max, math.MaxInt64)), Samples: m.Samples,
		LogFactor: m.LFULogFactor, Decay: m.LFUDecayTime,
	}
	which, by, _ := strings.Cut(m.Policy, "-")
	r.Policy.Expiring = which == "volatile"
	switch by {
	case "lru":
		r.Policy.By = fsm.ByLRU
	case "lfu":
		r.Policy.By = fsm.ByLFU
	case "random":
		r.Policy.By = fsm.ByRandom
	case "ttl":
		r.Policy.By = fsm.ByTTL
	}
	return r
}
