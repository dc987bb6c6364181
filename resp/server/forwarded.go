package server

import (
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/acl"
)

// What a master needs of its frontend to run the scripts of another node's client.

// Rules returns the user's rules, which the proxy sends along with a script.
func (u caller) Rules() string { return u.user.Rules() }

// ForwardedCaller returns the user of a script that a proxy has sent. Its denials are not logged
// here, but by the proxy.
func (s *Server) ForwardedCaller(name, rules string) command.Caller {
	return caller{user: acl.Parse(s.accounts.commands, name, rules)}
}

// DebugInScript is fsm.Op.Debug.
func (*Server) DebugInScript(args [][]byte, w *resp.Writer) { debugInScript(args, w) }

// BusyText returns the BUSY error for the script or function that is running here.
func (s *Server) BusyText() string { return s.busyText() }
