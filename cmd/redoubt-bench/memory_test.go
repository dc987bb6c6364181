package main

import (
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/resp"
)

func TestParseStatus(t *testing.T) {
	const head = "Name:\tredis-server\nVmHWM:\t   2048 kB\n"
	got, err := parseStatus(head+"VmRSS:\t    100 kB\n", "VmRSS")
	if got != 100<<10 || err != nil {
		t.Errorf("%d bytes, %v", got, err)
	}
	for _, text := range []string{head, head + "VmRSS:\tmuch kB\n"} {
		if got, err := parseStatus(text, "VmRSS"); err == nil {
			t.Errorf("%q passes for %d bytes", text, got)
		}
	}
}

// What fills a server is whole requests, and as many elements as the table says.
func TestCollectionRequests(t *testing.T) {
	for _, kind := range collections() {
		var p resp.Parser
		request := kind.request(nil, 12345)
		args, n, err := p.Next(request, resp.DefaultLimits())
		if err != nil || n != len(request) || len(args) < fewElements/2 ||
			!strings.HasPrefix(string(args[1]), "key:") {
			t.Errorf("%s: %q, %v", kind.title, args, err)
		}
	}
}
