// Package syntax reads Lua 5.1 as Redis' scripts are written, and prepares it for gopher-lua's
// compiler.
//
// gopher-lua's own parser is not used: its errors do not read like Lua's, it accepts a larger
// language (goto, and octal numbers by accident), and it sets no limit to nesting. This one gives
// Lua's error texts, knows the names of the operands for the errors of the running program (see
// [Site]), and puts calls of the sandbox where one instruction could take any memory (see
// [GuardConcat] and its neighbours).
//
// What gopher-lua's compiler is known to get wrong never reaches it:
//
//   - assignments: a, b = b, a between locals; a call, "...", and, or into a local;
//     local f = function() f() end, where f is the outer one; a field of a constant;
//   - expressions: -0 as a constant; not x in and, or;
//   - constructors: a last field that is named and a call; what follows a multiple of 50 items;
//     more than 25,550 items;
//   - loops: for ... in with anything but one call; a jump as the first instruction; a break out of
//     a block whose variables are captured.
//
// The random programs of fsm/lua's tests watch for more.
//
// Nothing can stop the compiler. So the nesting of what it gets is bounded, and so is the work that
// it will have ([parser.spend]): a short source could keep it busy for minutes.
package syntax

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"github.com/yuin/gopher-lua/ast"
)

// Limits of Lua 5.1.
const (
	maxLocals   = 200 // of a function
	maxUpvalues = 60
	maxLevels   = 200 // of nested expressions, blocks and functions
)

// Limits of our own: gopher-lua's compiler takes quadratic time in the constants and in sums, and
// miscompiles very large constructors.
const (
	maxConstants  = 16384  // of a function
	maxBlocks     = 32_000 // of a function
	maxArrayItems = 25_000
	maxTargets    = 50 // of an assignment
	maxConcat     = 50 // operands of one concatenation
	maxChain      = 500
	maxBranches   = 1000
	maxFunctions  = 10_000  // each takes 17 KB while it is compiled
	MaxSource     = 1 << 20 // bytes
	maxWork       = 200_000_000
)

// TooComplex is the text of the error where a compiler gives up.
const TooComplex = "function or expression too complex"

// Chunk is a parsed program.
type Chunk struct {
	// Key is a digest of the source and its name, so no string in the source begins with it.
	Key string
	// Main is what gopher-lua compiles. It calls each guard as a constant string, Key and the
	// guard's name, which the sandbox replaces in the compiled code.
	Main    []ast.Stmt
	Varargs bool // Main uses "..."
	Sites   []Site
}

// A Site is a place in the source where an instruction may fail. gopher-lua knows one number for
// each instruction, meant as its line; ours is an index into Chunk.Sites, so that an error can name
// what it was about.
type Site struct {
	Line int
	// Names tell the operands as Lua names them in errors, "local 'x'" or "field 'y'"; empty for an
	// operand without a name. A call has one: its function.
	Names []string
	// Method is set at a call of the form a:b().
	Method bool
	// Statement is set at a call whose results are dropped.
	Statement bool
}

// The guards: functions that the sandbox gives the program.
const (
	GuardConcat = "@concat" // (a, b, ...) instead of a .. b
	GuardStore  = "@store"  // (t, k, v) instead of t[k] = v, unless k is a name
	GuardKey    = "@key"    // (k, n) in {[k] = v}, whose other indexes end at n; returns a key
	GuardTable  = "@table"  // (t, n) around a constructor with such a key; returns t
	GuardItems  = "@items"  // (t, i, ...) stores values from index i on; returns t
	GuardNumber = "@number" // (v, what) around the numbers of a for; returns a number
	GuardModulo = "@modulo" // (a, b) instead of a % b
	GuardGlobal = "@global" // (v) instead of an assignment to a global; it fails
)

// Error is returned when the source is not Lua. It reads as Lua's own message.
type Error struct {
	Chunk string // name as shown, see ChunkName
	Line  int
	Text  string
}

func (e *Error) Error() string { return fmt.Sprintf("%s:%d: %s", e.Chunk, e.Line, e.Text) }

// ChunkName returns the name of a chunk as messages show it: what follows "@" or "=", else the
// beginning of the source itself.
func ChunkName(name string) string {
	const longest = 59
	switch {
	case strings.HasPrefix(name, "="):
		return name[1:min(len(name), longest+1)]
	case strings.HasPrefix(name, "@") && len(name) > longest+1:
		return "..." + name[len(name)-(longest-len("...")):]
	case strings.HasPrefix(name, "@"):
		return name[1:]
	}
	const room = longest - len(`[string "..."]`)
	line := name
	if end := strings.IndexAny(name, "\r\n"); end >= 0 {
		line = name[:end]
	}
	if line = line[:min(len(line), room)]; line != name {
		line += "..."
	}
	return `[string "` + line + `"]`
}

// parser turns tokens into statements for gopher-lua.
type parser struct {
	lexer
	fields    Fields
	key       string // see Chunk.Key
	tok       token
	ahead     *token // the one after tok, if it was needed
	last      int    // line of the token before tok
	level     int
	fn        *function
	bare      bool // see suffixed
	sites     []Site
	sum       int // operations that gopher-lua folds together in the expression that was read last
	work      int // see spend
	functions int // so far
	breaks    int // likewise
	branches  int // the elseifs of all open ifs: each is a scope for the compiler
	targets   int // of all open assignments: manyStores makes up to two variables of each
}

// function is what the parser knows of a function it is in.
type function struct {
	parent    *function
	line      int
	vararg    bool
	dots      bool // "..." is used
	locals    []string
	upvalues  []string
	constants map[string]struct{}
	guards    []string // that it calls
	loops     int      // open loops
	blocks    int      // so far, with the operators that jump: see countBlock
}

// Fields says where t.name = v becomes a call of GuardStore, as other stores do everywhere. That is
// slower, but the sandbox sees the change.
type Fields int

// The choices of Fields.
const (
	PlainFields      Fields = iota
	GuardInnerFields        // in the chunk's functions
	GuardAllFields
)

// Parse reads a chunk; name is as luaL_loadbuffer takes it ("@file", "=text" or the source). It
// returns an *Error if the source is not Lua.
func Parse(source, name string, fields Fields) (chunk *Chunk, err error) {
	p := &parser{lexer: lexer{name: ChunkName(name), src: source, line: 1},
		fields: fields, key: keyOf(source, name), fn: &function{vararg: true}}
	p.site(0) // gopher-lua's default
	defer func() {
		if r := recover(); r != nil {
			bad, ok := r.(*Error)
			if !ok {
				panic(r)
			}
			chunk, err = nil, bad
		}
	}()
	p.limit(p.fn, len(source), MaxSource, "bytes")
	p.advance()
	body := p.body()
	if p.tok.kind != kindEOF {
		p.expected(kindEOF)
	}
	body = append(body, &ast.ReturnStmt{}) // the compiler's own would be at an arbitrary site
	return &Chunk{Key: p.key, Main: body, Varargs: p.fn.dots, Sites: p.sites}, nil
}

// KeyMark begins a key. No script can write a message that begins so by accident.
const KeyMark = "\x1b"

func keyOf(source, name string) string {
	sum := sha256.Sum256([]byte(name + source))
	return KeyMark + hex.EncodeToString(sum[:20])
}

// site makes a place in the source and returns its number.
func (p *parser) site(line int, names ...string) int {
	p.sites = append(p.sites, Site{Line: line, Names: names})
	return len(p.sites) - 1
}

// at puts a node at a place in the source.
func at[N ast.PositionHolder](node N, site int) N {
	node.SetLine(site)
	node.SetLastLine(site)
	return node
}

// guard makes a call of one of the sandbox's functions.
func (p *parser) guard(name string, site int, args ...ast.Expr) *ast.FuncCallExpr {
	if !slices.Contains(p.fn.guards, name) {
		p.fn.guards = append(p.fn.guards, name)
	}
	p.spend(min(len(p.fn.constants), manyConstants)) // the compiler will search them for it
	fn := at(&ast.StringExpr{Value: p.key + name}, site)
	return at(&ast.FuncCallExpr{Func: fn, Args: args, AdjustRet: true}, site)
}

// manyConstants is how many the compiler may pass at each call of a guard.
const manyConstants = 100

// body reads the block of a function. One with many constants names its guards before all others.
func (p *parser) body() []ast.Stmt {
	body := p.block()
	if len(p.fn.constants) <= manyConstants {
		return body
	}
	var first []ast.Stmt
	for _, name := range p.fn.guards {
		first = append(first, &ast.DoBlockStmt{Stmts: []ast.Stmt{&ast.LocalAssignStmt{
			Names: []string{"@"}, Exprs: []ast.Expr{&ast.StringExpr{Value: p.key + name}},
		}}})
	}
	return append(first, body...)
}

