package command

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Limits on names and on what an error reply quotes.
const (
	maxNameBytes   = 64  // no command or subcommand name is longer
	maxQuotedBytes = 128 // of a request quoted in an error reply
)

// ErrDuplicate is returned by NewTable when two specs have the same name.
var ErrDuplicate = errors.New("command: duplicate name")

// ErrBadSpec is returned by NewTable for a spec that contradicts itself.
var ErrBadSpec = errors.New("command: malformed spec")

// Specs returns all data commands, one family after another. Each call builds
// new specs, so that nothing is shared between two tables.
func Specs() []*Spec {
	return slices.Concat(
		keysSpecs(), sortSpecs(),
		stringSpecs(), lcsSpecs(),
		bitmapSpecs(),
		hyperloglogSpecs(),
		listSpecs(),
		hashSpecs(),
		setSpecs(),
		zsetSpecs(), zsetCombineSpecs(),
		geoSpecs(),
		streamSpecs(), streamGroupSpecs(),
		publishSpecs(),
		serverSpecs(),
	)
}

// inGroup names the group of some commands, as COMMAND DOCS shows it.
func inGroup(group string, specs []*Spec) []*Spec {
	for _, s := range specs {
		s.Group = group
	}
	return specs
}

// fromLevel sets the cluster level that some commands and their subcommands require.
func fromLevel(l slotmap.Level, specs []*Spec) []*Spec {
	for _, s := range specs {
		s.Level = l
		fromLevel(l, s.Subs)
	}
	return specs
}

// Table finds specs by name. It is immutable and safe for concurrent use.
type Table struct {
	commands map[string]*Spec // by lower-case name
	subs     map[string]*Spec // by "container|sub"
	all      []*Spec          // top level, sorted by name

	offered *Table // see rename.go; nil: nothing is renamed
	longest int    // of the names that Rename has given
}

// NewTable gathers the specs of all families. It returns ErrDuplicate or
// ErrBadSpec, wrapped with the name, if they do not fit together.
func NewTable(families ...[]*Spec) (*Table, error) {
	t := &Table{commands: map[string]*Spec{}, subs: map[string]*Spec{}}
	for _, family := range families {
		for _, s := range family {
			if err := t.add(s); err != nil {
				return nil, err
			}
		}
	}
	slices.SortFunc(t.all, func(a, b *Spec) int { return strings.Compare(a.Name, b.Name) })
	return t, nil
}

func (t *Table) add(s *Spec) error {
	if err := insert(t.commands, s); err != nil {
		return err
	}
	t.all = append(t.all, s)
	for _, sub := range s.Subs {
		if sub.Container != s.Name || !strings.HasPrefix(sub.Name, s.Name+"|") {
			return fmt.Errorf("%w: %q is not a subcommand of %q", ErrBadSpec, sub.Name, s.Name)
		}
		if err := insert(t.subs, sub); err != nil {
			return err
		}
	}
	return nil
}

func insert(m map[string]*Spec, s *Spec) error {
	switch {
	case s.Name == "" || s.Name != strings.ToLower(s.Name) || len(s.Name) > maxNameBytes:
		return fmt.Errorf("%w: bad name %q", ErrBadSpec, s.Name)
	case s.Arity == 0:
		return fmt.Errorf("%w: %q has no arity", ErrBadSpec, s.Name)
	case m[s.Name] != nil:
		return fmt.Errorf("%w: %q", ErrDuplicate, s.Name)
	}
	s.derive()
	m[s.Name] = s
	return nil
}

// All returns the commands sorted by name; subcommands hang below their
// containers. The caller must not change the slice.
func (t *Table) All() []*Spec { return t.all }

// Lookup returns the command called name, in whatever case, or nil. It does not
// look for subcommands and allocates nothing.
func (t *Table) Lookup(name []byte) *Spec {
	var buf [maxNameBytes]byte
	if len(name) > len(buf) {
		return t.lookupLong(name)
	}
	return t.commands[string(appendLower(buf[:0], name))]
}

// LookupSub returns the subcommand called name of the container, or nil.
func (t *Table) LookupSub(container *Spec, name []byte) *Spec {
	var buf [maxNameBytes]byte
	if len(container.Name)+1+len(name) > len(buf) {
		return nil
	}
	full := append(buf[:0], container.Name...)
	full = append(full, '|')
	return t.subs[string(appendLower(full, name))]
}

// Find returns the command or subcommand of a name, "container|sub" for the latter, or nil.
func (t *Table) Find(name []byte) *Spec {
	container, sub, isSub := bytes.Cut(name, []byte("|"))
	spec := t.Lookup(container)
	if spec != nil && isSub {
		return t.LookupSub(spec, sub)
	}
	return spec
}

// Named returns the command or subcommand that a request names, whatever the number of its
// arguments, or nil.
func (t *Table) Named(args [][]byte) *Spec {
	spec := t.Lookup(args[0])
	if spec != nil && len(spec.Subs) > 0 && len(args) > 1 {
		return t.LookupSub(spec, args[1])
	}
	return spec
}

// Matches reports whether Resolve would find s for a request, in a table that has s. It is cheaper,
// and returns false for all containers and subcommands.
func (s *Spec) Matches(args [][]byte) bool {
	return EqualFold(args[0], s.Name) && len(s.Subs) == 0 && s.Container == "" &&
		s.arityFits(len(args))
}

// Resolve finds the spec of a request, the subcommand's if the command is a
// container, and checks the number of arguments. If that fails the second result
// is the text of the error reply, and the spec is nil. args must not be empty.
func (t *Table) Resolve(args [][]byte) (*Spec, string) {
	s := t.Lookup(args[0])
	if s == nil {
		return nil, unknownCommand(args)
	}
	if len(s.Subs) > 0 && len(args) > 1 {
		sub := t.LookupSub(s, args[1])
		if sub == nil {
			return nil, unknownSubcommand(args)
		}
		s = sub
	}
	if !s.arityFits(len(args)) {
		return nil, fmt.Sprintf(resp.ErrWrongArityF, s.Name)
	}
	return s, ""
}

// unknownCommand quotes the name and the arguments up to about 128 bytes each.
func unknownCommand(args [][]byte) string {
	var quoted strings.Builder
	for _, a := range args[1:] {
		if quoted.Len() >= maxQuotedBytes {
			break
		}
		fmt.Fprintf(&quoted, "'%s' ", clipC(a, maxQuotedBytes-quoted.Len()))
	}
	return fmt.Sprintf(resp.ErrUnknownCommandF, clipC(args[0], maxQuotedBytes), quoted.String())
}

func unknownSubcommand(args [][]byte) string {
	container := strings.ToUpper(string(clipC(args[0], maxQuotedBytes)))
	return fmt.Sprintf(resp.ErrUnknownSubcommandF, clipC(args[1], maxQuotedBytes), container)
}

// clipC cuts b as C's "%.*s" does: at n bytes or at the first NUL.
func clipC(b []byte, n int) []byte {
	b = b[:min(len(b), n)]
	if i := slices.Index(b, 0); i >= 0 {
		b = b[:i]
	}
	return b
}

// textC is what an error reply quotes of b: C ends it at the first NUL.
func textC(b []byte) []byte { return clipC(b, len(b)) }

// appendLower appends b in lower case; only ASCII letters change.
func appendLower(dst, b []byte) []byte {
	for _, c := range b {
		dst = append(dst, lower(c))
	}
	return dst
}

func lower(c byte) byte {
	if 'A' <= c && c <= 'Z' {
		c += 'a' - 'A'
	}
	return c
}
