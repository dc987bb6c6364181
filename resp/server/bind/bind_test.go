package bind

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// machine has 127.0.0.1 and one more address, for which the name "db" stands.
type machine struct {
	addr    string
	lookups int
	open    []string
}

func (m *machine) HasAddress(host string) bool {
	return net.ParseIP(host) == nil || host == m.addr || host == "127.0.0.1"
}

func (m *machine) LookUp(_ context.Context, name string) (string, error) {
	m.lookups++
	switch name {
	case "db":
		return m.addr, nil
	case "localhost":
		return "127.0.0.1", nil
	case "debian":
		return "127.0.1.1", nil
	}
	return "", errors.New("no such host")
}

func (m *machine) listen(addr string) error {
	if slices.Contains(m.open, addr) {
		return syscall.EADDRINUSE
	}
	if host, _, _ := net.SplitHostPort(addr); !m.HasAddress(host) {
		return syscall.EADDRNOTAVAIL
	}
	m.open = append(m.open, addr)
	return nil
}

// start opens ports at the addresses of bind.
func (m *machine) start(t *testing.T, bind string, ports ...int) (*Ports, error) {
	p, err := New(t.Context(), strings.Fields(bind), m, slog.New(slog.DiscardHandler))
	for _, port := range ports {
		if err == nil {
			err = p.Open(port, m.listen)
		}
	}
	return p, err
}

func (m *machine) mustStart(t *testing.T, bind string, ports ...int) *Ports {
	t.Helper()
	p, err := m.start(t, bind, ports...)
	if err != nil {
		t.Fatalf("bind %s: %v", bind, err)
	}
	return p
}

func TestOpen(t *testing.T) {
	for bind, want := range map[string]string{ // "": the start fails
		"":                     ":1 :2",
		"127.0.0.1 * -::*":     ":1 :2",
		"127.0.0.1 db":         "127.0.0.1:1 192.0.2.1:1 127.0.0.1:2 192.0.2.1:2",
		"192.0.2.1 db":         "192.0.2.1:1 192.0.2.1:2",
		"-192.0.2.9 127.0.0.1": "127.0.0.1:1 127.0.0.1:2",
		"-nowhere 127.0.0.1":   "127.0.0.1:1 127.0.0.1:2",
		"192.0.2.9 127.0.0.1":  "",
		"nowhere 127.0.0.1":    "",
	} {
		m := &machine{addr: "192.0.2.1"}
		_, err := m.start(t, bind, 1, 0, 2)
		if got := strings.Join(m.open, " "); got != want || (err != nil) != (want == "") {
			t.Errorf("bind %s: %q, %v", bind, got, err)
		}
	}
}

// Clients would be sent to whoever has that port.
func TestTakenPortAtOptionalAddress(t *testing.T) {
	m := &machine{addr: "192.0.2.1"}
	if _, err := m.start(t, "-192.0.2.1", 1, 1); !errors.Is(err, syscall.EADDRINUSE) {
		t.Error(err)
	}
}

// The same where the address comes later. The first port must not answer there either.
func TestTakenPortAtLateAddress(t *testing.T) {
	const taken = "192.0.2.1:2"
	m := &machine{}
	p := m.mustStart(t, "-192.0.2.1", 1, 2)
	var log strings.Builder
	p.log = slog.New(slog.NewTextHandler(&log, nil))
	m.addr, m.open = "192.0.2.1", []string{taken}
	p.Refresh(t.Context())
	p.Refresh(t.Context())
	if len(m.open) > 1 || strings.Count(log.String(), "level=WARN") != 1 {
		t.Errorf("open: %v; log:\n%s", m.open, &log)
	}
	m.open = nil
	if p.Refresh(t.Context()); len(m.open) != 2 {
		t.Errorf("once the port is free, open: %v", m.open)
	}
}

// A machine changes its address again and again, and the name in bind follows it.
func TestNameInBindMoves(t *testing.T) {
	m := &machine{addr: "10.0.0.1"}
	p := m.mustStart(t, "db", 1, 2)
	for _, m.addr = range []string{"10.0.0.2", "10.0.0.1", "10.0.0.3"} {
		p.Refresh(t.Context())
		p.Refresh(t.Context())
		if !p.Covers(m.addr) {
			t.Errorf("the node may not go by %s", m.addr)
		}
	}
	const want = "10.0.0.1:1 10.0.0.1:2 10.0.0.2:2 10.0.0.2:1 10.0.0.3:2 10.0.0.3:1"
	if got := strings.Join(m.open, " "); got != want || m.lookups != 3 {
		t.Errorf("after %d lookups it is open at %s", m.lookups, got)
	}
}

func TestLoopbackIsLookedUpOnce(t *testing.T) {
	m := &machine{}
	m.mustStart(t, "debian").Refresh(t.Context())
	if m.lookups != 1 {
		t.Errorf("%d lookups", m.lookups)
	}
}

func TestCovers(t *testing.T) {
	hosts := []string{"127.0.0.1", "192.0.2.1", "192.0.2.9", "fd00::1", "db"}
	for bind, want := range map[string]string{
		"*":                    strings.Join(hosts, " "),
		"0.0.0.0":              "127.0.0.1 192.0.2.1 192.0.2.9",
		"127.0.0.1 -::*":       "127.0.0.1 fd00::1",
		"localhost -192.0.2.9": "127.0.0.1 192.0.2.9",
		"db -nowhere":          "192.0.2.1 db",
	} {
		p := (&machine{addr: "192.0.2.1"}).mustStart(t, bind)
		covered := slices.DeleteFunc(slices.Clone(hosts), func(h string) bool { return !p.Covers(h) })
		if got := strings.Join(covered, " "); got != want {
			t.Errorf("bind %s covers %s", bind, got)
		}
	}
}

// An address that the machine lacks may lead to a bound one, by NAT. So may a name.
func TestLeavesOut(t *testing.T) {
	p := (&machine{addr: "192.0.2.1"}).mustStart(t, "127.0.0.1")
	for _, host := range []string{"", "127.0.0.1", "192.0.2.1", "192.0.2.9", "db"} {
		if got := p.LeavesOut(host); got != (host == "192.0.2.1") {
			t.Errorf("%q: %v", host, got)
		}
	}
}

// A node tells the others the first address of bind. Where that is no address at which they could
// call it, it finds one out.
func TestOwnHost(t *testing.T) {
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
		if got := (&machine{addr: "192.0.2.1"}).mustStart(t, bind).OwnHost(); got != want {
			t.Errorf("bind %s: %q, not %q", bind, got, want)
		}
	}
}
