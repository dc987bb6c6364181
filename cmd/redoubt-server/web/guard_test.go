package web

import (
	"net"
	"testing"

	"github.com/redoubtdb/redoubt/resp/server/config"
)

// TestOwnNames has the names that depend on the address at which a request arrives.
func TestOwnNames(t *testing.T) {
	cfg, _, err := config.Parse([]string{"--bind", "-node.example.com"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	loopback, other := &net.TCPAddr{IP: net.IPv6loopback}, &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)}
	for host, want := range map[string][2]bool{ // at loopback, and at the other address
		"node.example.com:7300":         {true, true},
		"redoubt-1:7300":                {false, true},
		"a.redoubt.svc.cluster.local":   {false, true},
		"ip-10-0-0-1.ec2.internal:7300": {false, true},
		"node.example.com.example.org":  {false, false},
		"localhost.example.org":         {false, false},
		"127.0.0.1.example.org:7300":    {false, false},
		"page.local.example.org.:7300":  {false, false},
	} {
		if got := [2]bool{isOwnName(host, loopback, cfg), isOwnName(host, other, cfg)}; got != want {
			t.Errorf("%s: %v, want %v", host, got, want)
		}
	}
}
