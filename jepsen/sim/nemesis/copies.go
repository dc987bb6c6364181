package nemesis

import (
	"fmt"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What a master has applied it may have acknowledged. So it has to be on the disks of a majority of
// its group's voters, and stay there when the power fails. Clients would find out that it was not
// only if just the right disk were lost; so the disks are asked, at each look of the nemesis.
//
// A disk that is lost may have had it. And what was applied before the latest change of the members
// was committed by others. A group that was disbanded, which had no slots, loses its members one by
// one; its last leader may not know it yet. Nor may it know of a TAKEOVER, after which a witness
// removes its log.

// countCopies complains of groups whose latest leader has applied what too few disks have.
func (n *Nemesis) countCopies() {
	if slices.Contains(n.schedule.Args, "--appendfsync") {
		return // the operator has chosen to do without
	}
	for group, l := range n.latestLeaders() {
		if n.superseded(l) {
			continue
		}
		if wrong := lacksCopies(n.c, n.whole(), l.host, l.Leadership); wrong != "" {
			n.complain("group %s: %s", group, wrong)
		}
	}
}

// superseded reports whether a newer map of its host's cluster does not have a leader's group, or
// has a later generation of it.
func (n *Nemesis) superseded(l leading) bool {
	old := n.c.Hosts[l.host].Node.Map()
	return slices.ContainsFunc(n.c.Hosts, func(h *sim.Host) bool {
		if h.Node == nil {
			return false
		}
		m := h.Node.Map()
		g := m.Group(l.Group)
		return m.ClusterID == old.ClusterID && m.Version >= old.Version &&
			(g == nil || g.Generation > l.Generation)
	})
}

// leading is a leader and its host.
type leading struct {
	node.Leadership
	host int
}

// latestLeaders finds the leader of each data group of all clusters.
func (n *Nemesis) latestLeaders() map[slotmap.GroupID]leading {
	latest := make(map[slotmap.GroupID]leading)
	for i, h := range n.c.Hosts {
		if h.Node == nil {
			continue
		}
		for _, l := range h.Node.Leaderships() {
			last, ok := latest[l.Group]
			if l.Meta || ok && (last.Generation > l.Generation ||
				last.Generation == l.Generation && last.Term > l.Term) {
				continue
			}
			latest[l.Group] = leading{l, i}
		}
	}
	return latest
}

// whole lists the hosts by the server ids that their disks have.
func (n *Nemesis) whole() map[string]int {
	n.mu.Lock()
	defer n.mu.Unlock()
	hosts := make(map[string]int)
	for h, id := range n.ids {
		if n.resetting[h] == 0 {
			hosts[id] = h
		}
	}
	return hosts
}

// lacksCopies says what is wrong with the copies of what a leader has applied last, "" for nothing.
func lacksCopies(c *sim.Cluster, whole map[string]int, host int, l node.Leadership) string {
	last, ok := c.Hosts[host].Node.Applied(l)
	if !ok {
		return "" // it has ceased to lead
	}
	disk := c.Hosts[host].Disk
	term, ok := disk.Holds(last.Store, last.Index)
	if !ok && last.Index > 0 {
		return fmt.Sprintf("entry %d is applied on host %d and not on its disk", last.Index, host)
	}
	if term == 0 {
		return ""
	}
	copies := 0
	for _, id := range last.Voters {
		h, ok := whole[strings.TrimSuffix(id, asWitness)]
		if !ok {
			copies++
			continue
		}
		theirs, ok := c.Hosts[h].Disk.Holds(l.Store(slotmap.IsWitnessID(id)), last.Index)
		if ok && (theirs == 0 || theirs == term) {
			copies++
		}
	}
	// MembersChanged is read after the disks: a voter may have been let go meanwhile.
	if copies > len(last.Voters)/2 || last.Index <= disk.MembersChanged(last.Store) {
		return ""
	}
	return fmt.Sprintf("entry %d is applied on host %d, and on %d disks of %d", last.Index, host,
		copies, len(last.Voters))
}
