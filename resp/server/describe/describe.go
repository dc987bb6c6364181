// Package describe answers COMMAND: it reads the table of commands and prints it.
package describe

import (
	"strings"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
)

const (
	errInvalidCommand = "ERR Invalid command specified"
	errNoKeyArguments = "ERR The command has no key arguments"
	errArgumentCount  = "ERR Invalid number of arguments specified for command"
)

// Command is a subcommand of COMMAND.
type Command struct {
	Spec *command.Spec // its name without "command|"

	// Run writes exactly one reply. args are the whole command, with valid arity.
	Run func(t *command.Table, args [][]byte, w *resp.Writer)
}

// Container is COMMAND itself. Alone it lists all commands, as Info does.
func Container() *command.Spec {
	return &command.Spec{
		Name: "command", Arity: -1, Flags: flags, Since: "2.8.13", Group: "server",
		Also: []string{"connection"}, Tips: unordered(),
		Summary:    "Describes all commands",
		Complexity: "O(N) for N commands",
	}
}

// flags are those of all subcommands.
const flags = command.Loading | command.Stale

func unordered() []string { return []string{"nondeterministic_output_order"} }

// Commands returns the subcommands but for HELP, whose lines Help has.
func Commands() []Command {
	const perCommand = "O(N) for N commands"
	return []Command{
		{Run: count, Spec: &command.Spec{
			Name: "count", Arity: 2, Flags: flags, Since: "2.8.13",
			Summary: "Counts the commands", Complexity: "O(1)",
		}},
		{Run: docs, Spec: &command.Spec{
			Name: "docs", Arity: -2, Flags: flags, Since: "7.0.0", Tips: unordered(),
			Summary:    "Answers what commands do and which arguments they take",
			Complexity: perCommand,
		}},
		{Run: Info, Spec: &command.Spec{
			Name: "info", Arity: -2, Flags: flags, Since: "2.8.13", Tips: unordered(),
			Summary:    "Answers the arity, flags and key positions of commands",
			Complexity: perCommand,
		}},
		{Run: list, Spec: &command.Spec{
			Name: "list", Arity: -2, Flags: flags, Since: "7.0.0", Tips: unordered(),
			Summary:    "Lists the commands by name",
			Complexity: "O(N) for N commands",
		}},
		{Run: getKeys, Spec: &command.Spec{
			Name: "getkeys", Arity: -3, Flags: flags, Since: "2.8.13",
			Summary:    "Answers which arguments of a request are keys",
			Complexity: "O(N) for N arguments",
		}},
		{Run: getKeysAndFlags, Spec: &command.Spec{
			Name: "getkeysandflags", Arity: -3, Flags: flags, Since: "7.0.0",
			Summary:    "Answers which keys a request uses, and how",
			Complexity: "O(N) for N arguments",
		}},
	}
}

// Help returns what COMMAND HELP says of each subcommand.
func Help() []string {
	return []string{
		"(no subcommand)", " Describe all commands.",
		"COUNT", " Return the number of commands.",
		"LIST [FILTERBY (MODULE <module-name>|ACLCAT <category>|PATTERN <pattern>)]",
		" List the names of commands.",
		"INFO [<command-name> ...]", " Describe commands, all if none is named.",
		"DOCS [<command-name> ...]",
		" Show the documentation of commands, all if none is named.",
		"GETKEYS <command> [<arg> ...]", " Return the keys of a whole command.",
		"GETKEYSANDFLAGS <command> [<arg> ...]",
		" Return the keys of a whole command, and what it does with each.",
	}
}

func count(t *command.Table, _ [][]byte, w *resp.Writer) {
	w.Int(int64(len(t.All())))
}

// filter says which names COMMAND LIST lists.
type filter func(spec *command.Spec) bool

func list(t *command.Table, args [][]byte, w *resp.Writer) {
	keep, ok := parseFilter(args[2:])
	if !ok {
		w.Error(resp.ErrSyntax)
		return
	}
	at, n := w.Len(), 0
	var list func(specs []*command.Spec)
	list = func(specs []*command.Spec) {
		for _, spec := range specs {
			if keep(spec) {
				w.BulkString(spec.Name)
				n++
			}
			list(spec.Subs)
		}
	}
	list(t.All())
	w.InsertArray(at, n)
}

func parseFilter(args [][]byte) (filter, bool) {
	if len(args) == 0 {
		return func(*command.Spec) bool { return true }, true
	}
	if len(args) != 3 || !command.EqualFold(args[0], "FILTERBY") {
		return nil, false
	}
	value := string(args[2])
	switch by := args[1]; {
	case command.EqualFold(by, "MODULE"):
		return func(*command.Spec) bool { return false }, true
	case command.EqualFold(by, "ACLCAT"):
		return func(spec *command.Spec) bool { return spec.InCategory(value) }, true
	case command.EqualFold(by, "PATTERN"):
		fits := resp.GlobFold(value)
		return func(spec *command.Spec) bool { return fits(spec.Name) }, true
	}
	return nil, false
}

