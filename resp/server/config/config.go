package config

import (
	"maps"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/resp"
)

// Config is a node's configuration at one moment. It is immutable and safe for concurrent use.
type Config struct {
	Settings         // typed values
	File     string  // absolute path of the configuration file, "" when there is none
	Extras   []Extra // user, role and rename-command lines, in order

	reg   *registry
	text  []string // value of each directive of reg, as CONFIG GET prints it (see directive.show)
	given []bool   // named by a file, the command line or CONFIG SET
	files uint64   // how many files the process may have open, 0 unknown

	included map[int]string // value of each directive after its last line in an included file

	startDir  string // the working directory at the start
	afterFile string // the lines of standard input and the command line
	readFile  func(name string) ([]byte, error)

	includeDirs []string // the directory at which each relative include began
	noticed     []Notice // about lines that the values do not tell of
	overridden  []int    // directives changed between includes: see noteOverrides
}

// Extra is a line that is no directive with a value: "user ...", "role ..." or
// "rename-command ...".
type Extra struct {
	Words []string // the first is in lower case
	File  string   // as in FileError
	Line  int
}

// Fault makes the error that stops the start because of this line. It shows only two words, since
// the others may be secrets.
func (e Extra) Fault(reason, nearest string) *FileError {
	words := strings.Fields(strings.Join(e.Words, " "))
	if len(words) > 2 {
		words = append(words[:2], "...")
	}
	text := strings.Join(words, " ")
	return &FileError{File: e.File, Line: e.Line, Text: text, Reason: reason, Nearest: nearest}
}

// Lines returns the Extras that begin with one of the words.
func (c *Config) Lines(first ...string) []Extra {
	return slices.DeleteFunc(slices.Clone(c.Extras), func(e Extra) bool {
		return !slices.Contains(first, e.Words[0])
	})
}

// Default returns the configuration with all directives at their defaults.
func Default() *Config {
	c := &Config{reg: newRegistry(), included: map[int]string{}}
	c.text = make([]string, len(c.reg.list))
	c.given = make([]bool, len(c.reg.list))
	for i := range c.reg.list {
		c.text[i] = c.reg.list[i].def
	}
	c.derive()
	return c
}

// Value returns a directive's value as CONFIG GET prints it. The name is in lower case.
func (c *Config) Value(name string) (string, bool) {
	i, ok := c.reg.find(name)
	if !ok {
		return "", false
	}
	if show := c.reg.list[i].show; show != nil {
		return show(c.text[i]), true
	}
	return c.text[i], true
}

// Get returns the names and values that CONFIG GET answers for its patterns: each name once,
// sorted. A pattern without glob characters is a name, and is answered as it was spelled.
func (c *Config) Get(patterns ...string) [][2]string {
	found := map[string][2]string{}
	for _, pattern := range patterns {
		for _, name := range c.matching(pattern) {
			key := strings.ToLower(name)
			if _, ok := found[key]; !ok {
				value, _ := c.Value(key)
				found[key] = [2]string{name, value}
			}
		}
	}
	return slices.SortedFunc(maps.Values(found), func(a, b [2]string) int {
		return strings.Compare(a[0], b[0])
	})
}

func (c *Config) matching(pattern string) []string {
	if !strings.ContainsAny(pattern, "[*?") {
		if _, ok := c.Value(strings.ToLower(pattern)); ok {
			return []string{pattern}
		}
		return nil
	}
	var out []string
	fits := resp.GlobFold(pattern)
	for name := range c.reg.byName {
		if fits(name) {
			out = append(out, name)
		}
	}
	return out
}

// Sensitive reports whether a directive's value must not appear in logs. An unknown name may be a
// mistyped requirepass.
func (c *Config) Sensitive(name string) bool {
	i, ok := c.reg.find(strings.ToLower(name))
	return !ok || c.reg.list[i].flags&sensitive != 0
}

// NeedsCertificates reports whether no client gets in over the network without a certificate.
func (c *Config) NeedsCertificates() bool {
	return c.Network.Port == 0 && c.Standalone.Port == 0 && c.TLS.AuthClients == "yes"
}

// Names returns the names of all directives, sorted, without aliases.
func (c *Config) Names() []string {
	out := make([]string, 0, len(c.reg.list))
	for i := range c.reg.list {
		out = append(out, c.reg.list[i].name)
	}
	slices.Sort(out)
	return out
}

func (c *Config) clone() *Config {
	next := *c
	next.text = slices.Clone(c.text)
	next.given = slices.Clone(c.given)
	return &next
}
