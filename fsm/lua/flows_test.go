package lua_test

import (
	"fmt"
	"slices"
	"strings"
)

// flow makes a random program for the sake of the compiler. Most of program's end early, with an
// error of types, and show few of their variables. No operation of a flow can fail, and it records
// the variables in scope all the time, so that a wrong register or jump shows in the reply.
type flow struct{ *program }

const flowPrologue = `local out, fs, t, turns = {}, {}, {x = 1, y = false}, 0
local function show(v)
  if type(v) ~= "table" then return tostring(v) end
  local parts = {}
  for k, x in pairs(v) do parts[#parts + 1] = tostring(k) .. "=" .. show(x) end
  table.sort(parts) return "{" .. table.concat(parts, ",") .. "}"
end
local function rec(...)
  if #out < 400 then out[#out + 1] = select("#", ...) .. show({...}) end return ...
end
local function more() turns = turns + 1 return turns % 3 > 0 and turns < 200 end
local function step(s, c) rec(s, c) if more() then return turns, s end end
local function num(v) return tonumber(v) or 5 end
local object = setmetatable({m = function(self, ...) return rec(...) end}, {
  __index = function(_, k) return k end, __add = function(_, v) return v end,
  __call = function(_, ...) return ... end})
`

func newFlow(seed uint64) string {
	f := flow{newProgram(seed)}
	return flowPrologue + "rec((" + f.function() + ")(1, false, nil, 'p'))\n" +
		"for i = 1, math.min(#fs, 30) do rec(fs[i]()) end rec(t) return out"
}

func (f flow) function() string {
	params, vararg := repeat(1+f.IntN(3), f.fresh), f.IntN(2) == 0
	body := f.inside(params, vararg, false, func() string {
		return f.block(6-f.depth) + f.oneOf("", " return "+f.values(1), " error('e', 0)")
	})
	if f.depth == 0 {
		body = strings.TrimSuffix(body, " error('e', 0)") // nobody would catch it
	}
	if vararg {
		params = append(params, "...")
	}
	return "function(" + strings.Join(params, ", ") + ") " + body + " end"
}

// block makes up to n statements, in a scope that has the names.
func (f flow) block(n int, names ...string) string {
	f.scopes, f.depth = append(f.scopes, names), f.depth+1
	defer func() { f.scopes, f.depth = f.scopes[:len(f.scopes)-1], f.depth-1 }()
	return f.many(f.IntN(n+1), "\n", func() string {
		text := f.statement()
		visible := slices.Concat(f.scopes...)
		return text + f.oneOf("", " rec("+strings.Join(visible[max(0, len(visible)-8):], ", ")+")")
	})
}

func (f flow) statement() string {
	switch n := f.IntN(100); {
	case n < 15:
		values, names := f.values(1), repeat(1+f.IntN(2), f.fresh)
		f.declare(names...)
		return "local " + strings.Join(names, ", ") + f.oneOf("", " = "+values, " = "+values)
	case n < 22:
		return f.many(1+f.IntN(3), ", ", f.target) + " = " + f.values(1)
	case n < 32:
		v := f.variable()
		return fmt.Sprintf("fs[#fs + 1] = function() rec(%s) %[1]s = num(%[1]s) + 1 end", v)
	case n < 35:
		return "if #fs > 0 then fs[#fs]() end"
	case n < 41:
		return "rec(" + f.constructor() + ")"
	case n < 48 && f.loops > 0:
		return f.oneOf("do", "if "+f.value(1)+" then") + " break end"
	case n < 80 && f.depth < 4:
		return f.structure()
	}
	return f.target() + " = " + f.value(0)
}

func (f flow) target() string {
	return f.oneOf(f.variable(), f.variable(), f.variable(), "t.x", "t.y", "t[num(3)]")
}

func (f flow) structure() string {
	switch f.IntN(8) {
	case 0, 1:
		return "if " + f.value(0) + " then " + f.block(3) +
			f.oneOf("", " elseif "+f.value(1)+" then "+f.block(1), " else "+f.block(2)) + " end"
	case 2:
		return "rec(pcall(" + f.function() + ", " + f.values(1) + "))"
	case 3:
		return "do " + f.block(3) + " end"
	}
	return f.loop()
}

func (f flow) loop() string {
	f.loops++
	defer func() { f.loops-- }()
	names := repeat(1+f.IntN(4), f.fresh)
	switch f.IntN(4) {
	case 0:
		return "for " + names[0] + " = 1, 2 do " + f.block(3, names[0]) + " end"
	case 1:
		return "while " + f.oneOf("true", f.value(0)) + " do " + f.block(3) +
			" if not more() then break end end"
	case 2:
		return "repeat " + f.block(3) + " until " + f.value(1) + " or not more()"
	}
	// Three values at most: with a fourth, Redis' Lua mixes up the variables of the loop's body.
	state := f.many(1+f.IntN(2), ", ", func() string { return f.value(1) })
	over := f.oneOf("step", "t.z or step", "step, "+state, "ipairs({7, 8})", "(object(step))")
	return "for " + strings.Join(names, ", ") + " in " + over + " do " + f.block(3, names...) + " end"
}

// constructor sometimes has about 50 items, which is how many the compiler stores at a time.
func (f flow) constructor() string {
	items := []int{0, 0, 0, 48, 49, 50, 99, 100}[f.IntN(8)]
	keys := []string{"", "", "", "k = ", "[rec('k')] = ", "[200] = ", "[num(200)] = ", "[true] = "}
	if items == 0 {
		keys = append(keys, "[1] = ", "[2] = ", "[num(1)] = ", "[num(2)] = ")
	}
	return "{" + strings.Repeat("0, ", items) +
		f.many(f.IntN(5), ", ", func() string { return f.oneOf(keys...) + f.value(2) }) + "}"
}

func (f flow) values(depth int) string {
	return f.many(1+f.IntN(3), ", ", func() string { return f.value(depth) })
}

func (f flow) value(depth int) string {
	deeper := func() string { return f.value(depth + 1) }
	switch n := f.IntN(100); {
	case n < 30 || depth > 2:
		return f.oneOf(f.target(), f.target(), f.oneOf("nil", "false", "true", "2", "'s'"))
	case n < 55:
		return deeper() + f.oneOf(" and ", " or ") + deeper()
	case n < 63:
		return "(" + deeper() + ")"
	case n < 70:
		return deeper() + f.oneOf(" == ", " ~= ") + deeper()
	case n < 76:
		return "not " + deeper()
	case n < 82:
		return "(num(" + deeper() + ")" + f.oneOf(" + ", " < ", " >= ", " - ") + "num(" + deeper() + "))"
	case n < 87:
		return fmt.Sprintf(f.oneOf("object[%s]", "(object + (%s))", "({%s})[1]"), deeper())
	case n < 92 && f.vararg[len(f.vararg)-1]:
		return f.oneOf("...", "(...)")
	}
	return f.oneOf("rec(", "object(", "object:m(") + f.oneOf("", f.values(depth+1)) + ")"
}
