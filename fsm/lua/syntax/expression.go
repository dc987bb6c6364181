package syntax

import (
	"math"
	"strconv"

	"github.com/yuin/gopher-lua/ast"
)

// binary returns how strongly a binary operator binds on either side, 0 for what is none; one that
// binds less on its right is right associative.
func binary(op string) (left, right int) {
	switch op {
	case "or":
		return 1, 1
	case "and":
		return 2, 2
	case "<", ">", "<=", ">=", "~=", "==":
		return 3, 3
	case "..":
		return 5, 4
	case "+", "-":
		return 6, 6
	case "*", "/", "%":
		return 7, 7
	case "^":
		return 10, 9
	}
	return 0, 0
}

const unaryPriority = 8

func (p *parser) expression() ast.Expr { return p.operation(0) }

// expressions reads a list of at least one.
func (p *parser) expressions() []ast.Expr {
	list := []ast.Expr{p.expression()}
	for p.accept(",") {
		list = append(list, p.expression())
	}
	return list
}

// operation reads an expression whose operators bind more strongly than limit. A chain of operators
// of one priority needs no recursion here, yet makes a deep tree.
func (p *parser) operation(limit int) ast.Expr {
	p.enter()
	e := p.unary()
	for links := 0; ; links++ {
		op := p.tok.kind
		left, right := binary(op)
		if left <= limit {
			p.leave()
			return e
		}
		if links > maxChain {
			p.failPlain(TooComplex)
		}
		p.advance()
		sum := p.sum
		e = p.combine(op, e, p.operation(right), sum)
	}
}

func (p *parser) unary() ast.Expr {
	op := p.tok.kind
	if op != "not" && op != "-" && op != "#" {
		return p.simple()
	}
	p.advance()
	operand := p.operation(unaryPriority)
	site := p.site(p.last, p.describe(operand))
	switch op {
	case "not":
		return at(&ast.UnaryNotOpExpr{Expr: operand}, site)
	case "#":
		return at(&ast.UnaryLenOpExpr{Expr: operand}, site)
	}
	if n, ok := operand.(*ast.NumberExpr); ok {
		if value(n) != 0 {
			return p.number(-value(n), site)
		}
		operand = p.opaque(n)
	}
	p.folded(0)
	return at(&ast.UnaryMinusOpExpr{Expr: operand}, site)
}

// combine makes an operation, whose line is where its right operand ends. sum is what p.sum was for
// the left one.
func (p *parser) combine(op string, left, right ast.Expr, sum int) ast.Expr {
	site := p.site(p.last, p.describe(left), p.describe(right))
	switch op {
	case "and", "or":
		p.countBlock()
		p.countBlock() // for operands that become comparisons
		left, right = boolean(left, site), boolean(right, site)
		if isConstant(left) { // a loop's condition would begin with a jump: see withoutLeadingJump
			left = p.index(&ast.TableExpr{Fields: []*ast.Field{{Value: left}}}, p.number(1, site))
		}
		return at(&ast.LogicalOpExpr{Operator: op, Lhs: left, Rhs: right}, site)
	case "..":
		return p.concat(left, right)
	case "%":
		return p.guard(GuardModulo, site, single(left), single(right))
	case "+", "-", "*", "/", "^":
		l, constant := left.(*ast.NumberExpr)
		if r, ok := right.(*ast.NumberExpr); ok && constant {
			if n := fold(op, value(l), value(r)); n != 0 && !math.IsNaN(n) {
				return p.number(n, site)
			}
			left = p.opaque(l)
		}
		if isConstant(left) || isConstant(right) {
			sum += numberCost
		}
		p.folded(sum)
		return at(&ast.ArithmeticOpExpr{Operator: op, Lhs: left, Rhs: right}, site)
	}
	p.countBlock()
	return at(&ast.RelationalOpExpr{Operator: op, Lhs: left, Rhs: right}, site)
}

// fold calculates with two constants; 0: that is left to the running program. gopher-lua would fold
// everything, and then take -0 and 0, being equal, for one constant.
func fold(op string, a, b float64) float64 {
	switch op {
	case "+":
		return a + b
	case "-":
		return a - b
	case "*":
		return a * b
	}
	return 0
}

