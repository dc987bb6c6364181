package bus

import (
	"net"
	"testing"
)

func TestOwnAddresses(t *testing.T) {
	for host, want := range map[string]bool{
		"127.0.0.1": true,
		"192.0.2.1": false, // which nobody has
		"a name":    true,  // of which nothing is known
	} {
		if got := (TCPNetwork{}).HasAddress(host); got != want {
			t.Errorf("%s: %v", host, got)
		}
		if ip := net.ParseIP(host); ip != nil && canBind(ip) != want {
			t.Errorf("%s, without the list of addresses: %v", host, !want)
		}
	}
}

// 0.0.0.0 stands for IPv4 alone, as in Redis: the port is not open by IPv6, where "::" may take it.
func TestListensInOneFamily(t *testing.T) {
	l, err := TCPNetwork{}.Listen("0.0.0.0:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if ip := l.Addr().(*net.TCPAddr).IP; ip.To4() == nil {
		t.Errorf("listens on %v", ip)
	}
}
