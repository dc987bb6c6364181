package certs

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/resp/server/config"
)

// The keys in testdata are one key, with the password "secret", in the forms that OpenSSL
// writes.
func tlsFile(name string) string { return filepath.Join("testdata", name) }

func TestKeysWithPasswords(t *testing.T) {
	for _, c := range []struct{ file, password, problem string }{
		{"plain.key", "", ""},
		{"plain.key", "needless", ""},
		{"aes256.key", "secret", ""},
		{"aes128.key", "secret", ""},
		{"des3.key", "secret", ""},
		{"older.key", "secret", ""},
		{"aes256.key", "", "set tls-key-file-pass"},
		{"older.key", "", "set tls-key-file-pass"},
		{"aes256.key", "wrong", "tls-key-file-pass, is wrong"},
		{"aes128.key", "wrong", "tls-key-file-pass, is wrong"},
		{"older.key", "wrong", "tls-key-file-pass, is wrong"},
		{"scrypt.key", "secret", "not known here"},
		{"pbes1.key", "secret", "not known here"},
		{"node.crt", "", "key"},
		{"missing.key", "", "no such file"},
	} {
		_, err := readKeyPair(tlsFile("node.crt"), tlsFile(c.file), c.password)
		if !tells(err, c.problem) {
			t.Errorf("%s, password %q: %v, want %q", c.file, c.password, err, c.problem)
		}
	}
}

func TestInUseHasTheEndOfTheCertificate(t *testing.T) {
	var s Store
	d := config.TLS{Port: 1, Cluster: true, AuthClients: "no", CertFile: tlsFile("node.crt"),
		KeyFile: tlsFile("plain.key")}
	pair, err := tls.LoadX509KeyPair(d.CertFile, d.KeyFile)
	if err != nil || s.Load(&d) != nil {
		t.Fatal(err, s.Load(&d))
	}
	if got := s.InUse(); len(got) != 1 || !got[0].Expires.Equal(pair.Leaf.NotAfter) {
		t.Errorf("%v, want one that ends at %v", got, pair.Leaf.NotAfter)
	}
	if s.Use(nil, nil); len(s.InUse()) > 0 {
		t.Errorf("without TLS: %v", s.InUse())
	}
}

// tells reports whether an error names a problem, or there is neither.
func tells(err error, problem string) bool {
	if err == nil || problem == "" {
		return err == nil && problem == ""
	}
	return strings.Contains(err.Error(), problem)
}

func TestCertificateDirectives(t *testing.T) {
	empty := t.TempDir()
	notes := filepath.Join(empty, "notes.txt")
	if err := os.WriteFile(notes, []byte("no certificate"), 0o600); err != nil {
		t.Fatal(err)
	}
	crt, key := tlsFile("node.crt"), tlsFile("plain.key")
	for _, c := range []struct {
		name    string
		change  func(*config.TLS)
		problem string
	}{
		{"all is right", func(*config.TLS) {}, ""},
		{"no port, no files", func(d *config.TLS) { *d = config.TLS{AuthClients: "yes"} }, ""},
		{"no certificate", func(d *config.TLS) { d.CertFile = "" }, "needs tls-cert-file"},
		{"no key", func(d *config.TLS) { d.KeyFile = "" }, "needs tls-cert-file and tls-key-file"},
		{"no authority", func(d *config.TLS) { d.CACertFile = "" },
			"who signs clients' certificates"},
		{"nobody needs one", func(d *config.TLS) { d.CACertFile, d.AuthClients = "", "no" }, ""},
		{"optional", func(d *config.TLS) { d.CACertFile, d.AuthClients = "", "optional" },
			"who signs"},
		{"a directory", func(d *config.TLS) { d.CACertFile, d.CACertDir = "", tlsFile("") }, ""},
		{"an empty directory", func(d *config.TLS) { d.CACertFile, d.CACertDir = "", empty },
			"no file in"},
		{"a missing directory", func(d *config.TLS) { d.CACertDir = "nowhere" },
			"tls-ca-cert-dir: open nowhere"},
		{"no certificate in the file", func(d *config.TLS) { d.CACertFile = key },
			"holds no certificate"},
		{"one version", func(d *config.TLS) { d.Protocols = "TLSv1.3" }, ""},
		{"no such version", func(d *config.TLS) { d.Protocols = "SSLv3" }, `"sslv3" is not`},
		{"a gap", func(d *config.TLS) { d.Protocols = "TLSv1.3 TLSv1.1" }, "leaves out a version"},
		{"for MIGRATE", func(d *config.TLS) { d.Cluster, d.ClientCertFile = true, "nowhere.crt" },
			"nowhere.crt"},
	} {
		d := config.TLS{Port: 1, AuthClients: "yes", CertFile: crt, KeyFile: key, CACertFile: crt}
		c.change(&d)
		err := Check(&d)
		if !tells(err, c.problem) {
			t.Errorf("%s: %v, want %q", c.name, err, c.problem)
		}
	}
}

func TestTLSVersions(t *testing.T) {
	for text, want := range map[string][2]uint16{
		"":                        {tls.VersionTLS12, tls.VersionTLS13},
		" ":                       {tls.VersionTLS12, tls.VersionTLS13},
		"TLSv1.2":                 {tls.VersionTLS12, tls.VersionTLS12},
		"tlsv1.1 TLSv1.2 TLSv1.2": {tls.VersionTLS11, tls.VersionTLS12},
	} {
		lowest, highest, err := tlsVersions(text)
		if err != nil || lowest != want[0] || highest != want[1] {
			t.Errorf("%q: %x to %x, %v", text, lowest, highest, err)
		}
	}
}

