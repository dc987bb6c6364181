package main

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/redoubtdb/redoubt/slotmap"
)

// member is a node as CLUSTER NODES shows it.
type member struct {
	id     string
	addr   string // where this program reaches it
	port   int
	own    bool   // it is one of settings.ports, on this machine
	master string // the id of its master; "" if the node is a master
	failed bool
	myself bool // it has given the list
	slots  []slotmap.Range
}

// where names the node in a message.
func (m member) where() string {
	if m.own {
		return fmt.Sprint("on port ", m.port)
	}
	return "at " + m.addr
}

// members returns the cluster's nodes, as listed by the first node that answers. Nodes on other
// machines may have the same ports as this one's, so the own ones are known by their ids.
func members(s *settings) (all []member, err error) {
	text, err := s.callAny("CLUSTER", "NODES")
	if err != nil {
		return nil, err
	}
	if all, err = parseMembers(text.String()); err != nil {
		return nil, err
	}
	for i := range s.count() {
		id, _ := s.call(i, "CLUSTER", "MYID") // a node that is down is not found
		if j := slices.IndexFunc(all, func(m member) bool { return m.id == id }); j >= 0 {
			all[j].addr, all[j].port, all[j].own = s.addr(i), s.port(i), true
		}
	}
	return all, nil
}

// parseMembers reads the answer to CLUSTER NODES.
func parseMembers(text string) (all []member, err error) {
	for line := range strings.Lines(text) {
		f := strings.Fields(line)
		if len(f) < 8 {
			return nil, fmt.Errorf("CLUSTER NODES answers %q", line)
		}
		address, _, _ := strings.Cut(f[1], "@")
		colon := strings.LastIndex(address, ":")
		if colon < 0 {
			return nil, fmt.Errorf("CLUSTER NODES answers %q", line)
		}
		m, flags := member{id: f[0], master: strings.Trim(f[3], "-")}, strings.Split(f[2], ",")
		m.failed, m.myself = slices.Contains(flags, "fail"), slices.Contains(flags, "myself")
		m.addr = net.JoinHostPort(address[:colon], address[colon+1:])
		m.port, _ = strconv.Atoi(address[colon+1:])
		for _, word := range f[8:] {
			slots, _ := slotmap.ParseRanges(word) // a slot that moves stands in brackets
			m.slots = append(m.slots, slots...)
		}
		all = append(all, m)
	}
	return all, nil
}

// idLetters is the shortest id prefix that names a node. With shorter prefixes a mistyped port
// could match an id, and the wrong node be removed.
const idLetters = 6

// find returns the one node with a port, an address, or an id that begins with name.
func find(all []member, name string) (member, error) {
	var found member
	var fitting []string
	for _, m := range all {
		if name == strconv.Itoa(m.port) || name == m.addr ||
			len(name) >= idLetters && strings.HasPrefix(m.id, name) {
			found, fitting = m, append(fitting, m.id+" at "+m.addr)
		}
	}
	switch len(fitting) {
	case 0:
		return member{}, fmt.Errorf("no node of the cluster has port or address %s, nor an id that "+
			"begins so (at least %d letters)", name, idLetters)
	case 1:
		return found, nil
	}
	return member{}, fmt.Errorf("%s fits several nodes; name one by its id or HOST:PORT: %s", name,
		strings.Join(fitting, ", "))
}
