package access

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Member is a node as CLUSTER NODES shows it.
type Member struct {
	ID     string
	Addr   string // where this program reaches it
	Port   int
	Master string // the id of its master; "" if the node is a master
	Failed bool
	Myself bool // it has given the list
	Slots  []slotmap.Range
}

// ParseMembers reads the answer to CLUSTER NODES.
func ParseMembers(text string) (all []Member, err error) {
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
		m, flags := Member{ID: f[0], Master: strings.Trim(f[3], "-")}, strings.Split(f[2], ",")
		m.Failed, m.Myself = slices.Contains(flags, "fail"), slices.Contains(flags, "myself")
		m.Addr = net.JoinHostPort(address[:colon], address[colon+1:])
		m.Port, _ = strconv.Atoi(address[colon+1:])
		for _, word := range f[8:] {
			slots, _ := slotmap.ParseRanges(word) // a slot that moves stands in brackets
			m.Slots = append(m.Slots, slots...)
		}
		all = append(all, m)
	}
	return all, nil
}

// IDLetters is the shortest id prefix that names a node. With shorter prefixes a mistyped port
// could match an id, and the wrong node be removed.
const IDLetters = 6

// Find returns the one node with a port, an address, or an id that begins with name.
func Find(all []Member, name string) (Member, error) {
	var found Member
	var fitting []string
	for _, m := range all {
		if name == strconv.Itoa(m.Port) || name == m.Addr ||
			len(name) >= IDLetters && strings.HasPrefix(m.ID, name) {
			found, fitting = m, append(fitting, m.ID+" at "+m.Addr)
		}
	}
	switch len(fitting) {
	case 0:
		return Member{}, fmt.Errorf("no node of the cluster has port or address %s, nor an id that "+
			"begins so (at least %d letters)", name, IDLetters)
	case 1:
		return found, nil
	}
	return Member{}, fmt.Errorf("%s fits several nodes; name one by its id or HOST:PORT: %s", name,
		strings.Join(fitting, ", "))
}
