package agent

import (
	"strings"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp/server/config"
)

// readAheadPart is the part of the process's memory limit that a member reads from its log at once.
const readAheadPart = 32

// useMemory lets changed settings about memory take effect on the members that run here.
func (ag *Agent) useMemory(before, now *config.Config) {
	m := &now.Memory
	if *m == before.Memory {
		return
	}
	ag.rules.Store(memoryRules(m))
	own, isNew := ag.Own.Machine(), m.Max != before.Memory.Max
	if own != nil && isNew && m.Max > 0 && uint64(own.Bytes()) > m.Max {
		ag.Log.Warn("the keys take more than maxmemory: some are evicted, or writes refused",
			"bytes", own.Bytes(), "maxmemory", m.Max, "policy", m.Policy)
	}
	ag.Background(func() {
		for _, g := range ag.Running(nil) {
			g.MemoryChanged()
		}
	})
}

// memoryRules turns the settings about memory into what the state machine takes.
func memoryRules(m *config.Memory) *fsm.MemoryRules {
	r := &fsm.MemoryRules{
		Samples: m.Samples, LogFactor: m.LFULogFactor, Decay: m.LFUDecayTime,
		NeverEvicts: m.Max == 0, Short: m.Limit.Short,
	}
	r.Max, r.ByLimit = m.KeysMax()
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
