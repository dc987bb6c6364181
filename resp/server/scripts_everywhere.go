package server

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp/server/acl"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/resp/server/scripts"
	"github.com/redoubtdb/redoubt/slotmap"
)

// SCRIPT and FUNCTION on a standalone port, whose client's next connection may go to another node.
//
// Each node has its own cache of scripts. SCRIPT LOAD and SCRIPT FLUSH are repeated on the others
// before they are answered. A node that was away, or a script that came by EVAL, is covered by
// EVALSHA: it asks the others before it answers NOSCRIPT.
//
// SCRIPT KILL, FUNCTION KILL and FUNCTION STATS concern the script that has been running longest on
// any master.

const (
	callScripts nodeCall[scriptsQuestion, []byte]        = "scripts.cache"
	callRunning nodeCall[runningQuestion, runningScript] = "scripts.running"
)

// scriptsQuestion is one of three things to do with a node's cache. The answer to Find is the
// script, or nil.
type scriptsQuestion struct {
	Load  []byte `json:"load"`
	Find  []byte `json:"find,omitempty"`
	Flush bool   `json:"flush,omitempty"`
}

func (s *Server) answerScripts(ctx context.Context, q scriptsQuestion) ([]byte, error) {
	switch {
	case q.Flush:
		s.scripts.Cache.Flush()
	case q.Load != nil:
		_, err := s.scripts.Cache.Load(q.Load, func(script []byte) error {
			if !s.compiling.Take(ctx, nil) {
				return errors.New(errKilled)
			}
			defer s.compiling.Free()
			return s.scripts.Engine.Compile(script)
		})
		return nil, err
	}
	return s.scripts.Cache.Find(q.Find), nil
}

// findScript returns the script of a name, or nil.
func (c *Conn) findScript(sha []byte) []byte {
	cache := c.srv.scripts.Cache
	if script := cache.Find(sha); script != nil || !c.standalone || len(sha) != scripts.SHABytes {
		return script
	}
	c.yieldLoop()
	for _, script := range callScripts.ask(c.ctx, c.srv, scriptsQuestion{Find: sha}) {
		if script != nil {
			_, _ = cache.Add(script, c.compiler().Compile) // it has compiled on that node
			break
		}
	}
	return cache.Find(sha)
}

// runningQuestion asks the masters for their running scripts, and one of them to end its own.
type runningQuestion struct {
	Kill slotmap.NodeID `json:"kill,omitempty"`
}

// runningScript is the script that a master runs. Command is nil if there is none.
type runningScript struct {
	Node     slotmap.NodeID `json:"node"`
	Command  [][]byte       `json:"command,omitempty"`
	Function bool           `json:"function,omitempty"`
	Since    time.Duration  `json:"since,omitempty"`
	Killed   bool           `json:"killed,omitempty"`
}

// Limits of the command in a runningScript.
const (
	maxRunningArgs     = 1000
	maxRunningArgBytes = 4 << 10
)

func (s *Server) answerRunning(_ context.Context, q runningQuestion) (runningScript, error) {
	a := runningScript{Node: s.topology.Self()}
	if !s.shard.Leading() {
		return a, nil
	}
	r := s.running()
	a.Function, a.Since = r.Function, r.Since
	for _, arg := range r.Command[:min(len(r.Command), maxRunningArgs)] {
		a.Command = append(a.Command, arg[:min(len(arg), maxRunningArgBytes)])
	}
	a.Killed = q.Kill == a.Node && s.shard.KillScript()
	return a, nil
}

// askRunning returns the answers of this node and of the others.
func (c *Conn) askRunning(q runningQuestion) []runningScript {
	own, _ := c.srv.answerRunning(c.ctx, q)
	return append(callRunning.ask(c.ctx, c.srv, q), own)
}

// spanNodes makes a handler that serves one command act on all nodes.
func (c *Conn) spanNodes(h *scripts.Handler) {
	var longest runningScript
	h.Running = func() scripts.Running {
		longest = slices.MaxFunc(c.askRunning(runningQuestion{}), func(a, b runningScript) int {
			return cmp.Or(cmp.Compare(a.Since, b.Since), cmp.Compare(len(a.Command), len(b.Command)))
		})
		return scripts.Running{
			Command: longest.Command, Function: longest.Function, Since: longest.Since,
		}
	}
	h.Kill = func() bool {
		killed := func(a runningScript) bool { return a.Killed }
		return longest.Command != nil &&
			slices.ContainsFunc(c.askRunning(runningQuestion{Kill: longest.Node}), killed)
	}
	h.Loaded = func(script []byte) {
		callScripts.ask(c.ctx, c.srv, scriptsQuestion{Load: append([]byte{}, script...)})
	}
	h.Flushed = func() { callScripts.ask(c.ctx, c.srv, scriptsQuestion{Flush: true}) }
}

// What a master needs of its frontend to run the scripts of another node's client.

// Rules returns the user's rules, which the proxy sends along with a script.
func (u caller) Rules() string { return u.user.Rules() }

// ForwardedCaller returns the user of a script that a proxy has sent. Its denials are not logged
// here, but by the proxy.
func (s *Server) ForwardedCaller(name, rules string) command.Caller {
	return caller{user: acl.Parse(s.accounts.commands, name, rules)}
}

// ForwardedCall is fsm.Op.Front of a script that a proxy has sent.
func (s *Server) ForwardedCall(call fsm.FrontCall) { s.callFront(call, cluster.Caller{}) }

// BusyText returns the BUSY error for the script or function that is running here.
func (s *Server) BusyText() string { return s.busyText() }
