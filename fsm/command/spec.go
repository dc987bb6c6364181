package command

import (
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Spec declares one command or subcommand: what it is called, which arguments it takes, where its
// keys stand, and what it does. Whatever follows from that is derived, not written down: ACL
// categories, the key triple of COMMAND INFO, whether keys are movable. A Spec is immutable once it
// is in a [Table].
type Spec struct {
	Name      string // lower case; a subcommand's is "container|sub"
	Container string // the container's name for a subcommand, else empty
	Arity     int    // counts the command's own name; negative: at least -Arity
	Flags     Flag
	Keys      []KeySpec
	// FindKeys finds the keys where Keys cannot tell all of them; nil: they can.
	FindKeys func(args [][]byte) ([]int, error)

	// KeyPattern returns the argument that makes the command read keys whose names depend on what
	// it finds, 0 if there is none; nil: there never is.
	KeyPattern func(args [][]byte) (at int)
	Channels   ChannelArgs
	Program    Program
	Pick       Pick
	Cross      Crossing

	// Waits reports whether a command with the flag Blocking may wait with these arguments; nil:
	// with any.
	Waits func(args [][]byte) bool
	// Bounded reports whether a read without the flag Fast takes a short time with these arguments,
	// whatever its keys hold; nil: never.
	Bounded func(args [][]byte) bool

	Do    Handler       // empty: the frontend runs it
	Level slotmap.Level // cluster level from which the command may be in an entry; 0: any
	Subs  []*Spec       // subcommands of a container

	Also            []string // ACL categories that follow neither from the flags nor from the group
	Group           string
	Since           string
	Summary         string
	Complexity      string
	DeprecatedSince string // empty: not deprecated
	ReplacedBy      string
	Internal        bool // servers use it among themselves, or for their own tests
	Tips            []string

	// NewTable derives these.
	triple     keyTriple
	quick      bool
	categories []string
}

// Runs reports whether the state machine runs the command; otherwise the frontend does.
func (s *Spec) Runs() bool { return s.Do.run != nil }

// Quick reports whether the command takes a short time, whatever its arguments and keys.
func (s *Spec) Quick() bool { return s.quick }

// JoinsWrites reports whether a read is short enough to run between the writes of an entry.
func (s *Spec) JoinsWrites(args [][]byte) bool {
	return s.Flags.Has(Fast) || s.Bounded != nil && s.Bounded(args)
}

// MayWait reports whether a command with these arguments may let its client wait.
func (s *Spec) MayWait(args [][]byte) bool {
	return s.Flags.Has(Blocking) && (s.Waits == nil || s.Waits(args))
}

// arityFits reports whether a request of n arguments, the name included, fits.
func (s *Spec) arityFits(n int) bool {
	if s.Arity >= 0 {
		return n == s.Arity
	}
	return n >= -s.Arity
}

// Flag is a set of command properties. Those that COMMAND INFO shows have a name
// there (see [Flag.Names]); the rest are ours.
type Flag uint32

// Command properties, in the order in which COMMAND INFO lists them.
const (
	Write           Flag = 1 << iota // may change the key space: it goes through the log
	ReadOnly                         // reads keys and changes nothing
	DenyOOM                          // refused above maxmemory
	Module                           // comes from a module
	Admin                            // administration of the server
	PubSub                           // publish and subscribe
	NoScript                         // not callable from a script
	Blocking                         // may leave the client waiting
	Loading                          // allowed while data is being loaded
	Stale                            // allowed on a replica with stale data
	SkipMonitor                      // not shown to MONITOR
	SkipSlowlog                      // not recorded in the slow log
	Asking                           // follows ASK redirections
	Fast                             // constant or logarithmic time
	NoAuth                           // allowed before authentication
	MayReplicate                     // no write, but Redis may replicate it (PUBLISH, EVAL, PFCOUNT)
	NoMandatoryKeys                  // its key arguments are optional
	Protected                        // needs an enable-... directive
	NoAsyncLoading                   // refused while loading asynchronously
	NoMulti                          // refused inside MULTI
	movableKeys                      // the key triple does not tell all keys: derived
	AllowBusy                        // allowed while a script is running too long

	// AllSlots marks a command without key arguments that touches the whole key
	// space (KEYS, SCAN, DBSIZE, RANDOMKEY, FLUSHALL).
	AllSlots
	// AllDatabases marks a command that touches the keys of all databases (FLUSHALL).
	AllDatabases
	// Script marks a command that runs other commands, which a program chooses.
	Script
	// Exec marks the command that runs what MULTI has queued.
	Exec
	// MasterOnly marks a command that no replica serves, though it writes nothing.
	MasterOnly
	// Builds marks a write that may make a value of very many elements: see build and prepared.
	Builds
	// Debug marks the command that Op.Debug lets a script call.
	Debug
	// Memory marks the container to which the frontend adds the subcommands about its process.
	Memory
)

// Pick says how a command over all slots picks some of the keys, so that one group can answer it.
type Pick uint8

// The values of Pick. The zero value is that of all other commands.
const (
	ByCursor Pick = iota + 1 // its first argument is a cursor: see ScanSlot
	AtRandom
)

// Program marks the commands with which the state machine runs Lua, and says what their first
// argument is. The frontend builds its own commands on these. Each kind has two commands, of which
// one has the flag ReadOnly: EVAL and EVAL_RO, FCALL and FCALL_RO.
type Program uint8

// First arguments that say what to run.
const (
	NoProgram    Program = iota
	ScriptBody           // the text of a script
	FunctionName         // the name of a function of a library
)

// ChannelArgs says which arguments of a command name channels that it uses. ACL rules may limit a
// user to some. Commands that unsubscribe use none.
type ChannelArgs uint8

// Arguments that name channels.
const (
	NoChannel   ChannelArgs = iota
	OneChannel              // the first one
	AllChannels             // all
	AllPatterns             // all, each a pattern of channels
)

// Has reports whether all of g is set.
func (f Flag) Has(g Flag) bool { return f&g == g }

// StoresNothing reports whether a command that can store its result, such as SORT, is called
// without that option. Then it is a read of one key.
func (s *Spec) StoresNothing(args [][]byte) bool {
	if !s.Flags.Has(Builds) || len(s.Keys) < 2 || len(args) == 0 {
		return false
	}
	keys, err := s.KeyPositions(args)
	return err == nil && len(keys) < 2
}

// PatternSlot returns the slot in which a command reads keys that its patterns name, as SORT's BY
// and GET do; false if it has no such pattern.
func (s *Spec) PatternSlot(args [][]byte) (slot uint16, ok bool) {
	if s.KeyPattern == nil || s.KeyPattern(args) == 0 {
		return 0, false
	}
	return slotmap.KeySlot(args[1]), true
}

// Names lists the flags as COMMAND INFO names them, in its order. It does not show MayReplicate.
func (f Flag) Names() []string {
	names := [...]string{
		"write", "readonly", "denyoom", "module", "admin", "pubsub", "noscript", "blocking",
		"loading", "stale", "skip_monitor", "skip_slowlog", "asking", "fast", "no_auth",
		"", "no_mandatory_keys", "protected", "no_async_loading", "no_multi",
		"movablekeys", "allow_busy",
	}
	var out []string
	for i, n := range names {
		if f&(1<<i) != 0 && n != "" {
			out = append(out, n)
		}
	}
	return out
}

// InCategory reports whether the command belongs to an ACL category, in whatever case.
func (s *Spec) InCategory(name string) bool {
	return slices.ContainsFunc(s.categories, func(c string) bool {
		return strings.EqualFold(c, name)
	})
}

// Categories returns the ACL categories of a command in a table, without '@', in Redis' order.
func (s *Spec) Categories() []string { return slices.Clone(s.categories) }

// derive fills in what follows from the declaration.
func (s *Spec) derive() {
	s.quick = s.Flags.Has(Fast) || s.Complexity == "O(1)"
	s.categories = s.deriveCategories()
	var movable bool
	if s.triple, movable = tripleOf(s.Keys); movable || s.FindKeys != nil {
		s.Flags |= movableKeys
	}
}

// deriveCategories is the only code that decides anything by a command's group. All other code asks
// flags and fields; TestNoTestOnNameOrGroup keeps it so.
func (s *Spec) deriveCategories() []string {
	group := s.Group
	if len(s.Subs) > 0 { // each subcommand has the group's; the container has none
		group = ""
	}
	sorts := slices.Contains(s.Also, "list") // SORT belongs to the types that it sorts
	var out []string
	for _, c := range [...]struct {
		name string
		has  bool
	}{
		{"keyspace", s.Flags&(ReadOnly|Write) != 0 &&
			(group == "generic" && !sorts || s.Flags.Has(AllSlots))},
		{"read", s.Flags.Has(ReadOnly) && s.Group != "scripting"},
		{"write", s.Flags.Has(Write)},
		{"set", group == "set"},
		{"sortedset", group == "sorted-set"},
		{"list", group == "list"},
		{"hash", group == "hash"},
		{"string", group == "string"},
		{"bitmap", group == "bitmap"},
		{"hyperloglog", group == "hyperloglog"},
		{"geo", group == "geo"},
		{"stream", group == "stream"},
		{"pubsub", s.Flags.Has(PubSub)},
		{"admin", s.Flags.Has(Admin)},
		{"fast", s.Flags.Has(Fast)},
		{"slow", !s.Flags.Has(Fast)},
		{"blocking", s.Flags.Has(Blocking)},
		{"dangerous", s.Flags.Has(Admin)},
		{"connection", group == "connection"},
		{"transaction", group == "transactions"},
		{"scripting", group == "scripting"},
	} {
		if c.has || slices.Contains(s.Also, c.name) {
			out = append(out, c.name)
		}
	}
	return out
}
