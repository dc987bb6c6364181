package info

import (
	"fmt"
	"os"
	"runtime/metrics"
	"strconv"
	"strings"
)

// Memory is what the process holds, in bytes.
type Memory struct {
	Used     uint64 // for the keys: what maxmemory limits
	Startup  uint64 // the part of Used without any keys
	Peak     uint64 // the most that was ever used for the keys
	Clients  uint64 // by clients: read buffers, queued commands, replies that wait
	heap     uint64 // by live and not yet collected objects
	held     uint64 // taken from the operating system by the runtime
	resident uint64
}

// dataset is what the keys take by themselves.
func (m *Memory) dataset() uint64 { return m.Used - min(m.Startup, m.Used) }

// ReadMemory returns what the process holds now. The caller fills in the exported fields.
func ReadMemory() Memory {
	samples := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"},
		{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(samples)
	m := Memory{heap: samples[0].Value.Uint64(),
		held: samples[1].Value.Uint64() - samples[2].Value.Uint64()}
	m.resident = m.held
	if pages, ok := residentPages(); ok {
		m.resident = pages * uint64(os.Getpagesize())
	}
	return m
}

// residentPages reads the second number of /proc/self/statm, where there is such a file.
func residentPages() (uint64, bool) {
	b, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		return 0, false
	}
	fields := strings.Fields(string(b))
	if len(fields) < 2 {
		return 0, false
	}
	n, err := strconv.ParseUint(fields[1], 10, 64)
	return n, err == nil
}

func writeMemory(d *Data, b *text) {
	m, p := d.Memory(), &d.Programs
	cfg := d.Config.Memory
	total := systemMemory()
	b.bytes("used_memory", m.Used)
	b.bytes("used_memory_rss", m.resident)
	b.bytes("used_memory_peak", m.Peak)
	b.put("used_memory_peak_perc", percent(m.Used, m.Peak))
	b.put("used_memory_overhead", min(m.Startup, m.Used))
	b.put("used_memory_startup", m.Startup)
	b.put("used_memory_dataset", m.dataset())
	b.put("used_memory_dataset_perc", percent(m.dataset(), m.Used))
	b.put("allocator_allocated", m.heap)
	b.put("allocator_active", m.held)
	b.put("allocator_resident", m.resident)
	b.bytes("total_system_memory", total)
	b.bytes("used_memory_lua", 0)
	b.put("used_memory_scripts_eval", p.ScriptBytes)
	b.put("number_of_cached_scripts", p.Scripts)
	b.put("number_of_functions", p.Functions)
	b.put("number_of_libraries", p.Libraries)
	b.put("used_memory_functions", p.LibraryBytes)
	b.bytes("used_memory_scripts", uint64(p.ScriptBytes+p.LibraryBytes))
	b.bytes("maxmemory", cfg.Max)
	b.put("maxmemory_policy", cfg.Policy)
	keysMax, _ := cfg.KeysMax()
	b.bytes("process_memory_limit", cfg.Limit.Bytes)
	b.bytes("used_memory_limit", uint64(keysMax))
	b.put("allocator_frag_ratio", fmt.Sprintf("%.2f", ratio(m.held, m.heap)))
	b.put("allocator_frag_bytes", int64(m.held)-int64(m.heap))
	b.put("allocator_rss_ratio", fmt.Sprintf("%.2f", ratio(m.resident, m.held)))
	b.put("allocator_rss_bytes", int64(m.resident)-int64(m.held))
	b.put("mem_fragmentation_ratio", fmt.Sprintf("%.2f", ratio(m.resident, m.heap)))
	b.put("mem_fragmentation_bytes", int64(m.resident)-int64(m.heap))
	b.put("mem_not_counted_for_evict", 0)
	b.put("mem_replication_backlog", 0)
	b.put("mem_clients_slaves", 0)
	b.put("mem_clients_normal", m.Clients)
	b.put("mem_cluster_links", 0)
	b.put("mem_aof_buffer", 0)
	b.put("mem_allocator", "go")
	b.put("active_defrag_running", 0)
	b.put("lazyfree_pending_objects", 0)
	b.put("lazyfreed_objects", 0)
}

