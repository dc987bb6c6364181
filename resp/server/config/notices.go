package config

import (
	"slices"
	"strings"
)

// Notice says that directives which were given mean something else here, or nothing. The log prints
// it at the start.
type Notice struct {
	Names []string // the directives, as they are called now
	Text  string   // "has no effect: ..." or "is ..."
	Usual bool     // they have Redis' defaults, as in a stock redis.conf
}

const noteUsual = "has no effect here; it has its usual value"

// Notices returns what differs from Redis among the directives that were given, those with the same
// text together, in the order of the tables. Those that have no effect at their defaults come last,
// all together: a stock redis.conf has dozens of them.
func (c *Config) Notices() []Notice {
	out := slices.Clone(c.noticed)
	usual := Notice{Text: noteUsual, Usual: true}
	at := map[string]int{}
	for i := range c.reg.list {
		d := &c.reg.list[i]
		note := c.noteOn(i)
		if !c.given[i] || note == "" {
			continue
		}
		if c.text[i] == d.def && strings.HasPrefix(note, "has no effect") {
			usual.Names = append(usual.Names, d.name)
			continue
		}
		n, ok := at[note]
		if !ok {
			n = len(out)
			at[note] = n
			out = append(out, Notice{Text: note, Usual: note == noteNoAOF})
		}
		out[n].Names = append(out[n].Names, d.name)
	}
	if len(usual.Names) > 0 {
		out = append(out, usual)
	}
	return out
}

// notice adds a name to the notice with this text, once. Only the loader calls it.
func (c *Config) notice(name, text string) {
	i := slices.IndexFunc(c.noticed, func(n Notice) bool { return n.Text == text })
	if i < 0 {
		i, c.noticed = len(c.noticed), append(c.noticed, Notice{Text: text})
	}
	if n := &c.noticed[i]; !slices.Contains(n.Names, name) {
		n.Names = append(n.Names, name)
	}
}

// Note returns what a Notice would say about one directive at its present value, "" nothing. The
// name is in any case.
func (c *Config) Note(name string) string {
	i, ok := c.reg.find(strings.ToLower(name))
	if !ok {
		return ""
	}
	return c.noteOn(i)
}

func (c *Config) noteOn(i int) string {
	d := &c.reg.list[i]
	if d.hasQuiet && d.quiet == c.text[i] {
		return ""
	}
	if d.name == "appendfsync" && c.withoutAOF() {
		return noteNoAOF
	}
	return d.note
}

const noteNoAOF = "has no effect beside appendonly no: every write is on disk when it is " +
	"acknowledged"

// withoutAOF reports whether the configuration says appendonly no. Then appendfsync is ignored, as
// in Redis. Most redis.conf files combine it with appendfsync everysec, which must not be taken as
// consent to lose acknowledged writes.
func (c *Config) withoutAOF() bool {
	i, _ := c.reg.find("appendonly")
	return c.given[i] && c.text[i] == "no"
}
