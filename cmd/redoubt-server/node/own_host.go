package node

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/redoubtdb/redoubt/slotmap"
)

// How a node learns its own address. How it tells the others is in addresses.go.
//
// If bind does not determine the address, it is the local end of a connection to a peer
// (learnHost). The node learns it after each start, and when the machine has lost it
// (forgetLostHost). It takes no address at which nobody can call it (isUsable), and does not change
// between IPv4 and IPv6 because of one peer (keepsFamily).
//
// With a peer on the same machine it may learn a loopback address, which other machines cannot
// call. So a node with peers on other machines dials one of them to learn a better address
// (leaveLoopback). A node whose configuration allows only a loopback address does not join such
// peers (checkReachable).

// ownHost returns the address that bind determines, or else the local address of connections to
// peers; "" if there has been no connection yet.
func (v *addresses) ownHost() string {
	if host := boundHost(v.config.Load(), v.dep.Bus); host != "" {
		return host
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.host
}

// keptHost returns the address to use until a peer is reached: the one in the map. A lone node
// never reaches a peer, so if its machine has lost that address the result is "", as for a new
// node.
func (v *addresses) keptHost(known *slotmap.Node) string {
	if len(v.topology.Map().Nodes()) == 1 && lacks(v.dep.Bus, known.Host) {
		return ""
	}
	return known.Host
}

// learnHost finds this machine's address if bind does not determine it: the local end of a
// connection to the peer at addr, provided that bind covers that address (listenedHost).
func (v *addresses) learnHost(ctx context.Context, addr string) error {
	v.forgetLostHost() // a MEET may come before the next checkHost
	peer, _, _ := net.SplitHostPort(addr)
	if v.ownHost() != "" && (!v.learnedLoopback() || isLoopbackHost(peer)) {
		return nil
	}
	c, err := v.dep.Bus.Dial(ctx, addr)
	if err != nil {
		return fmt.Errorf("finding this node's own address: %w", err)
	}
	host, _, err := net.SplitHostPort(c.LocalAddr().String())
	_ = c.Close()
	if err != nil {
		return fmt.Errorf("finding this node's own address: %w", err)
	}
	host = listenedHost(ctx, v.config.Load(), v.dep.Bus, host)
	former, known := v.formerHost(), v.topology.Map().Node(v.topology.Self())
	if !v.isUsable(host) && former == "" {
		return fmt.Errorf("this machine calls %s from %s, at which this node cannot be called: "+
			"use another address, or set bind or cluster-announce-ip", addr, host)
	}
	if !v.isUsable(host) || v.keepsFamily(former, host) ||
		sameSubnet6(former, host) || sameSubnet6(former, peer) {
		host = listenedHost(ctx, v.config.Load(), v.dep.Bus, former)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	// Prefer a known address to one learned over loopback or by a hostname: hostnames are meant for
	// clients, and may lead into another network than the one in which the nodes met.
	if isLoopbackHost(host) || net.ParseIP(peer) == nil {
		host = cmp.Or(v.host, former, host)
	}
	if known != nil && lacks(v.dep.Bus, known.Host) {
		v.lost = known.Host
	}
	v.host = host
	return nil
}

// isUsable reports whether this node may be known by an address of its machine. An IPv6 link-local
// one cannot be called without the caller's own zone. A machine calls from it for a moment after
// its link has come up. If an address is announced, nobody calls host.
func (v *addresses) isUsable(host string) bool {
	ip, err := netip.ParseAddr(host)
	if err != nil || v.announced().Host != "" {
		return true
	}
	return !(ip.Is6() && ip.IsLinkLocalUnicast()) && bindsFamily(v.config.Load(), host)
}

// keepsFamily reports whether host is of another family than the former address, and some peer
// still has that family. That peer, and the clients, may have no other one.
func (v *addresses) keepsFamily(former, host string) bool {
	return otherFamily(former, host) && !isLoopbackHost(former) &&
		slices.ContainsFunc(v.topology.Map().Nodes(), func(n *slotmap.Node) bool {
			return n.ID != v.topology.Self() && otherFamily(v.newest(n).ClientHost(), host)
		})
}

// sameSubnet6 reports whether two IPv6 addresses are in one subnet. A machine often has several,
// and calls from the one that is ready first, which may be a temporary or a public one.
func sameSubnet6(a, b string) bool {
	const subnetBits = 64
	x, _ := netip.ParseAddr(a)
	y, _ := netip.ParseAddr(b)
	return x.Is6() && netip.PrefixFrom(x, subnetBits).Contains(y)
}

// learnedLoopback reports whether this node's address is a loopback one, and not that of bind.
func (v *addresses) learnedLoopback() bool {
	return isLoopbackHost(v.ownHost()) && boundHost(v.config.Load(), v.dep.Bus) == ""
}

// formerHost is the address that the map shows to this node's peers, "" if there are none, the
// machine has lost it, or it is not usable.
func (v *addresses) formerHost() string {
	m := v.topology.Map()
	known := m.Node(v.topology.Self())
	network, ok := v.dep.Bus.(addressChecker)
	if known == nil || len(m.Nodes()) == 1 || !ok || !network.HasAddress(known.Host) ||
		!v.isUsable(known.Host) {
		return ""
	}
	return known.Host
}

// checkHost replaces a learned loopback address, and forgets one that the machine has lost.
func (v *addresses) checkHost() {
	if _, ok := v.dep.Bus.(addressChecker); ok {
		v.leaveLoopback()
		v.forgetLostHost()
	}
}

// forgetHost forgets the address that learnHost found: the next cluster may be in another network.
func (v *addresses) forgetHost() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.host, v.lost = "", ""
}

// forgetLostHost forgets the address that learnHost found if the machine no longer has it. The map
// keeps that address until the next connection to a peer yields a new one.
//
// It does the same when a lost address is back. The one that was found meanwhile may belong to
// another interface, from which the peers are reached but which they cannot call.
func (v *addresses) forgetLostHost() {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.host != "" && lacks(v.dep.Bus, v.host) {
		v.log.Info("this machine has lost the address by which the others know it", "address", v.host)
		v.host = ""
	}
	if v.lost != "" && !lacks(v.dep.Bus, v.lost) {
		v.host, v.lost = "", ""
	}
}

// leaveLoopback replaces a loopback address that was learned from a peer on this machine, if there
// are peers on other machines too: they cannot call it.
func (v *addresses) leaveLoopback() {
	if !v.learnedLoopback() {
		return
	}
	for _, addr := range v.peerAddrs() {
		if v.isElsewhere(addr) {
			ctx, cancel := context.WithTimeout(v.ctx, v.contactTimeout())
			_ = v.learnHost(ctx, addr) // tried again with the next checkHost
			cancel()
		}
	}
}

// isElsewhere reports whether addr is on another machine.
func (v *addresses) isElsewhere(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	network, ok := v.dep.Bus.(addressChecker)
	return !isLoopbackHost(host) && (!ok || !network.HasAddress(host))
}

// checkReachable returns an error if this node's configuration gives it a loopback address, and a
// peer is on another machine. With that address the peer would call its own machine.
func (v *addresses) checkReachable(peers ...string) error {
	own := cmp.Or(v.announced().Host, boundHost(v.config.Load(), v.dep.Bus))
	if !isLoopbackHost(own) || !slices.ContainsFunc(peers, v.isElsewhere) {
		return nil
	}
	return fmt.Errorf("this node is known as %s, which another machine cannot call: "+
		"set bind or cluster-announce-ip to an address that it can", own)
}
