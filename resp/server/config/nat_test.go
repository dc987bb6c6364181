package config_test

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/resp/server/config"
)

func TestClientAddressIsSetAndRewritten(t *testing.T) {
	c, err := parse(t).Set([][2]string{
		{"cluster-announce-client-ipv4", "192.0.2.1"}, {"cluster-announce-client-port", "1"},
		{"cluster-announce-client-ipv6", "2001:db8::1"}, {"cluster-announce-client-tls-port", "2"},
		{"cluster-inside-networks", "10.0.0.0/8  !10.0.0.1"},
	}, config.SetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	want := config.ClientAddress{IPv4: "192.0.2.1", IPv6: "2001:db8::1", Port: 1, TLSPort: 2}
	if got := c.Cluster.Announce.Client; got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
	mustSurviveRewrite(t, c, "")
}

// The texts for addresses and ports are those of Valkey 9.1.
func TestBadValuesForNAT(t *testing.T) {
	for _, c := range []struct {
		name, want string
		values     []string
	}{
		{"cluster-announce-client-ipv4", "Invalid IPv4 address",
			[]string{"host", "1.2.3", "01.2.3.4", "::1", "::ffff:1.2.3.4", "1.2.3.4:5"}},
		{"cluster-announce-client-ipv6", "Invalid IPv6 address",
			[]string{"1.2.3.4", "fe80::1%lo", "[::1]"}},
		{"cluster-announce-client-port", "between 0 and 65535", []string{"65536", "-1"}},
		{"cluster-announce-client-tls-port", "between 0 and 65535", []string{"65536"}},
		{"cluster-inside-networks", "is not a network like", []string{
			"host", "10.0.0.0/33", "10.0.0.0/8,fd00::/8", "::1 !", "::1 !!::1", "::ffff:10.0.0.1"}},
		{"cluster-inside-networks", "only exceptions", []string{"!10.0.0.1"}},
		{"cluster-inside-networks", "at most 64", []string{strings.Repeat("::1 ", 65)}},
	} {
		for _, value := range c.values {
			_, _, atStart := config.Parse([]string{"--" + c.name, value}, nil)
			_, atSet := parse(t).Set([][2]string{{c.name, value}}, config.SetOptions{})
			for _, err := range []error{atStart, atSet} {
				if err == nil || !strings.Contains(err.Error(), c.want) {
					t.Errorf("%s %q: %v, want %q", c.name, value, err, c.want)
				}
			}
		}
	}
}

func TestIsInside(t *testing.T) {
	none := parse(t)
	some := parse(t, "--cluster-inside-networks", "!172.18.0.1", "172.18.0.5/16", "fe80::/10", "::1")
	for ip, want := range map[string]bool{
		"172.18.3.4": true, "::ffff:172.18.3.4": true, "fe80::1%eth0": true, "::1": true,
		"172.18.0.1": false, "172.19.0.2": false, "127.0.0.1": false, "2001:db8::1": false,
	} {
		if got := some.Cluster.IsInside(netip.MustParseAddr(ip)); got != want {
			t.Errorf("%s is inside: %v", ip, got)
		}
		if none.Cluster.IsInside(netip.MustParseAddr(ip)) {
			t.Errorf("%s is inside without the directive", ip)
		}
	}
}
