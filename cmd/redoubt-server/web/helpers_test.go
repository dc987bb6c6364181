package web_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"math/big"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/redis"
)

// patience is how long anything may take on a busy machine.
const patience = time.Minute

// prepare returns nodes with an http-port, none of which runs yet.
func prepare(t *testing.T, server string, n int, args ...string) *proc.Cluster {
	t.Helper()
	c, err := proc.New(server, t.TempDir(), n, args...)
	check(t, err)
	c.HTTP = true
	t.Cleanup(func() {
		for i := 0; t.Failed() && i < c.Len(); i++ {
			t.Logf("the end of the log of node %d:\n%s", i, c.LogTail(i))
		}
		c.Close()
	})
	return c
}

// lone starts a node with all slots, and waits until it is ready. Without slots it must not be.
func lone(t *testing.T, server string, b browser, args ...string) (*proc.Cluster, browser) {
	t.Helper()
	c := prepare(t, server, 1, args...)
	check(t, c.Start(0))
	b.addr = c.HTTPAddr(0)
	b.await(t, "/readyz", http.StatusServiceUnavailable, "unready")
	serveAll(t, c)
	b.await(t, "/readyz", http.StatusOK, "ready")
	return c, b
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func must(t *testing.T, c *proc.Cluster, i int, words ...string) string {
	t.Helper()
	r := c.Call(i, words...)
	if r.Err != nil {
		t.Fatalf("%q on node %d: %v", words, i, r.Err)
	}
	return r.Value.String()
}

// eventually polls until why returns "", and fails the test with its last answer otherwise.
func eventually(t *testing.T, limit time.Duration, why func() string) {
	t.Helper()
	var last string
	if !proc.Until(limit, func() bool { last = why(); return last == "" }) {
		t.Fatalf("after %v: %s", limit, last)
	}
}

// browser makes requests, each on a connection of its own.
type browser struct {
	addr           string
	method, host   string      // "": GET, and addr
	user, password string      // "": no login
	from           string      // the source address; "": any
	tls            *tls.Config // nil: none
}

type answer struct {
	status int // 0: there was none, and body says why
	body   string
	header http.Header
	tls    *tls.ConnectionState
}

func (b browser) as(user, password string) browser {
	b.user, b.password = user, password
	return b
}

func (b browser) get(path string) answer {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	scheme, dialer := "http://", net.Dialer{}
	if b.tls != nil {
		scheme = "https://"
	}
	if b.from != "" {
		dialer.LocalAddr = &net.TCPAddr{IP: net.ParseIP(b.from)}
	}
	r, err := http.NewRequestWithContext(ctx, b.method, scheme+b.addr+path, nil)
	if err != nil {
		return answer{body: err.Error()}
	}
	if r.Host = b.host; b.user != "" {
		r.SetBasicAuth(b.user, b.password)
	}
	transport := &http.Transport{
		DialContext: dialer.DialContext, TLSClientConfig: b.tls, DisableKeepAlives: true,
	}
	got, err := transport.RoundTrip(r)
	if err != nil {
		return answer{body: err.Error()}
	}
	defer got.Body.Close()
	body, err := io.ReadAll(got.Body)
	if err != nil {
		return answer{body: err.Error()}
	}
	return answer{got.StatusCode, string(body), got.Header, got.TLS}
}

// differs says how an answer differs from one with this status and text, "" if it does not.
func (a answer) differs(status int, text string) string {
	if a.status == status && strings.Contains(a.body, text) {
		return ""
	}
	return "want " + strconv.Itoa(status) + " " + text + ", got " + strconv.Itoa(a.status) + " " +
		a.body[:min(len(a.body), 300)]
}

func (b browser) expect(t *testing.T, path string, status int, text string) answer {
	t.Helper()
	a := b.get(path)
	if why := a.differs(status, text); why != "" {
		t.Errorf("%s: %s", path, why)
	}
	return a
}

func (b browser) await(t *testing.T, path string, status int, text string) {
	t.Helper()
	eventually(t, patience, func() string { return b.get(path).differs(status, text) })
}

// certificate is a self-signed one for 127.0.0.1, which serves as authority, server and client.
type certificate struct {
	file, keyFile string
	pair          tls.Certificate
}

func newCertificate(t *testing.T, ends time.Time) certificate {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotBefore: time.Now().Add(-time.Hour), NotAfter: ends,
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true, BasicConstraintsValid: true,
	}
	template.Subject.CommonName = "redoubt"
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	check(t, err)
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	check(t, err)
	dir := t.TempDir()
	c := certificate{file: filepath.Join(dir, "crt"), keyFile: filepath.Join(dir, "key")}
	write := func(file, kind string, b []byte) {
		check(t, os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: b}), 0o600))
	}
	write(c.file, "CERTIFICATE", der)
	write(c.keyFile, "PRIVATE KEY", secret)
	c.pair, err = tls.LoadX509KeyPair(c.file, c.keyFile)
	check(t, err)
	return c
}

// directives make a node serve TLS with the certificate.
func (c certificate) directives(t *testing.T) []string {
	return []string{"--tls-port", strconv.Itoa(redis.FreePort(t)), "--tls-cert-file", c.file,
		"--tls-key-file", c.keyFile, "--tls-ca-cert-file", c.file}
}

// trusting returns a client's configuration that trusts the certificate, and presents others.
func (c certificate) trusting(presents ...tls.Certificate) *tls.Config {
	cfg := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: presents}
	cfg.RootCAs.AddCert(c.pair.Leaf)
	return cfg
}
