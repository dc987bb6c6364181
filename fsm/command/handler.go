package command

import (
	"fmt"
	"math"

	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Handler is what a command does. Reading the request stands apart from running it: what is wrong
// with a request is found before anything runs, and a write that is wrong never enters the log.
//
// Redis finds some mistakes only after it has looked at the key: SETRANGE of a list with a bad
// offset is a wrong type there. To give the same error, such a mistake is kept in the options and
// answered by run.
type Handler struct {
	check func(a *Args) // nil: only the number of arguments can be wrong
	run   func(c *Ctx)
}

// Plain returns the handler of a command whose arguments need no parsing.
func Plain(run func(c *Ctx)) Handler { return Handler{run: run} }

// Parsed is the handler of a command with options: parse reads them, run does the work.
func Parsed[O any](parse func(a *Args) O, run func(c *Ctx, o O)) Handler {
	return Handler{
		check: func(a *Args) { parse(a) },
		run: func(c *Ctx) {
			c.request = Args{All: c.Args, Databases: c.Databases, AnySlot: c.anySlot()}
			o := parse(&c.request)
			c.alsoLooks(c.request.steps)
			if c.request.level > c.Level {
				c.request.Fail(resp.ErrLevel)
			}
			if c.request.problem != "" {
				c.W.Error(c.request.problem)
			} else {
				run(c, o)
			}
		},
	}
}

// Check returns the error that a request with the right number of arguments is answered with before
// anything runs, "" if there is none. a is reusable scratch space.
func (s *Spec) Check(args [][]byte, a *Args) (problem string) {
	if s.Do.check == nil {
		return ""
	}
	*a = Args{All: args, Databases: a.Databases, AnySlot: a.AnySlot}
	s.Do.check(a)
	problem, *a = a.problem, Args{Databases: a.Databases, AnySlot: a.AnySlot}
	return problem
}

// Run executes the command: it writes exactly one reply to c.W.
func (s *Spec) Run(c *Ctx) { s.Do.run(c) }

// Try is Run that reports whether the arguments were right. If not, nothing but the reply has been
// done.
func (s *Spec) Try(c *Ctx) bool {
	c.request = Args{}
	s.Do.run(c)
	return c.request.problem == ""
}

// Args is a request that is being parsed, the command's name included. The first error becomes the
// reply; later reads return zero values.
type Args struct {
	All       [][]byte
	Databases func() int // number of databases; nil: no limit
	AnySlot   bool       // patterns may name keys in any slot: see Spec.ReadsAnySlot
	problem   string
	level     slotmap.Level // required by the options parsed so far
	steps     int           // how many elements parsing counts as: see work.go
}

// Needs records that the request uses an option of a later level than its command. Older builds
// answer it with an error, and so does this one until the cluster has reached that level.
func (a *Args) Needs(l slotmap.Level) { a.level = max(a.level, l) }

// Fail records an error reply, unless there is one already.
func (a *Args) Fail(problem string) {
	if a.problem == "" {
		a.problem = problem
	}
}

// Failf is Fail with a format.
func (a *Args) Failf(format string, args ...any) { a.Fail(fmt.Sprintf(format, args...)) }

// Failed reports whether something is wrong.
func (a *Args) Failed() bool { return a.problem != "" }

// Problem returns what is wrong, "" if nothing is.
func (a *Args) Problem() string { return a.problem }

// Int reads an integer.
func (a *Args) Int(b []byte) int64 {
	n, ok := ParseInt(b)
	if !ok {
		a.Fail(resp.ErrNotInteger)
	}
	return n
}

// IntIn reads an integer between low and high.
func (a *Args) IntIn(b []byte, low, high int64) int64 {
	n := a.Int(b)
	if !a.Failed() && (n < low || n > high) {
		a.Failf(errIntRangeF, low, high)
	}
	return n
}

// Database reads the number of a database.
func (a *Args) Database(b []byte) uint32 {
	n := a.IntIn(b, math.MinInt32, math.MaxInt32)
	if n < 0 || a.Databases != nil && n >= int64(a.Databases()) {
		a.Fail(resp.ErrDBIndex)
	}
	return uint32(n)
}

// oneDatabase reports whether only one database is configured. Commands then reply as Redis Cluster
// does.
func (a *Args) oneDatabase() bool { return a.Databases != nil && a.Databases() == 1 }

// Keys reads "numkeys key [key ...]" with numkeys at a position.
func (a *Args) Keys(at int) [][]byte {
	n, ok := ParseInt(a.All[at])
	switch {
	case !ok || n < 1:
		a.Fail(resp.ErrNumKeys)
	case n > int64(len(a.All)-at-1):
		a.Fail(resp.ErrNumKeysTooBig)
	default:
		return a.All[at+1 : at+1+int(n)]
	}
	return nil
}
