// Package bind opens a node's ports at the addresses of the directive bind.
//
// All ports are opened at the same addresses. The other nodes watch only the cluster bus. If that
// answered where the client port does not, they would not mark a master that no client reaches.
//
// The addresses may change while the node runs, and all ports follow (Refresh):
//
//   - An optional address ("-10.0.0.1") may come after the start, as while IPv6 looks for
//     duplicates.
//   - A name is looked up at the start, and again only if the machine has lost all addresses that
//     it stood for. So a running node does not depend on DNS. The former addresses stay open, since
//     they may come back.
//
// Which address a node tells the others is decided here only if bind leaves no choice (OwnHost).
package bind

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
)

// Machine is what Ports asks about the machine that it runs on.
type Machine interface {
	// HasAddress reports whether host is an address of this machine; true if in doubt.
	HasAddress(host string) bool
	// LookUp returns the address at which to listen for a name.
	LookUp(ctx context.Context, name string) (string, error)
}

// Ports is a node's ports, and the addresses at which they are open.
type Ports struct {
	machine Machine
	log     *slog.Logger
	addrs   []address // at least one

	mu    sync.Mutex // guards the rest; not held during a lookup
	ports []port
	found map[string][]string // by name, what its lookups have returned

	warned map[string]bool // by host, whether the log says that a port is taken there
}

// address is one word of bind.
type address struct {
	host     string // an IP address or a name; "": every address of both families
	optional bool
}

func (a address) isName() bool { return a.host != "" && net.ParseIP(a.host) == nil }

func (a address) isWildcard() bool { return a.host == "" || net.ParseIP(a.host).IsUnspecified() }

type port struct {
	number int
	listen func(addr string) error
	open   map[string]bool // by host
}

func (p port) addr(host string) string { return net.JoinHostPort(host, strconv.Itoa(p.number)) }

// openAt opens the port at a host, unless it is open there.
func (p port) openAt(host string) error {
	if p.open[host] {
		return nil
	}
	err := p.listen(p.addr(host))
	p.open[host] = err == nil
	return err
}

// New takes the words of bind, and looks up the names among them. It opens nothing.
func New(ctx context.Context, words []string, m Machine, log *slog.Logger) (*Ports, error) {
	p := &Ports{machine: m, log: log, addrs: parse(words),
		found: make(map[string][]string), warned: make(map[string]bool)}
	for _, a := range p.addrs {
		if err := p.tolerate(a, p.lookUp(ctx, a)); err != nil {
			return nil, err
		}
	}
	return p, nil
}

// parse returns the addresses of bind. Beside "*" no other one adds anything.
func parse(words []string) (addrs []address) {
	for _, word := range words {
		host, optional := strings.CutPrefix(word, "-")
		switch host {
		case "*":
			return []address{{}}
		case "::*":
			host = "::"
		}
		addrs = append(addrs, address{host, optional})
	}
	if len(addrs) == 0 {
		return []address{{}}
	}
	return addrs
}

// tolerate returns err, unless a node may start in spite of it. As in Redis, a port that is taken
// is an error at an optional address too.
func (p *Ports) tolerate(a address, err error) error {
	if err == nil || !a.optional || errors.Is(err, syscall.EADDRINUSE) {
		return err
	}
	p.log.Warn("an optional address is not available", "address", a.host, "error", err)
	return nil
}

// Open calls listen with that port for each address, now and for those that come later. listen
// must neither wait nor use p. Port 0 is not opened. The bus has to come first: see openLate.
func (p *Ports) Open(number int, listen func(addr string) error) error {
	if number == 0 {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	added := port{number, listen, make(map[string]bool)}
	for _, a := range p.addrs {
		for _, host := range p.hosts(a) {
			if err := p.tolerate(a, added.openAt(host)); err != nil {
				return err
			}
		}
	}
	p.ports = append(p.ports, added)
	return nil
}

// Refresh opens the ports at the addresses that have come since its last call. What fails is tried
// again by the next one.
func (p *Ports) Refresh(ctx context.Context) {
	for _, a := range p.addrs {
		_ = p.lookUp(ctx, a)
		p.mu.Lock()
		for _, host := range p.hosts(a) {
			p.openLate(host)
		}
		p.mu.Unlock()
	}
}

// openLate opens the ports at a host in reverse order, up to the first that fails. So the bus comes
// last, and never answers where a client port is closed. The caller holds mu.
func (p *Ports) openLate(host string) {
	for _, port := range slices.Backward(p.ports) {
		if port.open[host] {
			continue
		}
		if err := port.openAt(host); err != nil {
			if errors.Is(err, syscall.EADDRINUSE) && !p.warned[host] {
				p.log.Warn("a port is taken at a new address of bind", "error", err)
				p.warned[host] = true
			}
			return
		}
		p.log.Info("listening at a new address of bind", "address", port.addr(host))
	}
}

// lookUp looks a name up, unless the machine still has an address that it stood for.
func (p *Ports) lookUp(ctx context.Context, a address) error {
	if !a.isName() {
		return nil
	}
	p.mu.Lock()
	known := p.found[a.host]
	p.mu.Unlock()
	// No interface lists 127.0.1.1, for which a Debian machine's own name stands.
	if slices.ContainsFunc(known, IsLoopback) || slices.ContainsFunc(known, p.machine.HasAddress) {
		return nil
	}
	host, err := p.machine.LookUp(ctx, a.host)
	if err != nil || slices.Contains(known, host) {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.found[a.host] = append(known, host)
	return nil
}

// hosts returns what a stands for. The caller holds mu.
func (p *Ports) hosts(a address) []string {
	if a.isName() {
		return p.found[a.host]
	}
	return []string{a.host}
}

// Covers reports whether the ports are open at host, or will be as soon as the machine has it.
func (p *Ports) Covers(host string) bool {
	ip := net.ParseIP(host)
	matches := func(bound string) bool {
		b := net.ParseIP(bound)
		if ip == nil || b == nil {
			return bound == ""
		}
		return b.Equal(ip) || b.IsUnspecified() && (b.To4() == nil) == (ip.To4() == nil)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(p.addrs, func(a address) bool {
		return a.host == host || slices.ContainsFunc(p.hosts(a), matches)
	})
}

// LeavesOut reports whether host is an IP address of this machine that bind does not cover.
func (p *Ports) LeavesOut(host string) bool {
	return net.ParseIP(host) != nil && !p.Covers(host) && p.machine.HasAddress(host)
}

// CoveredHost returns host if bind covers it. Otherwise it returns the first address of bind that
// other machines can call, or host if there is none.
func (p *Ports) CoveredHost(host string) string {
	if p.Covers(host) {
		return host
	}
	for _, a := range p.addrs {
		if !IsLoopback(a.host) && !a.isWildcard() && p.machine.HasAddress(a.host) {
			return a.host
		}
	}
	return host
}

// OwnHost returns this node's address as bind determines it: the first one, skipping optional ones
// that the machine lacks. It is "" for a wildcard, and for a loopback address beside others, since
// the peers may be on this machine or on another one.
func (p *Ports) OwnHost() string {
	addrs := p.addrs
	for len(addrs) > 1 && addrs[0].optional && !p.machine.HasAddress(addrs[0].host) {
		addrs = addrs[1:]
	}
	public := func(a address) bool { return !IsLoopback(a.host) }
	if addrs[0].isWildcard() || !public(addrs[0]) && slices.ContainsFunc(p.addrs, public) {
		return ""
	}
	return addrs[0].host
}

// IsLoopback reports whether only this machine can call host.
func IsLoopback(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }
