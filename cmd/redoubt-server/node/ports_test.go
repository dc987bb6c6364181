package node

import (
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/resp/server/config"
)

// A node tells the others the first address of bind. Where that is no address at which they could
// call it, it finds one out.
func TestBoundHost(t *testing.T) {
	for bind, want := range map[string]string{
		"192.0.2.1":                 "192.0.2.1",
		"192.0.2.1 127.0.0.1":       "192.0.2.1",
		"127.0.0.1 -::1":            "127.0.0.1",
		"localhost":                 "localhost",
		"127.0.0.1 192.0.2.1":       "",
		"localhost 192.0.2.1":       "",
		"127.0.0.1 -::1 -192.0.2.1": "",
		"-192.0.2.1 192.0.2.9":      "192.0.2.1",
		"-192.0.2.9 192.0.2.1":      "192.0.2.1",
		"-192.0.2.9 127.0.0.1":      "",
		"* -::*":                    "",
		"0.0.0.0 ::":                "",
		"::*":                       "",
	} {
		cfg, _, err := config.Parse(append([]string{"--bind"}, strings.Fields(bind)...), nil)
		if err != nil {
			t.Fatal(err)
		}
		if got := boundHost(cfg, withLoopback{host: "192.0.2.1"}); got != want {
			t.Errorf("bind %s: %q, not %q", bind, got, want)
		}
	}
}
