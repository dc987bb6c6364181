package sentinel

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"

	"github.com/redoubtdb/redoubt/slotmap"
)

// What a Sentinel port publishes: those events of Redis' Sentinel that say who is down and who has
// which role, in its words and order. The steps of its elections have no counterpart.
//
// Clients drop their connections at +switch-master, and may repeat a write. So it is published only
// if another node is named, or if the named one has started at another address. An address that
// changes while the node runs is told to those who ask.

// Change is the step from one map to the next that a node has seen.
type Change struct {
	Before, Now *slotmap.Map
	// was and is are the nodes that were named last, at either map. Subscribers know no other one
	// while nobody is named.
	was, is *slotmap.Node
}

// Next returns the change that follows c and leads to m.
func (c Change) Next(m *slotmap.Map) Change {
	next := Change{Before: c.Now, Now: m, was: c.is, is: m.SentinelMaster()}
	if next.is == nil {
		next.is = c.is
	}
	return next
}

// Switch returns the former and the new named node if they differ, else nil.
func (c Change) Switch() (from, to *slotmap.Node) {
	if c.was == nil || c.was.ID == c.is.ID {
		return nil, nil
	}
	return c.was, c.is
}

// IsLate reports whether another node was named while self counted as failed. Clients have then
// heard of it from other nodes already. A node that catches up may never see its own mark, but a
// named node that is fit is replaced for no other reason.
func (c Change) IsLate(self slotmap.NodeID) bool {
	from, _ := c.Switch()
	before, now := c.Before.Node(self), c.Now.Node(self)
	if from == nil || before == nil || now == nil {
		return false
	}
	return before.Failed || now.Failed ||
		from.ID == self && !now.Leaving && !now.DiskHangs && c.Now.Count(now.Group) > 0
}

// Event is something that subscribers hear under each name of the master.
type Event struct {
	Channel string
	text    func(v *View, name string) string // "": this client hears nothing
}

// Messages returns what a client hears of the event.
func (e Event) Messages(v *View) (texts []string) {
	for _, name := range v.Asked.after(v.Config.Standalone.MasterNames) {
		if text := e.text(v, name); text != "" {
			texts = append(texts, text)
		}
	}
	return texts
}

// Events returns what the node self publishes for the change.
func (c Change) Events(self slotmap.NodeID) []Event {
	if c.was == nil || c.Before == c.Now {
		return nil
	}
	before, now := &View{Map: c.Before, Self: self}, &View{Map: c.Now, Self: self}
	return slices.Concat(c.ofMaster(),
		c.ofOthers("slave", slotmap.StandalonePort, before.isReplica, now.isReplica),
		c.ofOthers("sentinel", slotmap.SentinelPort, before.isOther, now.isOther))
}

func (c Change) ofMaster() (events []Event) {
	master := func(v *View, name string) string { return "master " + name + " " + v.place(c.was) }
	agreed := func(v *View, name string) string {
		return fmt.Sprintf("%s #quorum %d/%[2]d", master(v, name), v.quorum())
	}
	switched := Event{"+switch-master", func(v *View, name string) string {
		if from, to := v.place(c.was), v.place(c.is); from != to {
			return name + " " + from + " " + to
		}
		return ""
	}}
	wasUp, isUp := c.Before.SentinelMaster() != nil, c.Now.SentinelMaster() != nil
	another := c.was.ID != c.is.ID
	if wasUp && (another || !isUp) {
		events = append(events, Event{"+sdown", master}, Event{"+odown", agreed})
	}
	if !wasUp && isUp && !another {
		events = append(events, Event{"-sdown", master}, Event{"-odown", master})
	}
	if another || c.is.Moved != c.was.Moved && c.is.MovedAtStart {
		events = append(events, switched)
	}
	return events
}

// ofOthers returns the events of the nodes that are listed in a role. One that has moved counts as
// new, and one that is not listed any more as down, unless it is named now.
func (c Change) ofOthers(
	role string, kind slotmap.PortKind, wasListed, isListed func(*slotmap.Node) bool,
) (events []Event) {
	add := func(channel string, n *slotmap.Node) {
		events = append(events, Event{channel, func(v *View, name string) string {
			host, port := v.addr(n, kind)
			id := string(n.ID)
			if kind == slotmap.StandalonePort {
				id = net.JoinHostPort(host, port)
			}
			return strings.Join([]string{role, id, host, port, "@", name, v.place(c.is)}, " ")
		}})
	}
	for _, old := range c.Before.Nodes() {
		n := c.Now.Node(old.ID)
		if wasListed(old) && !old.HasFault() && (n == nil || !isListed(n)) && old.ID != c.is.ID {
			add("+sdown", old)
		}
	}
	for _, n := range c.Now.Nodes() {
		if !isListed(n) {
			continue
		}
		old := c.Before.Node(n.ID)
		known := old != nil && wasListed(old)
		if !known || old.Moved != n.Moved {
			add("+"+role, n)
		}
		if wasDown := known && old.HasFault(); n.HasFault() && !wasDown {
			add("+sdown", n)
		} else if wasDown && !n.HasFault() {
			add("-sdown", n)
		}
	}
	return events
}

// place returns the host and the standalone port of a node, as events have them.
func (v *View) place(n *slotmap.Node) string {
	host, port := v.addr(n, slotmap.StandalonePort)
	return host + " " + port
}

// Bounds of Names, which clients fill without a password.
const (
	maxAskedNames     = 64
	maxAskedNameBytes = 256
)

// Names are the names of the master that clients have asked for last. A client ignores events with
// another name than its own, and may subscribe on another connection than it has asked on. The zero
// value is empty, and any goroutine may use it.
type Names struct {
	mu   sync.Mutex // guards list
	list []string   // the one that was asked for last is last
}

// note ignores a name that could not be one word of a message.
func (a *Names) note(name string) {
	blank := func(r rune) bool { return r <= ' ' }
	if name == "" || len(name) > maxAskedNameBytes || strings.ContainsFunc(name, blank) {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.list = append(slices.DeleteFunc(a.list, func(n string) bool { return n == name }), name)
	if len(a.list) > maxAskedNames {
		a.list = slices.Delete(a.list, 0, 1)
	}
}

// after returns the listed names, and then the other ones.
func (a *Names) after(listed []string) []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	all := slices.Clone(listed)
	for _, name := range a.list {
		if !slices.Contains(listed, name) {
			all = append(all, name)
		}
	}
	return all
}