// numberCost is how many operations a number in a sum counts as: each search reads its text.
const numberCost = 6

// folded charges the cost of an operation whose operands contain p.sum and sum operations. At each
// operation gopher-lua's compiler searches the whole subtree for constants.
func (p *parser) folded(sum int) {
	const steps = 8 // each takes longer than a look at a variable
	p.sum += sum + 1
	p.spend(p.sum * steps)
}

// number makes a constant that gopher-lua reads as exactly f. It is hexadecimal: the compiler reads
// it again at each operation of a sum, and a decimal such as 5e-324 takes a hundred times as long.
func (p *parser) number(f float64, site int) ast.Expr {
	n := at(&ast.NumberExpr{Value: strconv.FormatFloat(f, 'x', -1, 64)}, site)
	p.constant("\x00" + n.Value)
	return n
}

func value(n *ast.NumberExpr) float64 {
	f, _ := ParseNumber(n.Value)
	return f
}

func isConstant(e ast.Expr) bool {
	_, ok := e.(ast.ConstExpr)
	return ok
}

// opaque hides a constant from gopher-lua's folding.
func (p *parser) opaque(n *ast.NumberExpr) ast.Expr { return p.guard(GuardNumber, n.Line(), n) }

// boolean makes sure that a negation has a value of its own where it is part of and, or: gopher-lua
// jumps by the operand instead, and takes that for the result. With a true x, "not x and y"
// would yield x.
func boolean(e ast.Expr, site int) ast.Expr {
	if _, not := e.(*ast.UnaryNotOpExpr); !not {
		return e
	}
	return at(&ast.RelationalOpExpr{Operator: "==", Lhs: e, Rhs: at(&ast.TrueExpr{}, site)}, site)
}

// concat makes one call of a whole chain a .. b .. c, which is right associative.
func (p *parser) concat(left, right ast.Expr) ast.Expr {
	operands := []ast.Expr{left, single(right)}
	if call, ok := right.(*ast.FuncCallExpr); ok && len(call.Args) < maxConcat {
		if fn, ok := call.Func.(*ast.StringExpr); ok && fn.Value == p.key+GuardConcat {
			operands = append([]ast.Expr{left}, call.Args...)
			p.sites[call.Line()].Names = nil // that call is gone, but its site stays in the chunk
		}
	}
	names := make([]string, len(operands))
	for i, e := range operands {
		names[i] = p.describe(e)
	}
	operands[0] = single(left)
	return p.guard(GuardConcat, p.site(p.last, names...), operands...)
}

// single makes sure that an expression gives one value where it stands last in a list.
func single(e ast.Expr) ast.Expr {
	switch e := e.(type) {
	case *ast.FuncCallExpr:
		e.AdjustRet = true
	case *ast.Comma3Expr:
		e.AdjustRet = true
	}
	return e
}

// expands reports whether an expression gives any number of values where it stands last in a list.
func expands(e ast.Expr) bool {
	switch e := e.(type) {
	case *ast.FuncCallExpr:
		return !e.AdjustRet
	case *ast.Comma3Expr:
		return !e.AdjustRet
	}
	return false
}

// describe names an operand as Lua's errors do; empty if it has no name.
func (p *parser) describe(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.IdentExpr:
		return p.resolve(e.Value)
	case *ast.AttrGetExpr:
		if key, ok := e.Key.(*ast.StringExpr); ok {
			return "field '" + key.Value + "'"
		}
		return "field '?'"
	}
	return ""
}

// simple reads a constant, a constructor, a function, or what begins with a name.
func (p *parser) simple() (e ast.Expr) {
	p.sum = 0
	site, t := p.site(p.tok.line), p.tok
	switch t.kind {
	case kindNumber:
		e = p.number(t.num, site)
	case kindString:
		e = p.text(t.str, site)
	case "nil":
		e = &ast.NilExpr{}
	case "true":
		e = &ast.TrueExpr{}
	case "false":
		e = &ast.FalseExpr{}
	case "...":
		if !p.fn.vararg {
			p.failNear("cannot use '...' outside a vararg function")
		}
		p.fn.dots = true
		e = &ast.Comma3Expr{}
	case "{":
		return p.constructor()
	case "function":
		p.advance()
		return p.function(t.line, false)
	default:
		return p.suffixed()
	}
	p.advance()
	return at(e, site)
}

