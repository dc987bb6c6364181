package server

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
)

// How a script calls a command of the frontend, such as INFO or PUBSUB.
//
// The state machine has checked the command, and the user's rights (fsm.FrontCall). The command's
// own front then runs on the script's node, for a stand-in: a Conn without a socket, which has the
// script's database and the kind of the client's port, and ends with the call.
//
// The script holds its group's state meanwhile, so the call must not wait for whoever waits for it:
//
//   - What needs a log is refused: MIGRATE, and the administration of the cluster.
//   - It takes no processor of front.computes, whose holders may be waiting for a slot. It skips
//     front.wait, and blocks as little as in a transaction.
//   - What looks at slots gets them from the script (fsm.HeldKeys), and runs on its goroutine.
//   - All else that is not pure runs on another goroutine, and is given up after scriptCallTime. It
//     may ask other nodes, or meet a lock that somebody holds while waiting for the script.

// scriptCallTime is several times what a silent node costs (Peers.Ask).
const scriptCallTime = 3 * time.Second

const (
	errScriptWaitsF = "ERR scripts cannot call '%s': it would wait for the log or for other " +
		"nodes while the script holds the keys. Send it by itself"
	errScriptLateF = "ERR '%s' has not answered the script within %v"
)

// scripted is a connection's part in the calls of scripts.
type scripted struct {
	front func(fsm.FrontCall) // see Conn.front

	is   bool             // the Conn is a stand-in
	keys cluster.SlotKeys // of a stand-in whose command sees keys
}

// front returns fsm.Op.Front for the client's scripts.
func (c *Conn) front() func(fsm.FrontCall) {
	if c.scripted.front == nil {
		s, from := c.srv, c.caller
		c.scripted.front = func(call fsm.FrontCall) { s.callFront(call, from) }
	}
	return c.scripted.front
}

// callFront answers a script of a client that comes from there.
func (s *Server) callFront(asked fsm.FrontCall, from cluster.Caller) {
	if asked.Spec.Flags.Has(command.Debug) {
		debugInScript(asked.Args, asked.W)
		return
	}
	f := s.fronts[s.table.Find([]byte(asked.Spec.Name))]
	if f.write || f.spec.Flags.Has(command.Admin) && !f.local {
		asked.W.Errorf(errScriptWaitsF, f.spec.Name)
		return
	}
	ctx, cancel := context.WithTimeout(s.ctx, scriptCallTime)
	defer cancel()
	c := &Conn{srv: s, hub: s.hub, ctx: ctx, caller: from, standalone: asked.Forwarded}
	c.scripted.is, c.session.database, c.session.proto = true, asked.Database, asked.W.Proto()
	c.call.spec = s.table.Lookup([]byte("exec")) // see inExec
	run := f.run
	if c.standalone && f.standalone != nil {
		run = f.standalone
	}
	if f.pure || f.seesKeys {
		c.scripted.keys = asked.Keys
		s.guard(f.spec, asked.W, func() { run(s, c, asked.Args, asked.W) })
		return
	}
	args, w, done := fsm.CloneArgs(asked.Args), asked.W.Fresh(), make(chan struct{})
	go func() {
		defer close(done)
		s.guard(f.spec, w, func() { run(s, c, args, w) })
	}()
	if closesWithin(ctx, done) && ctx.Err() == nil { // else the reply may lack some nodes' parts
		asked.W.Append(w)
	} else {
		asked.W.Errorf(errScriptLateF, f.spec.Name, scriptCallTime)
	}
}

// MachineTable returns the table for a node's state machine, whose own commands are data. It has
// those of the frontend too, for scripts to call.
func MachineTable(data []*command.Spec) (*command.Table, error) {
	fronts, err := FrontSpecs(data)
	if err != nil {
		return nil, err
	}
	data = slices.Clone(data)
	for i, spec := range data {
		if spec.Flags.Has(command.Memory) { // the one container that the two share
			data[i] = memoryCommands(spec)[0].spec
		}
	}
	table, err := command.NewTable(data, fronts)
	if err != nil {
		return nil, fmt.Errorf("server: command table: %w", err)
	}
	return table, nil
}