// An authority that was taken out of a directory's index is not trusted, though its file is there.
func TestIndexOfDirectoryChoosesAuthorities(t *testing.T) {
	crt, err := os.ReadFile(tlsFile("node.crt"))
	if err != nil {
		t.Fatal(err)
	}
	d := config.TLS{CACertDir: t.TempDir()}
	for _, c := range []struct{ file, text, problem string }{
		{"0123abcd.0.old", string(crt), ""},
		{"4567cdef.0", "no certificate", "openssl rehash"},
		{"0123abcd.0", string(crt), ""},
	} {
		if err := os.WriteFile(filepath.Join(d.CACertDir, c.file), []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := readAuthorities(&d); !tells(err, c.problem) {
			t.Errorf("with %s: %v, want %q", c.file, err, c.problem)
		}
	}
}

// An authority may sign certificates that are not for clients. Redis refuses their holders.
func TestCertificateMustBeForClients(t *testing.T) {
	crt := tlsFile("node.crt")
	server, err := serverTLS(&config.TLS{
		CertFile: crt, KeyFile: tlsFile("plain.key"), CACertFile: crt, AuthClients: "optional",
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := handshake(server); err != nil {
		t.Errorf("without a certificate: %v", err)
	}
	ca, key := server.Certificates[0].Leaf, server.Certificates[0].PrivateKey
	for _, c := range []struct {
		name    string
		cert    x509.Certificate
		problem string
	}{
		{"any purpose", x509.Certificate{}, ""},
		{"client", x509.Certificate{ExtraExtensions: nsCertType(0x80)}, ""},
		{"client and server", x509.Certificate{ExtraExtensions: nsCertType(0xc0)}, ""},
		{"server", x509.Certificate{ExtraExtensions: nsCertType(0x40)}, "nsCertType"},
		{"signing", x509.Certificate{KeyUsage: x509.KeyUsageDigitalSignature}, ""},
		{"key agreement", x509.Certificate{KeyUsage: x509.KeyUsageKeyAgreement}, ""},
		{"encryption", x509.Certificate{KeyUsage: x509.KeyUsageKeyEncipherment}, "keyUsage"},
	} {
		c.cert.NotBefore, c.cert.NotAfter = ca.NotBefore, ca.NotAfter
		server.Time = ca.NotBefore.UTC
		der, err := x509.CreateCertificate(rand.Reader, &c.cert, ca, ca.PublicKey, key)
		if err != nil {
			t.Fatal(err)
		}
		err = handshake(server, tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key})
		if !tells(err, c.problem) {
			t.Errorf("%s: %v, want %q", c.name, err, c.problem)
		}
	}
}

func nsCertType(bits byte) []pkix.Extension {
	id := asn1.ObjectIdentifier{2, 16, 840, 1, 113730, 1, 1}
	return []pkix.Extension{{Id: id, Value: []byte{asn1.TagBitString, 2, 0, bits}}}
}

// MIGRATE checks no names, so the holder of a client's certificate could pass as its target.
func TestTargetMustBeAServer(t *testing.T) {
	pair, err := readKeyPair(tlsFile("node.crt"), tlsFile("plain.key"), "")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name    string
		cert    x509.Certificate
		problem string
	}{
		{"any purpose", x509.Certificate{}, ""},
		{"server", x509.Certificate{ExtraExtensions: nsCertType(0x40)}, ""},
		{"client", x509.Certificate{ExtraExtensions: nsCertType(0x80)}, "nsCertType"},
		{"encryption", x509.Certificate{KeyUsage: x509.KeyUsageKeyEncipherment}, ""},
		{"documents", x509.Certificate{KeyUsage: x509.KeyUsageContentCommitment}, "keyUsage"},
	} {
		c.cert.NotAfter = time.Now().Add(time.Hour)
		der, err := x509.CreateCertificate(rand.Reader, &c.cert, &c.cert, pair.Leaf.PublicKey,
			pair.PrivateKey)
		if err != nil {
			t.Fatal(err)
		}
		d := config.TLS{CACertFile: filepath.Join(t.TempDir(), "ca.crt")}
		text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
		if err := os.WriteFile(d.CACertFile, text, 0o600); err != nil {
			t.Fatal(err)
		}
		client, err := clientTLS(&d)
		if err != nil {
			t.Fatal(err)
		}
		chain, _ := x509.ParseCertificates(der)
		err = client.VerifyConnection(tls.ConnectionState{PeerCertificates: chain})
		if !tells(err, c.problem) {
			t.Errorf("%s: %v, want %q", c.name, err, c.problem)
		}
	}
}

func TestProtocolsHoldForTargets(t *testing.T) {
	client, err := clientTLS(&config.TLS{Protocols: "TLSv1.3"})
	if err != nil || client.MinVersion != tls.VersionTLS13 {
		t.Errorf("MIGRATE ignores tls-protocols: %v", err)
	}
}

// handshake returns the server's error for a client that has these certificates.
func handshake(server *tls.Config, own ...tls.Certificate) error {
	near, far := net.Pipe()
	defer far.Close()
	client := tls.Client(near, &tls.Config{InsecureSkipVerify: true, Certificates: own})
	go func() { _, _ = io.Copy(io.Discard, client) }()
	return tls.Server(far, server).Handshake()
}