// text makes a constant string.
func (p *parser) text(s string, site int) ast.Expr {
	p.constant(s)
	return at(&ast.StringExpr{Value: s}, site)
}

// prefix reads a name or an expression in parentheses.
func (p *parser) prefix() ast.Expr {
	site, line := p.site(p.tok.line), p.tok.line
	switch {
	case p.tok.kind == kindName:
		name := p.name()
		if p.isGlobal(name) {
			p.constant(name)
		} else if !p.isLocal(name) {
			p.capture(name)
		}
		return ident(name, site)
	case p.accept("("):
		e := p.expression()
		p.expectMatch(")", "(", line)
		return single(e)
	}
	p.failNear("unexpected symbol")
	return nil
}

// suffixed reads a name or parenthesis and what is done to it: indexes, calls. p.bare tells
// afterwards whether it ends in a parenthesis of its own, which can be neither assigned to nor
// called as a statement.
func (p *parser) suffixed() ast.Expr {
	bare := p.tok.kind == "("
	e := p.prefix()
	for links := 0; ; links++ {
		if links > maxChain {
			p.failPlain(TooComplex)
		}
		switch p.tok.kind {
		case ".":
			p.advance()
			e = p.index(e, p.fieldName())
		case "[":
			p.advance()
			key := p.expression()
			p.expect("]")
			e = p.index(e, key)
		case ":":
			p.advance()
			e = p.method(e, p.name())
		case "(", "{", kindString:
			site := p.site(p.tok.line, p.describe(e))
			e = at(&ast.FuncCallExpr{Func: e, Args: p.arguments()}, site)
		default:
			p.bare = bare
			return e
		}
		bare, p.sum = false, 0
	}
}

func (p *parser) fieldName() ast.Expr {
	site := p.site(p.tok.line)
	return p.text(p.name(), site)
}

func (p *parser) index(object, key ast.Expr) ast.Expr {
	return at(&ast.AttrGetExpr{Object: object, Key: key}, p.site(p.last, p.describe(object)))
}

func (p *parser) method(object ast.Expr, name string) ast.Expr {
	p.constant(name)
	site := p.site(p.tok.line, "method '"+name+"'", p.describe(object))
	p.sites[site].Method = true
	return at(&ast.FuncCallExpr{Receiver: object, Method: name, Args: p.arguments()}, site)
}

// arguments reads the arguments of a call: a list in parentheses, a string or a constructor.
func (p *parser) arguments() []ast.Expr {
	line, last := p.tok.line, p.last
	switch p.tok.kind {
	case "{", kindString:
		return []ast.Expr{p.simple()}
	case "(":
		if line != last {
			p.failNear("ambiguous syntax (function call x new statement)")
		}
		p.advance()
		if p.accept(")") {
			return nil
		}
		args := p.expressions()
		p.expectMatch(")", "(", line)
		return args
	}
	p.failNear("function arguments expected")
	return nil
}

// function reads parameters and body; the word "function" is already read.
func (p *parser) function(line int, method bool) *ast.FunctionExpr {
	outer := p.fn
	p.fn = &function{parent: outer, line: line}
	p.countFunction()
	params := &ast.ParList{Names: []string{}}
	if method {
		params.Names = append(params.Names, "self")
	}
	p.parameters(params)
	p.declare(params.Names...)
	if params.HasVargs {
		p.declare("arg")
	}
	body := p.body()
	p.expectMatch("end", "function", line)
	p.fn = outer
	return at(&ast.FunctionExpr{ParList: params, Stmts: body}, p.site(line))
}

func (p *parser) countFunction() {
	if p.functions++; p.functions > maxFunctions {
		p.failPlain(TooComplex)
	}
}