// Info is COMMAND and COMMAND INFO: the named commands, null for an unknown one, or all.
func Info(t *command.Table, args [][]byte, w *resp.Writer) {
	if len(args) <= 2 {
		all := t.All()
		w.Array(len(all))
		for _, spec := range all {
			writeCommand(w, spec)
		}
		return
	}
	w.Array(len(args) - 2)
	for _, name := range args[2:] {
		if w.Overflowed() { // the rest would be dropped, and may take minutes
			return
		}
		spec := t.Find(name)
		if spec == nil {
			w.Null()
			continue
		}
		writeCommand(w, spec)
	}
}

// writeCommand describes a command: name, arity, flags, first key, last key, step, ACL categories,
// tips, key specifications, subcommands.
func writeCommand(w *resp.Writer, spec *command.Spec) {
	w.Array(10)
	w.BulkString(spec.Name)
	w.Int(int64(spec.Arity))
	writeStatusSet(w, shownFlags(spec))
	first, last, step := spec.Triple()
	w.Int(int64(first))
	w.Int(int64(last))
	w.Int(int64(step))
	acl := spec.Categories()
	for i, c := range acl {
		acl[i] = "@" + c
	}
	writeStatusSet(w, acl)
	w.Set(len(spec.Tips))
	for _, tip := range spec.Tips {
		w.BulkString(tip)
	}
	w.Set(len(spec.Keys))
	for _, ks := range spec.Keys {
		writeKeySpec(w, ks)
	}
	writeSubcommands(w, spec.Subs)
}

// writeSubcommands writes an array, but an empty set where there are none: so does Redis.
func writeSubcommands(w *resp.Writer, subs []*command.Spec) {
	if len(subs) == 0 {
		w.Set(0)
		return
	}
	w.Array(len(subs))
	for _, sub := range subs {
		writeCommand(w, sub)
	}
}

// shownFlags are a command's flags without those that Redis keeps to itself.
func shownFlags(spec *command.Spec) []string {
	return (spec.Flags &^ command.Protected).Names()
}

func writeStatusSet(w *resp.Writer, names []string) {
	w.Set(len(names))
	for _, name := range names {
		w.SimpleString(name)
	}
}

// writeKeySpec writes one key specification: notes if there are any, flags, how the search begins,
// how keys follow.
func writeKeySpec(w *resp.Writer, ks command.KeySpec) {
	fields := 3
	if ks.Notes != "" {
		fields++
	}
	w.Map(fields)
	if ks.Notes != "" {
		w.Pair("notes", ks.Notes)
	}
	w.BulkString("flags")
	writeStatusSet(w, strings.Fields(ks.Flags))
	w.BulkString("begin_search")
	writeBeginSearch(w, ks)
	w.BulkString("find_keys")
	writeFindKeys(w, ks)
}

func writeBeginSearch(w *resp.Writer, ks command.KeySpec) {
	switch {
	case ks.Keyword != "":
		writeKeySpecPart(w, "keyword", 2)
		w.Pair("keyword", ks.Keyword)
		writeSigned(w, "startfrom", ks.StartFrom)
	case ks.Index != 0:
		writeKeySpecPart(w, "index", 1)
		writeSigned(w, "index", ks.Index)
	default:
		writeKeySpecPart(w, "unknown", 0)
	}
}

func writeFindKeys(w *resp.Writer, ks command.KeySpec) {
	switch {
	case ks.KeyNum:
		writeKeySpecPart(w, "keynum", 3)
		writeSigned(w, "keynumidx", ks.KeyNumIndex)
		writeSigned(w, "firstkey", ks.FirstKey)
		writeSigned(w, "keystep", ks.Step)
	case ks.Keyword == "" && ks.Index == 0:
		writeKeySpecPart(w, "unknown", 0)
	default:
		writeKeySpecPart(w, "range", 3)
		writeSigned(w, "lastkey", ks.Last)
		writeSigned(w, "keystep", ks.Step)
		writeSigned(w, "limit", ks.Limit)
	}
}

// writeKeySpecPart writes the head of begin_search or find_keys; the fields of spec follow.
func writeKeySpecPart(w *resp.Writer, kind string, fields int) {
	w.Map(2)
	w.Pair("type", kind)
	w.BulkString("spec")
	w.Map(fields)
}

func writeSigned(w *resp.Writer, name string, n int) {
	w.BulkString(name)
	w.Int(int64(n))
}

// docs is COMMAND DOCS: unknown names are left out.
func docs(t *command.Table, args [][]byte, w *resp.Writer) {
	specs := t.All()
	if len(args) > 2 {
		specs = nil
		for _, name := range args[2:] {
			if spec := t.Find(name); spec != nil {
				specs = append(specs, spec)
			}
		}
	}
	w.Map(len(specs))
	written := map[*command.Spec][2]int{}
	for _, spec := range specs {
		if at, again := written[spec]; again { // a client may repeat a name a million times
			w.Raw(w.Bytes()[at[0]:at[1]])
			continue
		}
		from := w.Len()
		w.BulkString(spec.Name)
		writeDocs(w, spec)
		written[spec] = [2]int{from, w.Len()}
	}
}

