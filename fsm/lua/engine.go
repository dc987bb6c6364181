// Package lua runs Redis' scripts and functions: EVAL, FCALL and their _RO, on gopher-lua, in a
// sandbox that sees what scripts of Redis 7.4 see.
//
// A script runs once, on the leader (fsm/evaluate.go), for as long as it likes. Three things guard
// the process against it:
//
//   - It can be stopped at any moment ([watch]): gopher-lua asks before each instruction, and the
//     loops of our library functions ask too.
//   - It ends when it takes too much memory ([watch]). No single instruction or call can allocate
//     without bound: package syntax turns such operations into calls of guards.go.
//   - It cannot change what the next script sees: the globals are locked, and what a script may
//     change (KEYS, ARGV, the tables it makes) is made for each run, or set back after it
//     ([instance]). In case a script gets past that all the same, a user with limited rights shares
//     no state ([Engine.borrow]).
//
// Of gopher-lua's own libraries only the coroutines are used. The others print and read numbers in
// another way than C, cannot be stopped, or have other errors.
//
// Not its job: finding the script of EVALSHA (the frontend does), checking what a script may call
// (the machine's Ctx.Call does).
package lua

import (
	"bytes"
	"crypto/sha1"
	"encoding/hex"
	"runtime"
	"runtime/metrics"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	glua "github.com/yuin/gopher-lua"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/lua/syntax"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Engine runs scripts. It is safe for concurrent use: each runs in a state of its own.
type Engine struct {
	memory    int                      // bytes that a run may take
	libraries func() []slotmap.Library // those that the cluster has now
	log       func(level int, text string)
	scripts   *cache[chunk]
	known     *cache[library]
	catalog   atomic.Pointer[catalog] // of the last FCALL
	format1   bool                    // see NewFormat1Engine
	steps     int                     // that a run may take; 0: any number

	mu   sync.Mutex // guards free
	free []*state
}

// maxFreeStates is how many states an Engine keeps between runs.
const maxFreeStates = 32

const maxMemory = 512 << 20

// Levels of what scripts log: redis.LOG_DEBUG and so on.
const (
	LogDebug = iota
	LogVerbose
	LogNotice
	LogWarning
)

// NewEngine returns an Engine. libraries returns those that the cluster has; nil: there are none.
// log, if not nil, receives what scripts log, on any goroutine.
func NewEngine(
	libraries func() []slotmap.Library, log func(level int, text string),
) *Engine {
	if libraries == nil {
		libraries = func() []slotmap.Library { return nil }
	}
	if log == nil {
		log = func(int, string) {}
	}
	return &Engine{memory: maxMemory, libraries: libraries, log: log, scripts: newCache[chunk](),
		known: newCache[library]()}
}

// NewFormat1Engine returns an Engine for the scripts in a log of format 1, which every member ran.
// They draw the random numbers that they drew then, and are aborted after so many steps.
func NewFormat1Engine(steps int) *Engine {
	e := NewEngine(nil, nil)
	e.format1, e.steps = true, steps
	return e
}

// newRandom returns the generator with which a run begins.
func (e *Engine) newRandom(seed uint64) random {
	if e.format1 {
		return newRandom(seed)
	}
	return random{state: seed >> 16} // all 48 bits: scripts make ids of it
}

// chunk is a compiled script, or what a script has given to loadstring. It is immutable, and shared
// by states.
type chunk struct {
	name  string // as the compiler takes it
	shown string // as messages show it, "user_script"
	key   string // as gopher-lua knows it, which puts it in front of its messages
	sha   string // of a script
	flags flags
	proto *glua.FunctionProto
	sites []syntax.Site
}

// Compile checks a script as EVAL would. The text of the error is the reply.
func (e *Engine) Compile(script []byte) error {
	_, err := e.compile(script)
	return err
}

// ReadOnly reports whether a script has the flag no-writes.
func (e *Engine) ReadOnly(script []byte) bool { return flagsOf(script).noWrites }

// flagsOf returns a script's flags, none if they are wrong. It compiles nothing: the frontend asks
// in its event loop.
func flagsOf(script []byte) flags {
	if !bytes.HasPrefix(script, []byte(shebang)) {
		return flags{}
	}
	f, _, err := readFlags(string(script[:bytes.IndexByte(script, '\n')+1]))
	if err != nil {
		return flags{}
	}
	return f
}

// replyError is an error whose text a client is meant to see.
type replyError string

func (e replyError) Error() string { return string(e) }

// compile returns the compiled script, from the cache if it is there.
func (e *Engine) compile(script []byte) (*chunk, error) {
	if c := cached(e.scripts, script); c != nil {
		return c, nil
	}
	body := string(script)
	f, source, err := readFlags(body)
	if err != nil {
		return nil, err
	}
	c, err := newChunk(source, "@user_script", syntax.PlainFields)
	if err != nil {
		return nil, replyError("ERR Error compiling script (new function): " + err.Error())
	}
	c.sha, c.flags = digest(body), f
	e.scripts.add(body, c, len(body), c.size())
	return c, nil
}

// newChunk compiles a source. The error reads as Lua's.
func newChunk(source, name string, fields syntax.Fields) (c *chunk, err error) {
	parsed, err := syntax.Parse(source, name, fields)
	if err != nil {
		return nil, err
	}
	shown := syntax.ChunkName(name)
	c = &chunk{name: name, shown: shown, key: parsed.Key, sites: parsed.Sites}
	defer func() { // nearly all errors are about a function that needs too many registers
		if recover() != nil || err != nil || overflows(c.proto) {
			c, err = nil, &syntax.Error{Chunk: shown, Line: 1, Text: syntax.TooComplex}
		}
	}()
	if c.proto, err = glua.Compile(parsed.Main, c.key); err == nil {
		clip(c.proto)
		addRegister(c.proto)
		linkGuards(c.proto, c.key)
		if c.proto.IsVarArg &^= glua.VarArgNeedsArg; !parsed.Varargs { // a chunk has no table arg
			c.proto.IsVarArg = 0
		}
	}
	return c, err
}

// clip gives back the room that gopher-lua's compiler leaves in each function, 17 KB in a short
// one.
func clip(p *glua.FunctionProto) {
	p.Code, p.Constants = exact(p.Code), exact(p.Constants)
	p.FunctionPrototypes = exact(p.FunctionPrototypes)
	p.DbgSourcePositions, p.DbgLocals = exact(p.DbgSourcePositions), exact(p.DbgLocals)
	p.DbgCalls, p.DbgUpvalues = exact(p.DbgCalls), exact(p.DbgUpvalues)
	for _, inner := range p.FunctionPrototypes {
		clip(inner)
	}
}

// addRegister gives each function a spare register: gopher-lua's tail calls drop the last one.
func addRegister(p *glua.FunctionProto) {
	p.NumUsedRegisters++
	for _, inner := range p.FunctionPrototypes {
		addRegister(inner)
	}
}

func exact[T any](s []T) []T {
	c := make([]T, len(s))
	copy(c, s)
	return c
}

// overflows reports whether a function has outgrown the fields of gopher-lua's instructions. Its
// compiler checks neither the reach of jumps nor the registers into which closures are put.
func overflows(p *glua.FunctionProto) bool {
	const reach, registers = 1 << 17, 200
	highClosure := func(instruction uint32) bool {
		return opcode(instruction) == glua.OP_CLOSURE && uint8(instruction>>18) >= registers
	}
	return len(p.Code) >= reach || slices.ContainsFunc(p.Code, highClosure) ||
		slices.ContainsFunc(p.FunctionPrototypes, overflows)
}

func opcode(instruction uint32) int { return int(instruction >> 26) }

// digest returns the name under which a script is known.
func digest(text string) string {
	sum := sha1.Sum([]byte(text))
	return hex.EncodeToString(sum[:])
}

// flags is what the first line of a script says, "#!lua flags=a,b", or what a function was
// registered with.
type flags struct{ declared, noWrites, noCluster, allowOOM, crossSlots bool }

// shebang begins the optional first line that declares flags.
const shebang = "#!"

// maxShebangBytes bounds that line in a script. It is split into words again at each call.
const maxShebangBytes = 1024

// set sets a flag by its name, and reports whether the name is known.
func (f *flags) set(name string) bool {
	f.noWrites = f.noWrites || name == "no-writes"
	f.noCluster = f.noCluster || name == "no-cluster"
	f.allowOOM = f.allowOOM || name == "allow-oom"
	f.crossSlots = f.crossSlots || name == "allow-cross-slot-keys"
	return slices.Contains(flagNames(), name)
}

// flagNames are the flags in the order in which FUNCTION LIST shows them.
func flagNames() []string {
	return []string{"no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"}
}

// readFlags parses the shebang line and returns the script without it. The newline stays, so that
// lines keep their numbers.
func readFlags(script string) (f flags, source string, err error) {
	if !strings.HasPrefix(script, shebang) {
		return f, script, nil
	}
	line, _, found := strings.Cut(script, "\n")
	if !found || len(line) > maxShebangBytes {
		return f, "", replyError("ERR Invalid script shebang")
	}
	words := strings.Fields(line)
	if words[0] != "#!lua" {
		return f, "", replyError("ERR Unexpected engine in script shebang: " + words[0])
	}
	f.declared = true
	for _, w := range words[1:] {
		list, ok := strings.CutPrefix(w, "flags=")
		if !ok {
			return f, "", replyError("ERR Unknown lua shebang option: " + w)
		}
		for name := range strings.SplitSeq(list, ",") {
			if name != "" && !f.set(name) {
				return f, "", replyError("ERR Unexpected flag in script shebang: " + name)
			}
		}
	}
	return f, script[len(line):], nil
}

// Specs returns the commands that run scripts in the machine. EVALSHA is none of them: the frontend
// turns it into EVAL.
func Specs(e *Engine) []*command.Spec {
	eval := &command.Spec{
		Name: "eval", Arity: -3, Since: "2.6.0", Group: "scripting", Program: command.ScriptBody,
		Flags: command.NoScript | command.Stale | command.SkipMonitor | command.MayReplicate |
			command.NoMandatoryKeys | command.Script,
		Keys:       keySpecs("RW access update", "RW and UPDATE"),
		Summary:    "Runs a script",
		Complexity: "That of the script",
		Do:         command.Parsed(parseCall, func(c *command.Ctx, o call) { e.eval(c, o, false) }),
	}
	readOnly := *eval
	readOnly.Name, readOnly.Since = "eval_ro", "7.0.0"
	readOnly.Flags ^= command.MayReplicate | command.ReadOnly
	readOnly.Keys = keySpecs("RO access", "RO and ACCESS")
	readOnly.Summary = "Runs a script that does not write"
	readOnly.Do = command.Parsed(parseCall, func(c *command.Ctx, o call) { e.eval(c, o, true) })
	return append([]*command.Spec{eval, &readOnly}, functionSpecs(e, *eval, readOnly)...)
}

func keySpecs(flags, assumed string) []command.KeySpec {
	return []command.KeySpec{{
		Notes: "We cannot tell how the keys will be used so we assume the worst, " + assumed,
		Flags: flags, Index: 2, KeyNum: true, FirstKey: 1, Step: 1,
	}}
}

// call is how a script was called: script numkeys key [key ...] arg [arg ...].
type call struct{ keys, args [][]byte }

func parseCall(a *command.Args) (o call) {
	rest := a.All[3:]
	n := a.Int(a.All[2])
	switch {
	case a.Failed():
	case n > int64(len(rest)):
		a.Fail(resp.ErrNumKeysTooBig)
	case n < 0:
		a.Fail(resp.ErrNumKeysNegative)
	default:
		o.keys, o.args = rest[:n], rest[n:]
	}
	return o
}

// eval serves EVAL and EVAL_RO: it runs the script and writes one reply.
func (e *Engine) eval(c *command.Ctx, o call, readOnly bool) {
	script, err := e.compile(c.Args[1])
	if err != nil {
		c.W.Error(err.Error())
		return
	}
	e.execute(c, program{chunk: script, flags: script.flags, call: o}, readOnly)
}

// program is what runs: a script, or a function of a library.
type program struct {
	chunk    *chunk
	flags    flags
	library  string
	function string // empty: it is a script
	call     call
}

// name returns the program's name for error messages.
func (p *program) name() string {
	if p.function != "" {
		return p.function
	}
	return p.chunk.sha
}

// execute runs a program, unless its flags forbid that, and writes one reply.
func (e *Engine) execute(c *command.Ctx, p program, readOnly bool) {
	switch {
	case p.flags.noCluster:
		c.W.Error("ERR Can not run script on cluster, 'no-cluster' flag is set.")
		return
	case readOnly && p.flags.declared && !p.flags.noWrites:
		c.W.Error("ERR Can not execute a script with write flag using *_ro command.")
		return
	case c.Full && p.flags.declared && !p.flags.noWrites && !p.flags.allowOOM:
		c.W.Error("OOM allow-oom flag is not set on the script, can not run it when used memory " +
			"> 'maxmemory'")
		c.Aborted = true
		return
	}
	applying := c.Applying
	c.AllowFull = p.flags.allowOOM
	c.OtherSlots = !p.flags.declared && !e.format1 || p.flags.crossSlots
	if readOnly || p.flags.noWrites {
		c.Applying = false // Ctx.Call refuses writes in a view
	}
	s := e.borrow(c.User)
	intact := s.runProgram(c, p)
	c.Applying, c.Aborted, c.AllowFull, c.OtherSlots = applying, s.watch.why != "", false, false
	e.release(s, intact)
}

// release ends the use of a borrowed state. It is used again if it is intact, and cannot be keeping
// much memory alive.
func (e *Engine) release(s *state, intact bool) {
	large := s.watch.large()
	if intact && !large && !s.allocs.exceeds(e.memory/4) {
		e.giveBack(s)
	}
	if large {
		runtime.GC() // see watch
	}
}

// loader is the user of the states that check new libraries. Names of real users have no spaces.
const loader = "FUNCTION LOAD"

// borrow returns a state for the caller's exclusive use, in which no other user has run anything.
func (e *Engine) borrow(user string) *state {
	e.mu.Lock()
	defer e.mu.Unlock()
	for i, s := range slices.Backward(e.free) {
		if s.user == user {
			e.free = slices.Delete(e.free, i, i+1)
			return s
		}
	}
	return newState(e, user)
}

// giveBack returns a state to the pool after a run that has left it intact.
func (e *Engine) giveBack(s *state) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.free = append(e.free, s); len(e.free) > maxFreeStates {
		e.free = slices.Delete(e.free, 0, 1)
	}
}

// allocMeter tells when a state must be dropped. gopher-lua does not clear the frames of calls that
// have ended, so they keep a script's values and code alive until a later script calls as deep.
// That is at most what the process has allocated since the state was made.
type allocMeter struct {
	startBytes uint64
	checkedAt  time.Time
}

// allocCheckInterval limits how often a state asks the runtime, which takes a global lock.
const allocCheckInterval = time.Millisecond

func newAllocMeter() allocMeter { return allocMeter{allocatedBytes(), time.Now()} }

// exceeds reports whether more than so many bytes were allocated. Between checks it reports false.
func (a *allocMeter) exceeds(limit int) bool {
	if time.Since(a.checkedAt) < allocCheckInterval {
		return false
	}
	a.checkedAt = time.Now()
	return allocatedBytes()-a.startBytes > uint64(limit)
}

func allocatedBytes() uint64 {
	read := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(read)
	return read[0].Value.Uint64()
}
