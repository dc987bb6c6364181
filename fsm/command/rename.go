package command

import (
	"errors"
	"maps"
	"slices"

	"github.com/redoubtdb/redoubt/resp"
)

// rename-command changes the names by which clients and scripts call commands, and nothing else.
// A request gets the real name where it comes in (Translate). So logs, other nodes, ACL rules,
// MONITOR and statistics know only real names, and a new one stays a secret of the configuration.

// Why Rename fails, in Redis' words.
var (
	//lint:ignore ST1005 operators know this text
	ErrNoSuchCommand = errors.New("No such command in rename-command")
	//lint:ignore ST1005 operators know this text
	ErrNameTaken = errors.New("Target command name already exists")
)

// Rename gives the command that is offered as from the name to, or none if that is empty. It may
// be called only before the table is shared.
func (t *Table) Rename(from, to string) error {
	if t.offered == nil {
		t.offered = &Table{commands: maps.Clone(t.commands), subs: t.subs, all: slices.Clone(t.all)}
	}
	o := t.offered
	from, to = string(resp.Lower(from)), string(resp.Lower(to))
	spec := o.commands[from]
	switch {
	case spec == nil:
		return ErrNoSuchCommand
	case to != from && o.commands[to] != nil:
		return ErrNameTaken
	}
	delete(o.commands, from)
	if to == "" {
		o.all = slices.DeleteFunc(o.all, func(s *Spec) bool { return s == spec })
	} else {
		o.commands[to], o.longest = spec, max(o.longest, len(to))
	}
	return nil
}

// Renames reports whether Rename was called.
func (t *Table) Renames() bool { return t.offered != nil }

// Offered returns the table as clients see it: it finds commands by their new names, and lacks
// those without one. Its specs are those of t.
func (t *Table) Offered() *Table {
	if t.offered == nil {
		return t
	}
	return t.offered
}

// Translate returns a request with the real name of its command, or nil if that name is not
// offered. It does not change args.
func (t *Table) Translate(args [][]byte) [][]byte {
	if t.offered == nil || len(args) == 0 {
		return args
	}
	switch spec := t.offered.Lookup(args[0]); {
	case spec == nil:
		return nil
	case EqualFold(args[0], spec.Name):
		return args
	default:
		return slices.Concat([][]byte{[]byte(spec.Name)}, args[1:])
	}
}

// lookupLong is Lookup for a name above maxNameBytes, which only Rename gives.
func (t *Table) lookupLong(name []byte) *Spec {
	if len(name) > t.longest {
		return nil
	}
	return t.commands[string(resp.Lower(name))]
}
