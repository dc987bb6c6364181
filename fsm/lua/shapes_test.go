package lua_test

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

// shapesPrelude has objects that allow every operation and log it, and try, which runs a function
// with several kinds of values. Names in errors are left out: Lua guesses them from its code.
const shapesPrelude = `local mt, names, log, out, kept, u = {}, {}, {}, {}
local function show(v)
	if type(v) == 'function' then return 'function' end
	if v == 0 or v ~= v then return v == 0 and '0' or 'nan' end
	if names[v] or type(v) ~= 'table' then return names[v] or tostring(v) end
	return '{' .. (names[v[1]] or type(v[1])) .. type(v[2]) .. type(v[3]) .. type(v.x) .. '}'
end
local function f(...)
	local t = {...} for i = 1, select('#', ...) do t[i] = show(t[i]) end
	log[#log + 1] = table.concat(t, ',') return ...
end
local function new(name) local o = setmetatable({}, mt) names[o] = name return o end
for e in ('index call add sub mod concat lt le'):gmatch('%a+') do
	mt['__' .. e] = function(...) f(e, ...) return new('#' .. #log), 7 end
end
mt.__newindex = function(o, k, v) if k == nil then error('table index is nil', 0) end f(o, k, v) end
mt.__unm = function(o) return new('-' .. names[o]) end
local function keep(fn) kept[#kept + 1] = fn end
local A, B, C, D = new'A', new'B', new'C', new'D'
local function try(fn)
	log = {}
	for _, v in ipairs{{A, B, C, D}, {1, 2, '3', 4}, {false, B, nil, D}, {A, nil, C, false}} do
		kept, u = {}, v[4]
		local ok, e = pcall(function() f(fn(v[1], v[2], v[3], v[1])) end)
		f(u, ok or e:gsub("%a+ '[^']*' %((a %a+ value)%)", '%1'):gsub('^.*: ', '') .. '')
		for _, k in ipairs(kept) do f(k()) end
	end
	out[#out + 1] = table.concat(log, ';')
end
`

// In these lists $ stands for an expression and @ for a block.
const (
	shapeFunctions = `function(p, q, ...) local a, z = ... @ f(p, q, a, z) end|` +
		`function(p, q, a, z) @ f(p, q, a, z) end|` +
		`function(p, q, a, z) return (function(...) @ f(p, q, a, z) end)(q, a) end`
	shapeOperands    = `p|q|a|z|z|u|2|'3'|nil|true|false|...|f()|f(z, p)|_VERSION`
	shapeExpressions = `$|($)|f($)|f($, $)|($)()|($)($)|($):m()|($):m($, $)|($).x|($)[$]|f($).x|` +
		`$ and $|$ or $|($ and $)|($ or $)|$ and $ or $|not $|($ == $)|$ ~= $|($ < $)|$ >= $|` +
		`$ .. $|$ + $|($ - $)|$ % $|- $|#show($)|{$}|{$, $}|{x = $, $}|{$, [$ or 2] = $}|` +
		`{[$] = z}|function() return z end|(function(...) return $ end)($)`
	shapeStatements = `local x = $ f(x)|local z = $ f(z)|local x, y, w = $ f(x, y, w)|` +
		`local x, y = $, $ f(x, y)|local x = $, $ f(x)|p = $|q = $|a = $|z = $|u = $|g = $|` +
		`z = $, $|z.x = $|u.x = $|z[a] = $|z[$] = $|f();($).x = $|f();($)[$] = z|a, z = $|` +
		`z, a = $, $|u, z, p = $, $|z, z.x = $, $|z[a], a, z = $, $|p[$], u.x = z, $|f($)|` +
		`f(z, $, a)|z:m($)|f();($):m(z)|return $|return z, $|return $, z|` +
		`if $ then f(1) else f(2) end|if $ then end|if p then f(1) elseif $ then f(2) end|` +
		`for i = $, 9 do f(i) break end|for i = 1, $ do f(i) break end|for i = 1, 4, $ do f(i) ` +
		`if #log > 9 then break end end|for k in $ do f(k) break end|` +
		`for k, v in pairs{x = $} do f(k, v) end|for k, v, w, x in $, $ do f(k, v, w, x) break ` +
		`end|for k in A, z, $ do f(k) break end|while $ do f(1) if #log > 9 then break end end|` +
		`repeat local z = f(a) if #log > 9 then break end until $`
	shapeBlocks = `do @ end|if p then @ end|if q then @ else @ end|for n = 1, 2 do @ end|` +
		`for _, n in ipairs{3, 5} do @ end|local i = 0 while i < 2 do i = i + 1 @ end|local i = ` +
		`0 repeat i = i + 1 local n = i do @ end until keep(function() return n end) or i > 1|` +
		`local n = 10 keep(function() n = n + 1 return n end) @|` +
		`do @ end local w, x = 20, 30 f(n) @|f(pcall(function() repeat @ until true end))|` +
		`f(xpcall(function() repeat @ until true end, function() return n end))|local c = ` +
		`coroutine.create(function() repeat @ until true end) f(coroutine.resume(c)) ` +
		`keep(function() return coroutine.resume(c, n) end)`
	shapeEnds = `|break|if p then break end|return n|return f(n)|error('e')|n = n + nil|` +
		`n = n + 100|keep(function() n = n + 1 return n end)|keep(function() return n end) break|` +
		`f(coroutine.yield(n))|return coroutine.yield()`
)