func (p *parser) parameters(params *ast.ParList) {
	p.expect("(")
	for first := true; !first || p.tok.kind != ")"; first = false {
		switch {
		case p.tok.kind == kindName:
			params.Names = append(params.Names, p.name())
		case p.accept("..."):
			params.HasVargs, p.fn.vararg = true, true
		default:
			p.failNear("<name> or '...' expected")
		}
		if params.HasVargs || !p.accept(",") {
			break
		}
	}
	p.expect(")")
}

// constructor reads {...}.
func (p *parser) constructor() ast.Expr {
	line, items := p.tok.line, 0
	var guarded []*ast.FuncCallExpr
	p.expect("{")
	t := at(&ast.TableExpr{}, p.site(line))
	for p.tok.kind != "}" {
		f := p.field()
		if f.Key == nil {
			items++
		} else if !harmless(f.Key) {
			key := p.guard(GuardKey, p.site(p.last), single(f.Key))
			f.Key, guarded = key, append(guarded, key)
		}
		t.Fields = append(t.Fields, f)
		if !p.accept(",") && !p.accept(";") {
			break
		}
	}
	p.expectMatch("}", "{", line)
	p.limit(p.fn, items, maxArrayItems, "items in a constructor")
	p.sum = 0
	if guarded == nil {
		return p.avoidFullFlush(t)
	}
	end := p.number(max(float64(items), highestHarmless(t)), t.Line())
	for _, key := range guarded {
		key.Args = append(key.Args, end)
	}
	return p.guard(GuardTable, t.Line(), p.avoidFullFlush(t), end)
}

// highestHarmless returns the highest array index that a constructor has as a key without a guard.
func highestHarmless(t *ast.TableExpr) (highest float64) {
	for _, f := range t.Fields {
		if k, ok := f.Key.(*ast.NumberExpr); ok && value(k) <= maxArrayItems {
			highest = max(highest, value(k))
		}
	}
	return highest
}

// itemsPerFlush is how many items of a constructor gopher-lua stores at a time. It calls such a
// batch a flush; a full one has exactly this many items.
const itemsPerFlush = 50

// avoidFullFlush rewrites a constructor in which a full flush is followed by a field with a key, or
// by an item that expands: gopher-lua would overwrite the flush. The flush's last item and those
// after it get their indexes as keys, and GuardItems stores the one that expands.
func (p *parser) avoidFullFlush(t *ast.TableExpr) ast.Expr {
	last, items, numbered := len(t.Fields)-1, 0, false
	expandsAt := func(i int) bool { return i == last && expands(t.Fields[i].Value) }
	for i, f := range t.Fields {
		if f.Key != nil {
			continue
		}
		if items++; items%itemsPerFlush == 0 && i < last {
			numbered = numbered || t.Fields[i+1].Key != nil || expandsAt(i+1)
		}
		if !numbered {
			continue
		}
		index := p.number(float64(items), t.Line())
		if expandsAt(i) {
			t.Fields = t.Fields[:last]
			return p.guard(GuardItems, t.Line(), t, index, f.Value)
		}
		f.Key, f.Value = index, single(f.Value)
	}
	return t
}

// harmless reports whether a key is a name, or a number that is not a high array index: gopher-lua
// would fill the array up to that.
func harmless(key ast.Expr) bool {
	const arrayEnds = 1 << 26 // from here on gopher-lua keeps a number out of the array
	switch k := key.(type) {
	case *ast.StringExpr:
		return true
	case *ast.NumberExpr:
		return value(k) <= maxArrayItems || value(k) >= arrayEnds
	}
	return false
}

// field reads one field of a constructor. Only a positional item may expand to several values;
// gopher-lua would expand a named field too.
func (p *parser) field() *ast.Field {
	var key ast.Expr
	switch {
	case p.tok.kind == kindName && p.following().kind == "=":
		key = p.fieldName()
	case p.accept("["):
		key = p.expression()
		p.expect("]")
	default:
		return &ast.Field{Value: p.expression()}
	}
	p.expect("=")
	return &ast.Field{Key: key, Value: single(p.expression())}
}
