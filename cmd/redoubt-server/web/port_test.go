package web_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

// TestPort has the tests of http-port on real processes. They share one build.
func TestPort(t *testing.T) {
	server := tier.Server(t, proc.Build)
	for name, test := range map[string]func(*testing.T, string){
		"without a password": withoutPassword, "users": users, "TLS": encrypted,
		"a port in use": portInUse, "loading": loading, "metrics": scrapes,
		"redis_exporter": exporter, "a disk that hangs": hangingDisk,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, server)
		})
	}
}

// guarded are paths that are no probes.
var guarded = []string{"/metrics", "/"}

func expectProbes(t *testing.T, b browser) {
	t.Helper()
	for path, word := range map[string]string{"/healthz": "ok\n", "/readyz": "ready\n"} {
		if a := b.get(path); a.status != http.StatusOK || a.body != word {
			t.Errorf("%s answers %d %q", path, a.status, a.body)
		}
	}
}

func withoutPassword(t *testing.T, server string) {
	c, b := lone(t, server, browser{}, "--cluster-announce-hostname", "node.example.com")
	a := b.expect(t, "/metrics", http.StatusOK, "redoubt_ready 1")
	if a.header.Get("Access-Control-Allow-Origin") != "" ||
		a.header.Get("Cross-Origin-Resource-Policy") != "same-origin" {
		t.Errorf("other origins may read: %v", a.header)
	}
	b.expect(t, "/nothing", http.StatusNotFound, "")
	browser{addr: b.addr, method: "HEAD"}.expect(t, "/metrics", http.StatusOK, "")
	for _, method := range []string{"POST", "PUT", "DELETE", "OPTIONS"} {
		browser{addr: b.addr, method: method}.expect(t, "/metrics", http.StatusMethodNotAllowed, "GET")
	}
	huge := b.as("default", strings.Repeat("x", 100_000)).get("/metrics")
	if huge.status != http.StatusRequestHeaderFieldsTooLarge && huge.status != 0 { // or a reset
		t.Errorf("a huge header is answered with %d", huge.status)
	}

	for _, name := range []string{"localhost:1", "[::1]:1", "192.0.2.1", "Node.example.com.:1"} {
		browser{addr: b.addr, host: name}.expect(t, "/metrics", http.StatusOK, "")
	}
	foreign := browser{addr: b.addr, host: "page.example.org:7300"}
	for _, path := range guarded {
		foreign.expect(t, path, http.StatusForbidden, "that name")
		foreign.as("default", "any").expect(t, path, http.StatusForbidden, "that name")
	}
	expectProbes(t, foreign)

	// Protected mode takes only 127.0.0.1 for this machine. Linux has the rest of that network too.
	if stranger := (browser{addr: b.addr, from: "127.0.0.2"}); stranger.get("/healthz").status != 0 {
		for _, path := range guarded {
			stranger.expect(t, path, http.StatusForbidden, "protected mode")
		}
		expectProbes(t, stranger)
		must(t, c, 0, "CONFIG", "SET", "protected-mode", "no")
		stranger.expect(t, "/metrics", http.StatusOK, "")
		unbound := browser{addr: strings.Replace(b.addr, "127.0.0.1", "127.0.0.2", 1)}
		unbound.expect(t, "/healthz", 0, "refused")
	}
	browser{addr: c.Addr(0)}.expect(t, "/metrics", 0, "") // the client port speaks no HTTP
	idleConnections(t, b)
}

// idleConnections: clients that say nothing neither pile up nor keep the probes out.
func idleConnections(t *testing.T, b browser) {
	var conns []net.Conn
	for range 100 {
		conn, err := net.Dial("tcp", b.addr)
		check(t, err)
		defer conn.Close()
		conns = append(conns, conn)
	}
	expectProbes(t, b)
	check(t, conns[0].SetReadDeadline(time.Now().Add(time.Second))) // before the node's time-out
	if _, err := conns[0].Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("the oldest connection is not closed: %v", err)
	}
}

