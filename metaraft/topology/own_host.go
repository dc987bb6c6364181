package topology

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/resp/server/bind"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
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
// peers (CheckReachable).
//
// A machine lists an address before it calls from it: the route may come later, and IPv6 first
// looks for duplicates. Meanwhile it calls from another one, at which the peers may not reach it.
// So in two cases the node dials again later (recheckHost):
//
//   - A lost address is back. The node returns to it once the machine calls from it.
//   - The machine calls from a new IPv6 address, though the former one is in the subnet of that
//     address or of the peer. The node postpones the move. It must not refuse it: a network is
//     renumbered that way, and all nodes would later lose their addresses at once.

// recheckInterval is longer than IPv6 takes to make an address ready.
const recheckInterval = 5 * time.Second

// OwnHost returns the address that bind determines, or else the local address of connections to
// peers; "" if there has been no connection yet.
func (v *Addresses) OwnHost() string {
	if host := v.Ports.OwnHost(); host != "" {
		return host
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.host
}

// keptHost returns the address to use until a peer is reached: the one in the map. A lone node
// never reaches a peer, so if its machine has lost that address the result is "", as for a new
// node. The same holds for what a former bind has left: a loopback address, or one not bound now.
func (v *Addresses) keptHost(known *slotmap.Node) string {
	host := known.Host
	if host == "" || len(v.topology.Map().Nodes()) > 1 {
		return host
	}
	if bind.IsLoopback(host) || Lacks(v.Deps.Bus, host) || !v.Ports.Covers(host) {
		return ""
	}
	return host
}

// learnHost finds this machine's address if bind does not determine it: the local end of a
// connection to the peer at addr, provided that bind covers that address (Ports.CoveredHost).
func (v *Addresses) learnHost(ctx context.Context, addr string) error {
	v.forgetLostHost() // a MEET may come before the next checkHost
	peer, _, _ := net.SplitHostPort(addr)
	if v.OwnHost() != "" && (!v.learnedLoopback() || bind.IsLoopback(peer)) {
		return nil
	}
	source, err := v.sourceHost(ctx, addr)
	if err != nil {
		return fmt.Errorf("finding this node's own address: %w", err)
	}
	host, former := source, v.formerHost()
	if !v.isUsable(source) && former == "" {
		return fmt.Errorf("this machine calls %s from %s, at which this node cannot be called: "+
			"use another address, or set bind or cluster-announce-ip", addr, source)
	}
	refused := !v.isUsable(source) || v.keepsFamily(former, source)
	if refused || sameSubnet6(former, source) || sameSubnet6(former, peer) {
		host = v.Ports.CoveredHost(former)
	}
	known := v.topology.Map().Node(v.topology.Self())
	v.mu.Lock()
	defer v.mu.Unlock()
	// Prefer a known address to one learned over loopback or by a hostname: hostnames are meant for
	// clients, and may lead into another network than the one in which the nodes met.
	if bind.IsLoopback(host) || net.ParseIP(peer) == nil {
		host = cmp.Or(v.host, former, host)
	} else if host != source && !refused {
		v.postponed = source
	}
	if known != nil && Lacks(v.Deps.Bus, known.Host) {
		v.noteLost(known.Host)
	}
	v.host, v.dialedAt = host, time.Now()
	return nil
}

// sourceHost returns the address from which this machine calls addr, or one that bind covers.
func (v *Addresses) sourceHost(ctx context.Context, addr string) (string, error) {
	c, err := v.Deps.Bus.Dial(ctx, addr)
	if err != nil {
		return "", err
	}
	host, _, err := net.SplitHostPort(c.LocalAddr().String())
	_ = c.Close()
	if err != nil {
		return "", err
	}
	return v.Ports.CoveredHost(host), nil
}

// isUsable reports whether this node may be known by an address of its machine. An IPv6 link-local
// one cannot be called without the caller's own zone. A machine calls from it for a moment after
// its link has come up. If an address is announced, nobody calls host.
func (v *Addresses) isUsable(host string) bool {
	ip, err := netip.ParseAddr(host)
	if err != nil || v.announced().Host != "" {
		return true
	}
	return !(ip.Is6() && ip.IsLinkLocalUnicast()) && v.Ports.Covers(host)
}

// keepsFamily reports whether host is of another family than the former address, and some peer
// still has that family. That peer, and the clients, may have no other one.
func (v *Addresses) keepsFamily(former, host string) bool {
	return otherFamily(former, host) && !bind.IsLoopback(former) &&
		slices.ContainsFunc(v.topology.Map().Nodes(), func(n *slotmap.Node) bool {
			return n.ID != v.topology.Self() && otherFamily(v.Newest(n).ClientHost(), host)
		})
}

// otherFamily reports whether one host is an IPv4 address and the other an IPv6 address.
func otherFamily(a, b string) bool {
	x, y := net.ParseIP(a), net.ParseIP(b)
	return x != nil && y != nil && (x.To4() == nil) != (y.To4() == nil)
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
func (v *Addresses) learnedLoopback() bool {
	return bind.IsLoopback(v.OwnHost()) && v.Ports.OwnHost() == ""
}

// formerHost is the address that the map shows to this node's peers, "" if there are none, the
// machine has lost it, or it is not usable.
func (v *Addresses) formerHost() string {
	m := v.topology.Map()
	known := m.Node(v.topology.Self())
	network, ok := v.Deps.Bus.(addressChecker)
	if known == nil || len(m.Nodes()) == 1 || !ok || !network.HasAddress(known.Host) ||
		!v.isUsable(known.Host) {
		return ""
	}
	return known.Host
}

// checkHost keeps a learned address up to date while the node runs.
func (v *Addresses) checkHost() {
	if _, ok := v.Deps.Bus.(addressChecker); ok {
		v.leaveLoopback()
		v.forgetLostHost()
		v.recheckHost()
	}
}

// ForgetHost forgets the address that learnHost found: the next cluster may be in another network.
func (v *Addresses) ForgetHost() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.host, v.lost, v.postponed = "", nil, ""
}

// forgetLostHost forgets the address that learnHost found if the machine no longer has it. The map
// keeps that address until the next connection to a peer yields a new one.
func (v *Addresses) forgetLostHost() {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.host != "" && Lacks(v.Deps.Bus, v.host) {
		v.Log.Info("this machine has lost the address by which the others know it", "address", v.host)
		v.noteLost(v.host)
		v.host = ""
	}
}

// noteLost keeps an address for recheckHost. The caller holds mu.
func (v *Addresses) noteLost(host string) {
	if host != "" && !slices.Contains(v.lost, host) {
		v.lost = identity.AppendBounded(v.lost, host)
	}
}

// recheckHost dials a peer, and takes a lost or the postponed address if the machine calls from
// it. The first answer decides about a postponed address.
func (v *Addresses) recheckHost() {
	if !v.recheckDue() {
		return
	}
	var addrs []string
	for _, n := range v.topology.Map().Nodes() {
		if addr := v.BusAddr(n); n.ID != v.topology.Self() && v.isElsewhere(addr) {
			addrs = append(addrs, addr)
		}
	}
	if len(addrs) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(v.Ctx, v.ContactTimeout())
	defer cancel()
	source, err := v.sourceHost(ctx, addrs[rand.IntN(len(addrs))])
	if err != nil || !v.isUsable(source) {
		return // tried again with the next checkHost
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if slices.Contains(v.lost, source) || source == v.postponed {
		v.host = source
	}
	v.postponed, v.dialedAt = "", time.Now()
}

// recheckDue reports whether recheckHost has an address to try now.
func (v *Addresses) recheckDue() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if i := slices.Index(v.lost, v.host); i >= 0 && v.postponed == "" {
		v.lost = v.lost[:i] // the later ones only replaced this one
	}
	back := slices.ContainsFunc(v.lost, func(host string) bool { return !Lacks(v.Deps.Bus, host) })
	return (back || v.postponed != "") && v.host != "" && time.Since(v.dialedAt) >= recheckInterval
}

// leaveLoopback replaces a loopback address that was learned from a peer on this machine, if there
// are peers on other machines too: they cannot call it.
func (v *Addresses) leaveLoopback() {
	if !v.learnedLoopback() {
		return
	}
	for _, addr := range v.PeerAddrs() {
		if v.isElsewhere(addr) {
			ctx, cancel := context.WithTimeout(v.Ctx, v.ContactTimeout())
			_ = v.learnHost(ctx, addr) // tried again with the next checkHost
			cancel()
		}
	}
}

// isElsewhere reports whether addr is on another machine.
func (v *Addresses) isElsewhere(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	network, ok := v.Deps.Bus.(addressChecker)
	return !bind.IsLoopback(host) && (!ok || !network.HasAddress(host))
}

// CheckReachable returns an error if this node's configuration gives it a loopback address, and a
// peer is on another machine. With that address the peer would call its own machine.
func (v *Addresses) CheckReachable(peers ...string) error {
	own := cmp.Or(v.announced().Host, v.Ports.OwnHost())
	if !bind.IsLoopback(own) || !slices.ContainsFunc(peers, v.isElsewhere) {
		return nil
	}
	return fmt.Errorf("this node is known as %s, which another machine cannot call: "+
		"set bind or cluster-announce-ip to an address that it can", own)
}

// addressChecker is a network that knows the addresses of its machine.
type addressChecker interface{ HasAddress(host string) bool }

// Lacks reports whether the machine is known not to have an address.
func Lacks(network bus.Network, host string) bool {
	checker, ok := network.(addressChecker)
	return ok && !checker.HasAddress(host)
}
