package cluster

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/slotmap"
)

// from makes the desk's client one that calls from an address.
func (d *desk) from(ip string, tls bool) {
	caller := CallerAt(net.TCPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(ip), 1)))
	caller.TLS = tls
	d.handler = d.handler.For(0, caller)
}

// behindNAT is populate with a client address for the replica, which has a TLS port too.
func (d *desk) behindNAT() {
	d.populate()
	partner := *d.topology.m.Node(nodePartner)
	partner.PlainPort, partner.TLSPort = 7002, 7102
	partner.Access = slotmap.Access{IPv4: "192.0.2.2", IPv6: "2001:db8::2", Port: 82, TLSPort: 92}
	d.topology.change(d.t, slotmap.RaiseLevel(slotmap.LevelThird, d.topology.m.Version),
		slotmap.SetAddress(partner))
	d.set("cluster-inside-networks", "10.0.0.0/24 !10.0.0.254")
}

func bulk(s string) string { return fmt.Sprintf("$%d|%s|", len(s), s) }

// Clients of all kinds ask one node in turn. As in Valkey 9.1, ROLE keeps the own addresses.
func TestEachClientIsToldItsAddresses(t *testing.T) {
	d := newDesk(t)
	d.behindNAT()
	d.inspect.replication.Replicas = []ReplicaStatus{{Node: nodePartner, Online: true}}
	for _, c := range []struct {
		from         string
		tls          bool
		ip           string
		plain, other int
	}{
		{"203.0.113.9", false, "192.0.2.2", 82, 92},
		{"10.0.0.9", false, "10.0.0.2", 7002, 7102},
		{"10.0.0.254", true, "192.0.2.2", 82, 92},
		{"10.0.0.9", true, "10.0.0.2", 7002, 7102},
		{"2001:db8::9", false, "2001:db8::2", 82, 92},
		{"::ffff:203.0.113.9", false, "192.0.2.2", 82, 92},
	} {
		d.from(c.from, c.tls)
		port := c.plain
		if c.tls {
			port = c.other
		}
		line := fmt.Sprintf("%s %s:%d@17002 slave", nodePartner, c.ip, port)
		for _, w := range [][2]string{
			{"NODES", line},
			{"NODES", string(nodeOther) + " 10.0.0.3:7003@17003"}, // which announces nothing
			{"REPLICAS " + string(nodeSelf), line},
			{"SLOTS", fmt.Sprintf("%s:%d|%s", bulk(c.ip), port, bulk(string(nodePartner)))},
			{"SHARDS", fmt.Sprintf("port|:%d|$8|tls-port|:%d|$2|ip|%s$8|endpoint|%[3]s",
				c.plain, c.other, bulk(c.ip))},
		} {
			if got := d.ask(strings.Fields("CLUSTER " + w[0])...); !strings.Contains(got, w[1]) {
				t.Errorf("%s from %s, TLS %v: no %q in %q", w[0], c.from, c.tls, w[1], got)
			}
		}
		d.wantRole("*3|$6|master|:0|*1|*3|$8|10.0.0.2|$4|7002|$1|0|")
	}
}

// A lone node tells its client address at once, though its level keeps that out of the map.
func TestOwnClientAddress(t *testing.T) {
	d := newDesk(t)
	d.topology.change(t, slotmap.AssignSlots(groupSelf, []slotmap.Range{{Start: 0, End: 9}}))
	d.set("cluster-announce-client-ipv4", "127.0.0.2")
	d.set("cluster-announce-client-port", "7002")
	d.from("127.0.0.1", false)
	d.want("CLUSTER SLOTS", "*1|*3|:0|:9|*4|$9|127.0.0.2|:7002|"+bulk(string(nodeSelf))+"*0|")
}

// redis-cli --cluster names the target of MIGRATE by the address that it was told.
func TestNodeAtClientAddress(t *testing.T) {
	d := newDesk(t)
	d.behindNAT()
	for addr, want := range map[string]bool{
		"10.0.0.2:7002": true, "192.0.2.2:82": true, "192.0.2.2:92": true, "[2001:db8::2]:82": true,
		"192.0.2.2:7002": false, "10.0.0.2:82": false,
	} {
		host, port, _ := net.SplitHostPort(addr)
		if n := d.handler.NodeAt(host, port); (n != nil && n.ID == nodePartner) != want {
			t.Errorf("at %s is %+v", addr, n)
		}
	}
}
