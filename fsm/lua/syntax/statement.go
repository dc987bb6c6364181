package syntax

import (
	"fmt"

	"github.com/yuin/gopher-lua/ast"
)

// block reads statements up to a word that ends the block, in a scope of its own.
func (p *parser) block() []ast.Stmt {
	visible := p.openScope()
	list := p.statements()
	p.closeScope(visible)
	return list
}

func (p *parser) openScope() (visible int) {
	p.enter()
	p.countBlock()
	// The compiler makes up to three scopes of a block, and passes all open ones after each.
	p.spend(3 * p.branches)
	return len(p.fn.locals)
}

func (p *parser) closeScope(visible int) {
	p.fn.locals = p.fn.locals[:visible]
	p.leave()
}

func (p *parser) statements() (list []ast.Stmt) {
	for !p.blockEnds() {
		last := p.tok.kind == "return" || p.tok.kind == "break"
		list = append(list, p.statement())
		p.accept(";")
		if last {
			break
		}
	}
	return list
}

func (p *parser) blockEnds() bool {
	switch p.tok.kind {
	case "else", "elseif", "end", "until", kindEOF:
		return true
	}
	return false
}

func (p *parser) statement() ast.Stmt {
	line := p.tok.line
	switch {
	case p.accept("if"):
		return p.ifStatement(line)
	case p.accept("while"):
		s := at(&ast.WhileStmt{}, p.site(line))
		s.Condition = p.expression()
		s.Stmts = withoutLeadingJump(p.loopBody("while", line))
		return s
	case p.accept("do"):
		body := p.block()
		p.expectMatch("end", "do", line)
		return at(&ast.DoBlockStmt{Stmts: body}, p.site(line))
	case p.accept("for"):
		return p.forStatement(line)
	case p.accept("repeat"):
		return p.repeatStatement(line)
	case p.accept("function"):
		return p.functionStatement(line)
	case p.accept("local"):
		return p.localStatement(line)
	case p.accept("return"):
		s := at(&ast.ReturnStmt{}, p.site(line))
		if !p.blockEnds() && p.tok.kind != ";" {
			s.Exprs = p.expressions()
		}
		return s
	case p.accept("break"):
		if p.fn.loops == 0 {
			p.failNear("no loop to break")
		}
		p.breaks++
		return at(&ast.BreakStmt{}, p.site(line))
	}
	return p.expressionStatement(line)
}

// ifStatement reads all branches; each "elseif" nests in the one before.
func (p *parser) ifStatement(line int) ast.Stmt {
	first := at(&ast.IfStmt{}, p.site(line))
	for s, branches := first, 0; ; branches++ {
		if branches > maxBranches {
			p.failPlain(TooComplex)
		}
		s.Condition = p.expression()
		p.expect("then")
		s.Then = p.block()
		if next := p.tok.line; p.accept("elseif") {
			nested := at(&ast.IfStmt{}, p.site(next))
			s.Else = []ast.Stmt{nested}
			s = nested
			p.branches++
			continue
		}
		if p.accept("else") {
			s.Else = p.block()
		}
		p.expectMatch("end", "if", line)
		p.branches -= branches
		return first
	}
}

// loopBody reads "do ... end".
func (p *parser) loopBody(opener string, line int) []ast.Stmt {
	p.expect("do")
	body := p.inLoop(p.block)
	p.expectMatch("end", opener, line)
	return body
}

// inLoop reads the statements of a loop. At a break gopher-lua closes the variables that functions
// have captured only if one of them belongs to the loop's outermost block. So a loop with a break
// and a function begins with "local @ if false then return function() return @ end end".
func (p *parser) inLoop(read func() []ast.Stmt) []ast.Stmt {
	breaks, functions := p.breaks, p.functions
	p.fn.loops++
	body := read()
	p.fn.loops--
	if p.breaks == breaks || p.functions == functions {
		return body
	}
	p.countFunction()
	p.countBlock()
	returns := func(e ast.Expr) []ast.Stmt { return []ast.Stmt{&ast.ReturnStmt{Exprs: []ast.Expr{e}}} }
	captures := &ast.FunctionExpr{ParList: &ast.ParList{}, Stmts: returns(ident("@", 0))}
	return append([]ast.Stmt{
		&ast.LocalAssignStmt{Names: []string{"@"}},
		&ast.IfStmt{Condition: &ast.FalseExpr{}, Then: returns(captures)},
	}, body...)
}