func writeDocs(w *resp.Writer, spec *command.Spec) {
	at, fields := w.Len(), 0
	pair := func(name, value string) {
		if value != "" {
			w.Pair(name, value)
			fields++
		}
	}
	pair("summary", spec.Summary)
	pair("since", spec.Since)
	pair("group", spec.Group)
	pair("complexity", spec.Complexity)
	if flags := docFlags(spec); len(flags) > 0 {
		w.BulkString("doc_flags")
		writeStatusSet(w, flags)
		fields++
	}
	pair("deprecated_since", spec.DeprecatedSince)
	pair("replaced_by", spec.ReplacedBy)
	if changes := allChanges()[spec.Name]; changes != nil {
		writeHistory(w, changes)
		fields++
	}
	if arguments := allArguments()[spec.Name]; arguments != nil {
		w.BulkString("arguments")
		writeArguments(w, arguments)
		fields++
	}
	if len(spec.Subs) > 0 {
		w.BulkString("subcommands")
		fields++
		w.Map(len(spec.Subs))
		for _, sub := range spec.Subs {
			w.BulkString(sub.Name)
			writeDocs(w, sub)
		}
	}
	w.InsertMap(at, fields)
}

// docFlags marks commands that clients should not use any more, or never: those that need an
// enable-... directive, and those that servers use among themselves or for their own tests.
func docFlags(spec *command.Spec) []string {
	var out []string
	if spec.DeprecatedSince != "" {
		out = append(out, "deprecated")
	}
	if spec.Flags.Has(command.Protected) || spec.Internal {
		out = append(out, "syscmd")
	}
	return out
}

func getKeys(t *command.Table, args [][]byte, w *resp.Writer) {
	keys, _, text := keysOf(t, args[2:])
	if text != "" {
		w.Error(text)
		return
	}
	w.Array(len(keys))
	for _, at := range keys {
		w.Bulk(args[2+at])
	}
}

func getKeysAndFlags(t *command.Table, args [][]byte, w *resp.Writer) {
	keys, spec, text := keysOf(t, args[2:])
	if text != "" {
		w.Error(text)
		return
	}
	w.Array(len(keys))
	flagsOf := keyFlags(spec, args[2:])
	for _, at := range keys {
		flags := flagsOf(at)
		w.Array(2)
		w.Bulk(args[2+at])
		w.Set(len(flags))
		for _, f := range flags {
			w.SimpleString(f)
		}
	}
}

// keysOf finds the keys of a whole command; text is the error if they can't be told.
func keysOf(
	t *command.Table, args [][]byte,
) (keys []int, spec *command.Spec, text string) {
	spec = t.Named(args)
	switch {
	case spec == nil:
		return nil, nil, errInvalidCommand
	case !spec.HasKeys():
		return nil, nil, errNoKeyArguments
	}
	if fits, _ := t.Resolve(args); fits == nil {
		return nil, nil, errArgumentCount
	}
	keys, err := spec.KeyPositions(args)
	if len(keys) == 0 && !spec.Flags.Has(command.NoMandatoryKeys) || err != nil && len(keys) > 0 {
		return nil, nil, "ERR " + command.ErrKeyArguments.Error()
	}
	return keys, spec, ""
}

// keyFlags returns a function that maps a key's position to the flags of the key specification that
// covers it. It scans the arguments only once, since there may be a million.
func keyFlags(spec *command.Spec, args [][]byte) func(at int) []string {
	begins, flags := make([]int, len(spec.Keys)), make([][]string, len(spec.Keys))
	for i, ks := range spec.Keys {
		begins[i], flags[i] = ks.Index, shownKeyFlags(ks, args)
		if ks.Keyword != "" {
			begins[i] = afterKeyword(ks, args)
		}
	}
	return func(at int) []string {
		for i, ks := range spec.Keys {
			if covers(ks, args, begins[i], at) {
				return flags[i]
			}
		}
		if n := len(flags); n > 0 { // fall back to the last specification, as for SORT … STORE
			return flags[n-1]
		}
		return nil
	}
}

// covers reports whether a key specification that begins at an index covers a position.
func covers(ks command.KeySpec, args [][]byte, begin, at int) bool {
	if begin <= 0 || at < begin {
		return false
	}
	if ks.KeyNum {
		return true
	}
	last := begin + ks.Last
	if ks.Last < 0 {
		last = len(args) + ks.Last
	}
	return at <= last && (at-begin)%max(ks.Step, 1) == 0
}

func afterKeyword(ks command.KeySpec, args [][]byte) int {
	for i := max(ks.StartFrom, 1); i < len(args); i++ {
		if command.EqualFold(args[i], ks.Keyword) {
			return i + 1
		}
	}
	return 0
}

// shownKeyFlags leaves out what COMMAND GETKEYSANDFLAGS never says of a single key.
func shownKeyFlags(ks command.KeySpec, args [][]byte) []string {
	var out []string
	for _, f := range ks.FlagsOf(args) {
		if f != "variable_flags" && f != "incomplete" {
			out = append(out, f)
		}
	}
	return out
}