func ident(name string, site int) ast.Expr { return at(&ast.IdentExpr{Value: name}, site) }

func (p *parser) advance() {
	p.last = p.tok.line
	if p.ahead != nil {
		p.tok, p.ahead = *p.ahead, nil
		return
	}
	p.tok = p.next()
}

// following returns the token after the present one.
func (p *parser) following() *token {
	if p.ahead == nil {
		t := p.next()
		p.ahead = &t
	}
	return p.ahead
}

// accept passes over a token of this kind if it is next.
func (p *parser) accept(kind string) bool {
	if p.tok.kind != kind {
		return false
	}
	p.advance()
	return true
}

func (p *parser) expect(kind string) {
	if !p.accept(kind) {
		p.expected(kind)
	}
}

// expectMatch expects the token that closes what was opened on a line.
func (p *parser) expectMatch(what, opener string, line int) {
	switch {
	case p.accept(what):
	case line == p.tok.line:
		p.expected(what)
	default:
		p.failNear(fmt.Sprintf("'%s' expected (to close '%s' at line %d)", what, opener, line))
	}
}

func (p *parser) expected(kind string) { p.failNear("'" + kind + "' expected") }

// name expects a name.
func (p *parser) name() string {
	if p.tok.kind != kindName {
		p.expected(kindName)
	}
	s := p.tok.str
	p.advance()
	return s
}

// failNear ends the parse with an error near the present token.
func (p *parser) failNear(message string) {
	panic(&Error{p.lexer.name, p.tok.line, message + " near '" + p.tok.shown() + "'"})
}

// failPlain ends the parse with an error that shows no token.
func (p *parser) failPlain(message string) { panic(&Error{p.lexer.name, p.line, message}) }

// enter counts a level of nesting; leave takes it back.
func (p *parser) enter() {
	if p.level++; p.level > maxLevels {
		p.failPlain("chunk has too many syntax levels")
	}
}

func (p *parser) leave() { p.level-- }

// countBlock counts a block, or an operator that jumps. Each takes up to four labels, even if no
// instruction is left of it, and the compiler lets their numbers wrap around at 2^17.
func (p *parser) countBlock() {
	p.fn.blocks++
	p.limit(p.fn, p.fn.blocks, maxBlocks, "blocks and conditions")
}

// spend counts the steps of searches, ours and those that gopher-lua's compiler will make: through
// the variables for a name, through the constants for one of them, through a sum for constants to
// add up.
func (p *parser) spend(steps int) {
	if p.work += steps; p.work > maxWork {
		p.failPlain(TooComplex)
	}
}

// resolve tells how a name is reached from the function that is being read.
func (p *parser) resolve(name string) string {
	p.spend(p.branches + 2*p.targets)
	kind := "local"
	for f := p.fn; f != nil; f = f.parent {
		p.spend(1 + len(f.locals))
		if slices.Contains(f.locals, name) {
			return kind + " '" + name + "'"
		}
		kind = "upvalue"
	}
	return "global '" + name + "'"
}

func (p *parser) isLocal(name string) bool  { return p.resolve(name)[0] == 'l' }
func (p *parser) isGlobal(name string) bool { return p.resolve(name)[0] == 'g' }

// capture notes an upvalue in every function between here and its owner.
func (p *parser) capture(name string) {
	for f := p.fn; f != nil && !slices.Contains(f.locals, name); f = f.parent {
		if !slices.Contains(f.upvalues, name) {
			f.upvalues = append(f.upvalues, name)
			p.limit(f, len(f.upvalues), maxUpvalues, "upvalues")
		}
	}
}

// declare makes names visible.
func (p *parser) declare(names ...string) {
	p.fn.locals = append(p.fn.locals, names...)
	p.limit(p.fn, len(p.fn.locals), maxLocals, "local variables")
}

// constant notes a constant of the function, however often it is used.
func (p *parser) constant(text string) {
	if p.fn.constants == nil {
		p.fn.constants = map[string]struct{}{}
	}
	p.fn.constants[text] = struct{}{}
	p.spend(len(p.fn.constants))
	p.limit(p.fn, len(p.fn.constants), maxConstants, "constants")
}

func (p *parser) limit(f *function, n, limit int, what string) {
	if n <= limit {
		return
	}
	where := "main function"
	if f.parent != nil {
		where = fmt.Sprint("function at line ", f.line)
	}
	p.failPlain(fmt.Sprintf("%s has more than %d %s", where, limit, what))
}
