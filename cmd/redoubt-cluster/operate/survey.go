package operate

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What the commands read from a survey, and how the user names nodes.

// isBlank reports whether a survey is that of a node which is alone and has no slots.
func isBlank(s *health.Survey) bool {
	return len(s.Nodes) == 1 && s.Slots.Unassigned == slotmap.SlotCount
}

// fillHost reports whether the node that has made a survey knows its own host. One that listens on
// all addresses learns that only from its first peer; then the host of addr, at which it has
// answered, is filled in.
func fillHost(ctx context.Context, s *health.Survey, addr string) (known bool) {
	me := s.Node(s.Observer)
	if me == nil || me.Machine != "" {
		return true
	}
	me.Machine, _, _ = net.SplitHostPort(addr)
	if ips := resolve(ctx, me.Machine); len(ips) > 0 {
		me.Machine = ips[0]
	}
	for _, own := range []*string{&me.Addr, &me.TLSAddr} {
		if _, port, err := net.SplitHostPort(*own); err == nil {
			*own = net.JoinHostPort(me.Machine, port)
		}
	}
	return false
}

func placeOf(n *health.Node) place { return place{n.Machine, n.Zone} }

// members returns the data members of a group, its master first.
func members(s *health.Survey, group slotmap.GroupID) (nodes []*health.Node) {
	for i := range s.Nodes {
		switch n := &s.Nodes[i]; {
		case n.Group != group || group == "":
		case n.Role == health.RoleMaster:
			nodes = slices.Insert(nodes, 0, n)
		default:
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// groupOf returns a node's group; an empty one if the node has left its group.
func groupOf(s *health.Survey, n *health.Node) *health.Group {
	if g := s.Group(n.Group); g != nil {
		return g
	}
	return &health.Group{}
}

// memberOf returns a node's part in its own group; the zero value if Raft does not have it yet.
func memberOf(s *health.Survey, n *health.Node) health.Member {
	for _, m := range groupOf(s, n).Members {
		if m.Node == n.ID && !m.Witness && !m.Lost {
			return m
		}
	}
	return health.Member{Lag: -1}
}

// canLead reports whether a node is up, and has its group's data and a vote.
func canLead(s *health.Survey, n *health.Node) bool {
	m := memberOf(s, n)
	return n.Up && !n.Leaving && m.Voter && m.CaughtUp
}

// hasOrGetsSlots reports whether a group has slots, or is the target of a migration.
func hasOrGetsSlots(s *health.Survey, g *health.Group) bool {
	return g.SlotCount > 0 ||
		slices.ContainsFunc(s.Migrations, func(m health.Migration) bool { return m.To == g.ID })
}

// describe names a group in a message.
func describe(s *health.Survey, g *health.Group) string {
	if all := members(s, g.ID); len(all) > 0 {
		return "the group of " + all[0].Addr
	}
	return "the metadata group"
}

// checkLeaders waits while the metadata group or a group with slots elects a leader, and fails if
// one has too few voters for that.
func checkLeaders(s *health.Survey) (election error) {
	for _, g := range slices.Concat(s.Groups, []health.Group{s.Metadata}) {
		// The others may not have noticed yet that their leader has died.
		if leader := s.Node(g.Leader); leader != nil && leader.Up || g.ID != "" && g.SlotCount == 0 {
			continue
		}
		up := 0
		for _, m := range g.Members {
			if n := s.Node(m.Node); m.Voter && !m.Lost && n != nil && n.Up {
				up++
			}
		}
		if 2*up <= g.Voters {
			return fmt.Errorf("%s has lost its majority, so nothing can be changed: start the nodes "+
				"that are down. If they are gone for good, run redoubt-cluster recover", describe(s, &g))
		}
		election = waiting("%s has no leader; redoubt-cluster status says why", describe(s, &g))
	}
	return election
}

// checkSettled waits until every group has all its votes, and every node has the observer's map.
func checkSettled(s *health.Survey) error {
	if !s.Settled {
		return waiting("waiting for the groups to settle: %s", strings.Join(s.Unsettled, "; "))
	}
	for _, n := range s.Nodes {
		if n.Report != nil && n.Report.MapVersion < s.MapVersion {
			return waiting("waiting for %s to get the newest map", n.Addr)
		}
	}
	return nil
}

// nodeName is a word of the command line that names nodes: a port, HOST:PORT, the beginning of an
// id, or a HOST for all nodes of a machine.
type nodeName struct {
	text  string
	hosts []string // HOST, and its addresses if it is a name in DNS
	port  string
}

// parseName reads a name. A HOST alone counts only if machines is set.
func parseName(ctx context.Context, text string, machines bool) nodeName {
	name, host := nodeName{text: text}, ""
	if _, err := strconv.ParseUint(text, 10, 16); err == nil {
		name.port = text
	} else if ip, err := netip.ParseAddr(strings.Trim(text, "[]")); err == nil && machines {
		host = ip.String()
	} else if addr, err := access.ParseAddr(text); err == nil {
		host, name.port, _ = net.SplitHostPort(addr)
	} else if machines && !looksLikeID(text) {
		host = text
	}
	if host != "" {
		name.hosts = append(resolve(ctx, host), host) // a dead machine may have left DNS
	}
	return name
}

func looksLikeID(text string) bool {
	return len(text) >= access.IDLetters && strings.Trim(text, "0123456789abcdef") == ""
}

// resolve returns the addresses of a host, those of IPv4 first; none if it is unknown.
func resolve(ctx context.Context, host string) (addrs []string) {
	ips, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	slices.SortFunc(ips, func(a, b netip.Addr) int { return a.Unmap().Compare(b.Unmap()) })
	for _, ip := range ips {
		addrs = append(addrs, ip.Unmap().String())
	}
	return addrs
}

func (name nodeName) isMachine() bool { return name.hosts != nil && name.port == "" }

func (name nodeName) fits(n *health.Node) bool {
	if name.hosts == nil && name.port == "" {
		return looksLikeID(name.text) && strings.HasPrefix(string(n.ID), name.text)
	}
	return slices.ContainsFunc([]string{n.Addr, n.TLSAddr}, func(addr string) bool {
		host, port, err := net.SplitHostPort(addr)
		return err == nil && (name.port == "" || name.port == port) && (name.hosts == nil ||
			slices.Contains(name.hosts, host) || slices.Contains(name.hosts, n.Hostname))
	})
}

// among returns the nodes that the name fits.
func (name nodeName) among(nodes []health.Node) (found []*health.Node) {
	for i := range nodes {
		if name.fits(&nodes[i]) {
			found = append(found, &nodes[i])
		}
	}
	return found
}

// one returns the only node of those that the name has been found to fit.
func (name nodeName) one(found []*health.Node) (*health.Node, error) {
	switch len(found) {
	case 0:
		return nil, fmt.Errorf("no node of the cluster has the port or address %q, nor an id that "+
			"begins so (at least %d letters): redoubt-cluster status lists them", name.text,
			access.IDLetters)
	case 1:
		return found[0], nil
	}
	var fitting []string
	for _, n := range found {
		fitting = append(fitting, fmt.Sprintf("%s at %s", n.ID, n.Addr))
	}
	return nil, fmt.Errorf("%s fits several nodes; name one by its id or HOST:PORT: %s", name.text,
		strings.Join(fitting, ", "))
}

// find returns the node of the cluster that text names.
func (o *Operator) find(ctx context.Context, text string) (*health.Node, error) {
	name := parseName(ctx, text, false)
	return name.one(name.among(o.survey.Nodes))
}

// addr returns the HOST:PORT that the user has written.
func (name nodeName) addr() string {
	return net.JoinHostPort(name.hosts[len(name.hosts)-1], name.port)
}