func users(t *testing.T, server string) {
	tier.Need(t, "redis-cli")
	c, b := lone(t, server, browser{})
	must(t, c, 0, "ACL", "SETUSER", "scraper", "on", ">secret", "+info")
	must(t, c, 0, "ACL", "SETUSER", "app", "on", ">secret", "+@read")
	scraper := b.as("scraper", "secret")
	scraper.expect(t, "/metrics", http.StatusOK, "redoubt_ready")
	scraper.expect(t, "/", http.StatusForbidden, "CLUSTER HEALTH")
	b.as("app", "secret").expect(t, "/metrics", http.StatusForbidden, "INFO")
	b.as("scraper", "wrong").expect(t, "/metrics", http.StatusUnauthorized, "log in")
	b.as("nobody", "secret").expect(t, "/metrics", http.StatusUnauthorized, "log in")
	log, err := c.CLI("-p", fmt.Sprint(c.Port(0)), "ACL", "LOG")
	check(t, err)
	for _, want := range []string{
		"reason auth context http object AUTH username nobody",
		"reason auth context http object AUTH username scraper",
		"reason command context http object info username app",
		"reason command context http object cluster|health username scraper",
	} {
		if !strings.Contains(strings.Join(strings.Fields(log), " "), want) {
			t.Errorf("ACL LOG lacks %q:\n%s", want, log)
		}
	}
	scraper.host = "any.example.org" // no page knows the password
	scraper.expect(t, "/metrics", http.StatusOK, "")
	must(t, c, 0, "ACL", "SETUSER", "scraper", "off")
	scraper.expect(t, "/metrics", http.StatusUnauthorized, "log in")

	must(t, c, 0, "ACL", "SETUSER", "default", "-info")
	b.expect(t, "/metrics", http.StatusUnauthorized, "INFO")
	must(t, c, 0, "ACL", "SETUSER", "default", "+info", ">pass")
	for _, path := range guarded {
		a := b.expect(t, path, http.StatusUnauthorized, "log in")
		if !strings.HasPrefix(a.header.Get("WWW-Authenticate"), "Basic ") {
			t.Errorf("a browser is not asked to log in: %v", a.header)
		}
		b.as("default", "pass").expect(t, path, http.StatusOK, "")
	}
	expectProbes(t, b)
}

func encrypted(t *testing.T, server string) {
	first := newCertificate(t, time.Now().Add(time.Hour))
	c, probe := lone(t, server, browser{tls: first.trusting()}, first.directives(t)...)
	expectProbes(t, probe)
	for _, path := range guarded {
		probe.expect(t, path, http.StatusForbidden, "client certificate")
	}
	browser{addr: probe.addr}.expect(t, "/metrics", http.StatusBadRequest, "HTTPS")
	expiry := func(c certificate) string {
		return fmt.Sprintf(`expiry_timestamp_seconds{directive="tls-cert-file"} %g`,
			float64(c.pair.Leaf.NotAfter.Unix()))
	}
	known := browser{addr: probe.addr, tls: first.trusting(first.pair)}
	known.expect(t, "/metrics", http.StatusOK, expiry(first))

	second := newCertificate(t, time.Now().Add(2*time.Hour))
	unknown := browser{addr: probe.addr, tls: first.trusting()}
	unknown.tls.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return &second.pair, nil
	}
	unknown.expect(t, "/metrics", 0, "")

	must(t, c, 0, "CONFIG", "SET", "tls-cert-file", second.file, "tls-key-file", second.keyFile,
		"tls-auth-clients", "optional")
	probe.expect(t, "/healthz", 0, "certificate")
	browser{addr: probe.addr, tls: second.trusting()}.
		expect(t, "/metrics", http.StatusOK, expiry(second))
}

func portInUse(t *testing.T, server string) {
	c := prepare(t, server, 1)
	taken, err := net.Listen("tcp", c.HTTPAddr(0))
	check(t, err)
	defer taken.Close()
	if err := c.Start(0); err == nil || !strings.Contains(err.Error(), "opening http-port") ||
		!strings.Contains(err.Error(), "another process has this port") {
		t.Errorf("the start ends with: %v", err)
	}
	if _, err := os.Stat(c.DataDir(0)); !os.IsNotExist(err) {
		t.Errorf("a data directory was made: %v", err)
	}
}

// loading holds a node in its start: its config file is a pipe that nobody writes to.
func loading(t *testing.T, server string) {
	c := prepare(t, server, 1)
	check(t, syscall.Mkfifo(c.ConfigFile(0), 0o600))
	check(t, c.Launch(0))
	b := browser{addr: c.HTTPAddr(0)}
	b.await(t, "/healthz", http.StatusOK, "ok")
	for _, path := range append([]string{"/readyz"}, guarded...) {
		b.expect(t, path, http.StatusServiceUnavailable, "loading")
	}
}

// hangingDisk: a node whose group is stuck in a write still answers scrapes, and says so.
func hangingDisk(t *testing.T, server string) {
	if err := proc.TryDisk(); err != nil {
		t.Skip(err)
	}
	c := prepare(t, server, 1)
	disk, err := c.NewDisk(0, t.TempDir(), 512)
	check(t, err)
	defer func() {
		check(t, disk.Thaw())
		c.Close()
		check(t, disk.Close())
	}()
	check(t, c.Start(0))
	serveAll(t, c)
	check(t, disk.Freeze())
	writer, err := net.Dial("tcp", c.Addr(0))
	check(t, err)
	defer writer.Close()
	_, err = io.WriteString(writer, "SET key value\r\n")
	check(t, err)
	b := browser{addr: c.HTTPAddr(0)}
	b.await(t, "/metrics", http.StatusOK, `redoubt_finding{code="disk-hangs",level="warning"} 1`)
	b.expect(t, "/readyz", http.StatusServiceUnavailable, "unready")
	b.expect(t, "/healthz", http.StatusOK, "ok")
}

// serveAll gives all slots to a lone node.
func serveAll(t *testing.T, c *proc.Cluster) {
	t.Helper()
	if !proc.Until(patience, func() bool { return proc.Serve(c.Addr(0)) }) {
		t.Fatal("the node does not serve")
	}
}