// shapes fills the holes of pieces of programs.
type shapes struct{ *rand.Rand }

func (s shapes) pick(list string) string {
	all := strings.Split(list, "|")
	return all[s.IntN(len(all))]
}

// fill puts any of a list into each hole, and does the same with the next list to the new holes.
func (s shapes) fill(text, hole string, lists ...string) string {
	for _, list := range lists {
		parts := strings.Split(text, hole)
		text = parts[0]
		for _, part := range parts[1:] {
			text += s.pick(list) + part
		}
	}
	return text
}

// function puts a statement into any kind of function.
func (s shapes) function(statement string) string {
	fn := s.pick(shapeFunctions)
	if !strings.Contains(fn, "...") {
		statement = strings.ReplaceAll(statement, "...", "z")
	}
	return s.fill(fn, "@", "do "+statement+" end")
}

// TestShapesAgainstRedis puts every kind of expression into every kind of statement and of
// expression, and every kind of block into every other. The rest is chosen by REDOUBT_SEED.
func TestShapesAgainstRedis(t *testing.T) {
	s, all := shapes{rand.New(rand.NewPCG(tier.Seed(1), 0))}, []string{}
	add := func(statement string, lists ...string) {
		all = append(all, s.function(s.fill(statement, "$", append(lists, shapeOperands)...)))
	}
	for outer := range strings.SplitSeq(shapeExpressions, "|") {
		for statement := range strings.SplitSeq(shapeStatements, "|") {
			add(statement, outer)
			add(statement, outer, shapeExpressions)
			add(statement, outer, shapeExpressions, "$|"+s.pick(shapeExpressions))
		}
		for inner := range strings.SplitSeq(shapeExpressions, "|") {
			add(s.pick(shapeStatements), outer, inner)
		}
	}
	for outer := range strings.SplitSeq(shapeBlocks, "|") {
		for inner := range strings.SplitSeq(shapeBlocks, "|") {
			for end := range strings.SplitSeq(shapeEnds, "|") {
				add(s.fill("for n = 1, 2 do @ end", "@", outer, inner, shapeBlocks, end))
			}
		}
	}
	compareShapes(t, dial(t, redis.Redis7.Start(t, "--save", "").Addr), newHost(t), all, 100)
}

// compareShapes runs functions n at a time, and one by one where that shows a difference.
func compareShapes(t *testing.T, c *redisConn, h *host, functions []string, n int) {
	for some := range slices.Chunk(functions, n) {
		script := shapesPrelude + "try(" + strings.Join(some, ") try(") + ") return out"
		want, got := c.do(t, "EVAL", script, "0"), h.eval(script)
		if got == want && want[0] == '*' {
			continue
		}
		if n > 1 {
			compareShapes(t, c, h, some, 1)
		}
		t.Fatalf("%s\nredis %q\n ours %q", some, want, got)
	}
}
