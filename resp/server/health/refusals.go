package health

import (
	"fmt"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// The findings about nodes that are up and in their groups, and yet refuse their clients or let
// them wait. None of them unsettles the cluster: a restart, or one more master, may be the remedy.

// maxScriptMillis is how long a script may run without a finding, if busy-reply-threshold is higher
// or off. Its node's clients then wait without an answer.
const maxScriptMillis = 5000

// MaxClientsAdvice is what to do about MaxClients.
const MaxClientsAdvice = "Close idle clients, or raise maxclients"

func (j *judge) findRefusals() {
	for _, n := range j.s.Nodes {
		if n.Report == nil {
			continue
		}
		r := n.Report.Refusals
		if g := j.s.Group(n.Group); r.OOM && g != nil && g.Leader == n.ID && g.SlotCount > 0 {
			j.findOutOfMemory(&n)
		}
		if r.Busy || r.ScriptMillis > maxScriptMillis {
			effect := "lets clients wait"
			if r.Busy {
				effect = "answers BUSY"
			}
			j.fault(ScriptBusy, n.ID, "Wait for it, or send that node SCRIPT KILL or FUNCTION KILL",
				"%s, because of a script that has run for %v", effect, rounded(r.ScriptMillis))
		}
		if r.MaxClients > 0 {
			j.fault(MaxClients, n.ID, MaxClientsAdvice,
				"turns new clients away: it has reached maxclients, which is %d", r.MaxClients)
		}
		if r.ShutPort != 0 {
			j.fault(PortShut, n.ID, "Give the default user a password, or set standalone-port 0",
				"turns all clients away at port %d, where they would need neither certificate nor password",
				r.ShutPort)
		}
		if r.PauseMillis > 0 {
			j.fault(ClientsPaused, n.ID, "Wait for its end, or send that node CLIENT UNPAUSE",
				"lets writes or all commands wait, by a CLIENT PAUSE that ends in %v",
				rounded(r.PauseMillis))
		}
	}
}

func rounded(millis int64) time.Duration {
	return (time.Duration(millis) * time.Millisecond).Round(100 * time.Millisecond)
}

// findOutOfMemory tells of a master that has no memory for writes.
func (j *judge) findOutOfMemory(n *Node) {
	f := Finding{Code: OutOfMemory, Nodes: []slotmap.NodeID{n.ID}}
	cause, remedy := "maxmemory", "raise maxmemory or set a maxmemory-policy that evicts"
	if l := n.Report.Limit; l.Short || l.KeyBytes > 0 {
		cause, remedy = "the memory limit of its process", "raise the limit"
	}
	f.Text = fmt.Sprintf("%s answers writes with OOM: it has reached %s, with %d MiB of keys",
		n.Addr, cause, n.Report.Usage.MemoryBytes>>20)
	f.Next = "Delete keys, or " + remedy
	if !j.isSingle() {
		f.Next += " on all nodes of its group. Or add a master"
		f.Command = j.command("add", "NEW-HOST:PORT...")
	}
	j.add(f)
}