// withoutLeadingJump puts "do local @ end" before the body of a loop. Where a jump leads back to
// another jump, as that of a break or of "if false", gopher-lua sends it to an arbitrary place.
func withoutLeadingJump(body []ast.Stmt) []ast.Stmt {
	unused := &ast.LocalAssignStmt{Names: []string{"@"}}
	return append([]ast.Stmt{&ast.DoBlockStmt{Stmts: []ast.Stmt{unused}}}, body...)
}

// repeatStatement reads a loop whose condition sees the variables of its body.
func (p *parser) repeatStatement(line int) ast.Stmt {
	visible := p.openScope()
	s := at(&ast.RepeatStmt{}, p.site(line))
	s.Stmts = withoutLeadingJump(p.inLoop(p.statements))
	p.expectMatch("until", "repeat", line)
	s.Condition = p.expression()
	p.closeScope(visible)
	return s
}

func (p *parser) forStatement(line int) ast.Stmt {
	names := []string{p.name()}
	if p.tok.kind == "=" {
		return p.numericFor(names, line)
	}
	if p.tok.kind != "," && p.tok.kind != "in" {
		p.failNear("'=' or 'in' expected")
	}
	for p.accept(",") {
		names = append(names, p.name())
	}
	p.expect("in")
	values := p.expressions()
	site := p.site(line, "")
	loop := at(&ast.GenericForStmt{Names: names, Exprs: values}, site)
	loop.Stmts = withoutLeadingJump(p.forBody(names, line))
	// gopher-lua would adjust the values to the number of names, and overwrite the result of a call
	// with which the first one begins.
	hidden := []string{"@f", "@s", "@c"}
	outer := at(&ast.LocalAssignStmt{Names: hidden, Exprs: values}, site)
	loop.Exprs = []ast.Expr{ident("@f", site), ident("@s", site), ident("@c", site)}
	return at(&ast.DoBlockStmt{Stmts: []ast.Stmt{outer, loop}}, site)
}

func (p *parser) numericFor(names []string, line int) ast.Stmt {
	s := at(&ast.NumberForStmt{Name: names[0]}, p.site(line))
	p.expect("=")
	s.Init = p.loopNumber("initial value")
	p.expect(",")
	s.Limit = p.loopNumber("limit")
	if p.accept(",") {
		s.Step = p.loopNumber("step")
	} else {
		s.Step = p.number(1, s.Line()) // as the compiler would, but counted
	}
	s.Stmts = p.forBody(names, line)
	return s
}

// loopNumber reads one of a loop's numbers. gopher-lua takes no strings there, and has other error
// texts.
func (p *parser) loopNumber(what string) ast.Expr {
	site := p.site(p.tok.line)
	e := p.expression()
	if _, ok := e.(*ast.NumberExpr); ok {
		return e
	}
	return p.guard(GuardNumber, site, single(e), p.text(what, site))
}

// forBody reads "do ... end" with the loop's variables visible. The three that a loop keeps for
// itself count as locals.
func (p *parser) forBody(names []string, line int) []ast.Stmt {
	visible := len(p.fn.locals)
	p.declare("@hidden", "@hidden", "@hidden")
	p.declare(names...)
	body := p.loopBody("for", line)
	p.fn.locals = p.fn.locals[:visible]
	return body
}

func (p *parser) localStatement(line int) ast.Stmt {
	s := at(&ast.LocalAssignStmt{}, p.site(line))
	if p.accept("function") {
		s.Names = []string{p.name()}
		p.declare(s.Names...)
		s.Exprs = []ast.Expr{p.function(line, false)}
		return s
	}
	s.Names = append(s.Names, p.name())
	for p.accept(",") {
		s.Names = append(s.Names, p.name())
	}
	if p.accept("=") {
		s.Exprs = p.expressions()
	}
	if len(s.Names) == 1 && len(s.Exprs) == 1 {
		if _, ok := s.Exprs[0].(*ast.FunctionExpr); ok {
			// gopher-lua would let the function see the variable, as in "local function"; a second
			// value, dropped again, keeps it from that.
			s.Exprs = append(s.Exprs, at(&ast.NilExpr{}, s.Line()))
		}
	}
	p.declare(s.Names...)
	return s
}

// functionStatement reads "function a.b:c() ... end", an assignment.
func (p *parser) functionStatement(line int) ast.Stmt {
	if p.tok.kind != kindName {
		p.expected(kindName)
	}
	target, method := p.prefix(), false
	for links := 0; !method && (p.tok.kind == "." || p.tok.kind == ":"); links++ {
		if links > maxChain {
			p.failPlain(TooComplex)
		}
		method = p.tok.kind == ":"
		p.advance()
		target = p.index(target, p.fieldName())
	}
	return p.assignment([]ast.Expr{target}, []ast.Expr{p.function(line, method)}, line)
}

