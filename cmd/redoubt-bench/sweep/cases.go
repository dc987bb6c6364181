package sweep

// Which cases there are: those of cases.txt, whose head explains its notation, and one for each
// further command of the server's table that needs no arguments.

import (
	_ "embed"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/lua"
	"github.com/redoubtdb/redoubt/resp/server"
)

//go:embed cases.txt
var casesText string

// Case is one operation, with values of one size.
type Case struct {
	Title string
	size  size

	measured, each, once template
	fixtures             []fixture // that these name

	beside     template // what other connections send
	bystanders int      // how many of them there are
	waiting    bool     // their command blocks

	flags   command.Flag // of all measured commands together
	zero    bool         // a reply may be 0, null or empty
	anew    bool         // it changes something, though its flags do not say so
	alone   bool         // not in transactions and scripts
	cluster bool         // not on the standalone port
}

// fixture is a key with a value, and the commands that make it.
type fixture struct {
	name string
	make template
}

// changes reports whether the operations leave other data than they find.
func (c *Case) changes() bool {
	return c.beside == nil && (c.anew || c.each != nil || c.flags&(command.Write|command.Script) != 0)
}

// catalog is the table of commands, and what has been read of cases.txt.
type catalog struct {
	table    *command.Table
	fixtures []fixture
	cases    []Case
	covered  map[*command.Spec]bool // measured, or left out with a reason
}

// Cases returns all cases. It fails if a command of the server has none, and is neither for
// administration nor left out by cases.txt.
func Cases() ([]Case, error) { return readCases(casesText) }

func readCases(text string) ([]Case, error) {
	table, err := serverTable()
	if err != nil {
		return nil, err
	}
	c := &catalog{table: table, covered: map[*command.Spec]bool{}}
	for line := range strings.Lines(strings.ReplaceAll(text, "\n  ", " ")) {
		if err := c.read(line); err != nil {
			return nil, fmt.Errorf("cases.txt: %.60q: %w", line, err)
		}
	}
	err = c.complete(table.All())
	return c.cases, err
}

func serverTable() (*command.Table, error) {
	data := slices.Concat(command.Specs(), lua.Specs(nil)) // no script runs here
	fronts, err := server.FrontSpecs(data)
	if err != nil {
		return nil, err
	}
	return command.NewTable(data, fronts)
}

// complete adds the cases of commands that have none and need no arguments.
func (c *catalog) complete(specs []*command.Spec) (err error) {
	for _, s := range specs {
		words := strings.Split(strings.ToUpper(s.Name), "|")
		switch {
		case len(s.Subs) > 0:
			err = errors.Join(err, c.complete(s.Subs))
		case c.covered[s] || s.Flags.Has(command.Admin):
		case max(s.Arity, -s.Arity) == len(words):
			err = errors.Join(err, c.add([]template{words, {"zero"}}))
		default:
			err = errors.Join(err, fmt.Errorf("cases.txt has no case of %s", words))
		}
	}
	return err
}

// read takes in one line.
func (c *catalog) read(line string) error {
	if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
		return nil
	}
	words, err := parse(line)
	switch {
	case err != nil:
		return err
	case words[0] == "without":
		spec, err := c.lookup(words[1:])
		c.covered[spec] = true
		return err
	case len(words) > 2 && words[1] == "=":
		c.fixtures = append(c.fixtures, fixture{strings.TrimPrefix(words[0], "$"), words[2:]})
		return nil
	}
	return c.add(words.split("|"))
}

// lookup finds the command that some words begin with. The table lacks the subcommands that the
// frontend adds to a container of the state machine: the container stands for them.
func (c *catalog) lookup(words []string) (*command.Spec, error) {
	if len(words) == 0 || c.table.Lookup([]byte(words[0])) == nil {
		return nil, fmt.Errorf("%q is no command", words)
	}
	spec := c.table.Lookup([]byte(words[0]))
	if len(words) > 1 {
		if sub := c.table.LookupSub(spec, []byte(words[1])); sub != nil {
			return sub, nil
		}
	}
	return spec, nil
}

// add adds a case in each size that makes a difference to it.
func (c *catalog) add(clauses []template) error {
	k := Case{measured: clauses[0], Title: clauses[0].title(), size: small}
	for _, words := range k.measured.split(";") {
		spec, err := c.lookup(words)
		if err != nil {
			return err
		}
		k.flags |= spec.Flags
		if !spec.Runs() { // the frontend's commands are measured only by themselves
			k.flags |= command.NoScript
		}
		c.covered[spec] = true
	}
	for _, clause := range clauses[1:] {
		if err := c.apply(&k, clause); err != nil {
			return err
		}
	}
	sized, err := c.resolve(&k)
	if sized {
		big := k
		big.size, big.Title, k.Title = large, k.Title+", large", k.Title+", small"
		c.cases = append(c.cases, big)
	}
	c.cases = append(c.cases, k)
	return err
}

// apply notes what a clause says of a case.
func (c *catalog) apply(k *Case, clause template) error {
	if len(clause) == 0 {
		return errors.New("an empty clause")
	}
	switch rest := clause[1:]; clause[0] {
	case "each":
		k.each = rest
	case "once":
		k.once = rest
	case "beside":
		return c.applyBeside(k, rest)
	case "as":
		k.Title = strings.Join(rest, " ")
	case "zero":
		k.zero = true
	case "anew":
		k.anew = true
	case "alone":
		k.alone = true
	case "cluster":
		k.cluster = true
	default:
		return fmt.Errorf("there is no clause %q", clause[0])
	}
	return nil
}

func (c *catalog) applyBeside(k *Case, words template) error {
	spec, err := c.lookup(words[min(1, len(words)):])
	if err != nil {
		return err
	}
	k.beside, k.waiting, k.alone = words[1:], spec.Flags.Has(command.Blocking), true
	k.Title += fmt.Sprintf(" beside %s in %s", words[0], words[1])
	k.bystanders, err = strconv.Atoi(words[0])
	return err
}

// resolve finds the fixtures that a case names, and reports whether it depends on the size.
func (c *catalog) resolve(k *Case) (sized bool, err error) {
	all := slices.Concat(k.measured, k.each, k.once, k.beside)
	sized = slices.Contains(all, "[")
	os.Expand(strings.Join(all, " "), func(name string) string {
		named := func(f fixture) bool { return f.name == name }
		i := slices.IndexFunc(c.fixtures, named)
		if i >= 0 && !slices.ContainsFunc(k.fixtures, named) {
			k.fixtures = append(k.fixtures, c.fixtures[i])
		}
		if _, known := newInputs(small, 0).variable(name); i < 0 && !known {
			err = fmt.Errorf("there is no $%s", name)
		}
		sized = sized || i >= 0 && c.fixtures[i].make.sized() || name == "value"
		return ""
	})
	return sized, err
}