// Stat is one line of MEMORY STATS.
type Stat struct {
	Name  string
	Value any // int64 or float64
}

// Stats returns what MEMORY STATS answers, for the given number of keys.
func (m *Memory) Stats(keys int) []Stat {
	each := uint64(0)
	if keys > 0 {
		each = m.dataset() / uint64(keys)
	}
	return []Stat{
		{"peak.allocated", int64(m.Peak)},
		{"total.allocated", int64(m.Used)},
		{"startup.allocated", int64(m.Startup)},
		{"clients.normal", int64(m.Clients)},
		{"overhead.total", int64(min(m.Startup, m.Used))},
		{"keys.count", int64(keys)},
		{"keys.bytes-per-key", int64(each)},
		{"dataset.bytes", int64(m.dataset())},
		{"dataset.percentage", ratio(m.dataset(), m.Used) * 100},
		{"peak.percentage", ratio(m.Used, m.Peak) * 100},
		{"allocator.allocated", int64(m.heap)},
		{"allocator.active", int64(m.held)},
		{"allocator.resident", int64(m.resident)},
		{"allocator-fragmentation.ratio", ratio(m.held, m.heap)},
		{"allocator-fragmentation.bytes", int64(m.held) - int64(m.heap)},
		{"allocator-rss.ratio", ratio(m.resident, m.held)},
		{"allocator-rss.bytes", int64(m.resident) - int64(m.held)},
		{"fragmentation", ratio(m.resident, m.heap)},
		{"fragmentation.bytes", int64(m.resident) - int64(m.heap)},
	}
}

const (
	littleMemory = 64 << 20 // below this size Doctor ignores the ratios farResident and farPeak
	nearlyFull   = 0.9      // of maxmemory
	farResident  = 3.0      // resident memory to Used
	farPeak      = 1.5      // Peak to Used
)

// Doctor returns what MEMORY DOCTOR answers; limit is maxmemory.
func (m *Memory) Doctor(limit uint64) string {
	var found []string
	say := func(format string, args ...any) {
		found = append(found, "- "+fmt.Sprintf(format, args...)+"\n")
	}
	if limit > 0 && float64(m.Used) > nearlyFull*float64(limit) {
		say("The keys take %s, and maxmemory is %s: keys are evicted, or writes refused, as"+
			" maxmemory-policy says.", humanBytes(m.Used), humanBytes(limit))
	}
	if total := systemMemory(); limit == 0 && total > 0 &&
		float64(m.resident) > nearlyFull*float64(total) {
		say("The process takes %s of the machine's %s, and there is no maxmemory.",
			humanBytes(m.resident), humanBytes(total))
	}
	if m.resident > littleMemory && ratio(m.resident, m.Used) > farResident {
		say("The process takes %s, the keys %s. If that stays so, MEMORY PURGE gives back what "+
			"is free.",
			humanBytes(m.resident), humanBytes(m.Used))
	}
	if m.Peak > littleMemory && ratio(m.Peak, m.Used) > farPeak {
		say("The keys took %s once, and take %s now.", humanBytes(m.Peak), humanBytes(m.Used))
	}
	if len(found) == 0 {
		return "This node knows of no trouble with its memory.\n"
	}
	return strings.Join(found, "")
}

// bytes puts a number of bytes twice, as it is and readable.
func (b *text) bytes(name string, n uint64) {
	b.put(name, n)
	b.put(name+"_human", humanBytes(n))
}

// humanBytes writes a number of bytes with two decimals and a unit of 1024.
func humanBytes(n uint64) string {
	const step = 1024
	if n < step {
		return strconv.FormatUint(n, 10) + "B"
	}
	f := float64(n) / step
	for _, unit := range "KMGTP" {
		if f < step || unit == 'P' {
			return fmt.Sprintf("%.2f%c", f, unit)
		}
		f /= step
	}
	return ""
}

func ratio(a, b uint64) float64 {
	if b == 0 {
		return 0
	}
	return float64(a) / float64(b)
}

func percent(a, b uint64) string { return fmt.Sprintf("%.2f%%", ratio(a, b)*100) }