// expressionStatement reads a call or an assignment.
func (p *parser) expressionStatement(line int) ast.Stmt {
	e := p.suffixed()
	if call, ok := e.(*ast.FuncCallExpr); ok && !p.bare {
		p.sites[call.Line()].Statement = true
		return at(&ast.FuncCallStmt{Expr: e}, call.Line())
	}
	p.mustBeTarget(e)
	targets := []ast.Expr{e}
	for p.accept(",") {
		e = p.suffixed()
		p.mustBeTarget(e)
		if targets = append(targets, e); len(targets) > maxTargets {
			p.failPlain(TooComplex)
		}
	}
	p.expect("=")
	p.targets += len(targets)
	values := p.expressions()
	p.targets -= len(targets)
	return p.assignment(targets, values, line)
}

// mustBeTarget fails unless e can be assigned to.
func (p *parser) mustBeTarget(e ast.Expr) {
	_, name := e.(*ast.IdentExpr)
	_, field := e.(*ast.AttrGetExpr)
	if p.bare || !name && !field {
		p.failNear("syntax error")
	}
}

// assignment makes the statement targets = values. Those of several values at once never reach the
// compiler, which gets a, b = b, a wrong.
func (p *parser) assignment(targets, values []ast.Expr, line int) ast.Stmt {
	if len(targets) == 1 && len(values) == 1 && !p.unsafeToLocal(targets[0], values[0]) {
		return p.store(targets[0], single(values[0]))
	}
	return p.manyStores(targets, values, line)
}

// unsafeToLocal reports whether a value must not be assigned directly to a local variable. For a
// call, gopher-lua may put the function into the target's register before it reads the arguments.
// For "...", it clobbers the registers after the target's. For and, or it may write the target too
// early, or not at all.
func (p *parser) unsafeToLocal(target, value ast.Expr) bool {
	name, ok := target.(*ast.IdentExpr)
	if !ok || !p.isLocal(name.Value) {
		return false
	}
	switch value.(type) {
	case *ast.FuncCallExpr, *ast.Comma3Expr, *ast.LogicalOpExpr:
		return true
	}
	return false
}

// store makes target = value; the value is already cut to one. A store by a computed key, which may
// need any memory, and one to a global become calls of the sandbox.
func (p *parser) store(target, value ast.Expr) ast.Stmt {
	site := target.Line()
	switch t := target.(type) {
	case *ast.IdentExpr:
		if p.isGlobal(t.Value) {
			return at(&ast.FuncCallStmt{Expr: p.guard(GuardGlobal, site, value)}, site)
		}
	case *ast.AttrGetExpr:
		_, named := t.Key.(*ast.StringExpr)
		guarded := p.fields == GuardAllFields || p.fields == GuardInnerFields && p.fn.parent != nil
		// gopher-lua would take a constant for a register.
		if !named || guarded || isConstant(t.Object) {
			call := p.guard(GuardStore, site, single(t.Object), single(t.Key), value)
			return at(&ast.FuncCallStmt{Expr: call}, site)
		}
	}
	return at(&ast.AssignStmt{Lhs: []ast.Expr{target}, Rhs: []ast.Expr{value}}, site)
}

// manyStores evaluates the targets' parts, then the values, and stores from the last to the first,
// as Lua does.
func (p *parser) manyStores(targets, values []ast.Expr, line int) ast.Stmt {
	site := p.site(line)
	var names, results []string
	var parts []ast.Expr
	temporary := func(e ast.Expr) ast.Expr {
		name := fmt.Sprint("@", len(names))
		names, parts = append(names, name), append(parts, single(e))
		return ident(name, site)
	}
	fixed := make([]ast.Expr, len(targets))
	for i, t := range targets {
		results = append(results, fmt.Sprint("@v", i))
		fixed[i] = t
		if get, ok := t.(*ast.AttrGetExpr); ok {
			object, key := temporary(get.Object), get.Key
			if _, name := key.(*ast.StringExpr); !name {
				key = temporary(key)
			}
			fixed[i] = at(&ast.AttrGetExpr{Object: object, Key: key}, get.Line())
		}
	}
	do := at(&ast.DoBlockStmt{}, site)
	if len(names) > 0 {
		do.Stmts = append(do.Stmts, at(&ast.LocalAssignStmt{Names: names, Exprs: parts}, site))
	}
	do.Stmts = append(do.Stmts, at(&ast.LocalAssignStmt{Names: results, Exprs: values}, site))
	for i := len(targets) - 1; i >= 0; i-- {
		do.Stmts = append(do.Stmts, p.store(fixed[i], ident(results[i], site)))
	}
	return do
}
