package config

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// The directives for clients behind NAT. slotmap/access.go tells how they are used.

// maxInsideNetworks bounds cluster-inside-networks, which each redirection searches.
const maxInsideNetworks = 64

// ClientAddress is what cluster-announce-client-… say; zero values mean: the node's own.
type ClientAddress struct {
	IPv4, IPv6    string
	Port, TLSPort int
}

func (c *Config) clientAddress() ClientAddress {
	return ClientAddress{
		IPv4: c.str("cluster-announce-client-ipv4"), IPv6: c.str("cluster-announce-client-ipv6"),
		Port:    c.int("cluster-announce-client-port"),
		TLSPort: c.int("cluster-announce-client-tls-port"),
	}
}

// ForSentinels is how Sentinel ports shall describe the node; zero values mean: as it is.
type ForSentinels struct {
	Host               string
	Port, SentinelPort int
	Unlisted           bool
}

func (c *Config) forSentinels() ForSentinels {
	return ForSentinels{
		Host: c.str("replica-announce-ip"), Port: c.int("replica-announce-port"),
		SentinelPort: c.int("sentinel-announce-port"), Unlisted: !c.bool("replica-announced"),
	}
}

func checkIPv4(value string) error {
	if ip, _ := netip.ParseAddr(value); value != "" && !ip.Is4() {
		return refusal("Invalid IPv4 address")
	}
	return nil
}

func checkIPv6(value string) error {
	if ip, _ := netip.ParseAddr(value); value != "" && (!ip.Is6() || ip.Zone() != "") {
		return refusal("Invalid IPv6 address")
	}
	return nil
}

// networks is cluster-inside-networks: the addresses that are in one of listed, and in none of
// excepted.
type networks struct{ listed, excepted []netip.Prefix }

// IsInside reports whether a client that calls from ip is told the nodes' own addresses.
func (c *Cluster) IsInside(ip netip.Addr) bool {
	ip = ip.Unmap().WithZone("")
	has := func(p netip.Prefix) bool { return p.Contains(ip) }
	return slices.ContainsFunc(c.inside.listed, has) && !slices.ContainsFunc(c.inside.excepted, has)
}

// parseInsideNetworks is the parse function of cluster-inside-networks.
func parseInsideNetworks(_ string, words []string) (string, error) {
	words = strings.Fields(strings.Join(words, " "))
	_, err := toNetworks(words)
	return strings.Join(words, " "), err
}

// toNetworks reads networks in CIDR notation and single addresses; ! marks an exception.
func toNetworks(words []string) (out networks, err error) {
	if len(words) > maxInsideNetworks {
		return networks{}, refusal(fmt.Sprintf("it takes at most %d networks", maxInsideNetworks))
	}
	for _, word := range words {
		text, excepted := strings.CutPrefix(word, "!")
		network, _ := netip.ParsePrefix(text)
		if ip, err := netip.ParseAddr(text); err == nil {
			network = netip.PrefixFrom(ip, ip.BitLen())
		}
		switch {
		case !network.IsValid() || network.Addr().Is4In6():
			return networks{}, refusal(fmt.Sprintf("%.64q is not a network like 10.0.0.0/24 or "+
				"fd00::/64, an address, or one of these after a !", word))
		case excepted:
			out.excepted = append(out.excepted, network)
		default:
			out.listed = append(out.listed, network)
		}
	}
	if len(out.excepted) > 0 && len(out.listed) == 0 {
		return networks{}, refusal("it has only exceptions: name a network too")
	}
	return out, nil
}
