// Package certs reads what the directives tls-… name: certificates, keys, and the authorities that
// clients' certificates are checked against.
//
// The files are read when the server starts, and again with each CONFIG SET of one of these
// directives. If something is wrong with them the server does not start, or nothing is set.
// Connections that are there keep the certificate that they began with.
package certs

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/resp/server/health"
)

// Errors of TLS directives that do not go together.
var (
	errNoCertificate = errors.New("a TLS port needs tls-cert-file and tls-key-file")
	errNoAuthorities = errors.New("tls-ca-cert-file or tls-ca-cert-dir must say who signs " +
		"clients' certificates, unless tls-auth-clients is no")
	errNoTargetAuthorities = errors.New("with tls-cluster, tls-ca-cert-file or tls-ca-cert-dir " +
		"must say who signs the target's certificate")
	errProtocolGap = errors.New("tls-protocols leaves out a version between two others")
)

// Store has the present certificates. The zero value has none.
type Store struct {
	server atomic.Pointer[tls.Config] // for clients; nil: there is no TLS port
	client atomic.Pointer[tls.Config] // for MIGRATE; nil: it speaks no TLS
	inUse  atomic.Pointer[[]health.Certificate]
}

// Load reads the files that the directives name, and uses them if all are right.
func (s *Store) Load(d *config.TLS) error {
	var server, client *tls.Config
	var err error
	if d.Port != 0 || d.Serves {
		if server, err = serverTLS(d); err != nil {
			return err
		}
	}
	if d.Cluster {
		if client, err = clientTLS(d); err != nil {
			return err
		}
	}
	s.Use(server, client)
	return nil
}

// Use replaces the configuration for clients, and that for servers which this one calls. Nil is
// none.
func (s *Store) Use(server, client *tls.Config) {
	s.server.Store(server)
	s.client.Store(client)
	var inUse []health.Certificate
	own, forTargets := expiry(server), expiry(client)
	if !own.IsZero() {
		inUse = append(inUse, health.Certificate{Directive: "tls-cert-file", Expires: own})
	}
	if !forTargets.IsZero() && !forTargets.Equal(own) {
		inUse = append(inUse, health.Certificate{Directive: "tls-client-cert-file", Expires: forTargets})
	}
	s.inUse.Store(&inUse)
}

// InUse returns the certificates that the node shows. The caller must not change them.
func (s *Store) InUse() []health.Certificate {
	if inUse := s.inUse.Load(); inUse != nil {
		return *inUse
	}
	return nil
}

// expiry returns the earliest end in the chain of a configuration; zero if it has none.
func expiry(cfg *tls.Config) (end time.Time) {
	if cfg == nil || len(cfg.Certificates) == 0 {
		return end
	}
	for _, der := range cfg.Certificates[0].Certificate {
		if c, err := x509.ParseCertificate(der); err == nil && (end.IsZero() || c.NotAfter.Before(end)) {
			end = c.NotAfter
		}
	}
	return end
}

// Check returns what is wrong with the files that the directives name.
func Check(d *config.TLS) error { return new(Store).Load(d) }

// Server is the configuration of a listener. Each connection asks for the certificates anew.
func (s *Store) Server() *tls.Config {
	return &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		return s.server.Load(), nil
	}}
}

// ServerForProbes is the present configuration for a connection that may come without a
// certificate. The caller has to refuse such a client what tls-auth-clients would.
func (s *Store) ServerForProbes() *tls.Config {
	cfg := s.server.Load()
	if cfg != nil && cfg.ClientAuth == tls.RequireAndVerifyClientCert {
		cfg = cfg.Clone()
		cfg.ClientAuth = tls.VerifyClientCertIfGiven
	}
	return cfg
}

// Client is how other servers are spoken to, nil without TLS. It fails without authorities: names
// are not checked, so the system's authorities would let anybody pass as the other server.
func (s *Store) Client() (*tls.Config, error) {
	cfg := s.client.Load()
	if cfg != nil && cfg.RootCAs == nil {
		return nil, errNoTargetAuthorities
	}
	return cfg, nil
}

func serverTLS(d *config.TLS) (*tls.Config, error) {
	if d.CertFile == "" || d.KeyFile == "" {
		return nil, errNoCertificate
	}
	own, err := readKeyPair(d.CertFile, d.KeyFile, d.KeyPass)
	if err != nil {
		return nil, err
	}
	cfg := &tls.Config{Certificates: []tls.Certificate{own}, SessionTicketsDisabled: !d.Sessions}
	if cfg.MinVersion, cfg.MaxVersion, err = tlsVersions(d.Protocols); err != nil {
		return nil, err
	}
	if cfg.ClientCAs, err = readAuthorities(d); err != nil {
		return nil, err
	}
	switch d.AuthClients {
	case "yes":
		cfg.ClientAuth = tls.RequireAndVerifyClientCert
	case "optional":
		cfg.ClientAuth = tls.VerifyClientCertIfGiven
	}
	if cfg.ClientAuth != tls.NoClientCert && cfg.ClientCAs == nil {
		return nil, errNoAuthorities
	}
	cfg.VerifyConnection = checkClientPurpose
	return cfg, nil
}

// checkClientPurpose refuses a certificate that was not issued for a client.
func checkClientPurpose(s tls.ConnectionState) error {
	if len(s.PeerCertificates) == 0 {
		return nil
	}
	return checkPurpose(s.PeerCertificates[0], purpose{name: "client", bit: 0, usages: forAnyEnd})
}

// purpose is what the certificate of a client, or of a server, must allow.
type purpose struct {
	name   string
	bit    int           // of nsCertType
	usages x509.KeyUsage // one of them is enough
}

const (
	forAnyEnd = x509.KeyUsageDigitalSignature | x509.KeyUsageKeyAgreement
	forServer = forAnyEnd | x509.KeyUsageKeyEncipherment
)

// checkPurpose refuses a certificate that was issued for something else. Go looks only at the
// extended key usage. Redis, through OpenSSL, also looks at two older extensions.
func checkPurpose(cert *x509.Certificate, p purpose) error {
	const nsCertType = "2.16.840.1.113730.1.1"
	if cert.KeyUsage != 0 && cert.KeyUsage&p.usages == 0 {
		return errors.New("the certificate's keyUsage lacks digitalSignature")
	}
	for _, e := range cert.Extensions {
		if e.Id.String() != nsCertType {
			continue
		}
		var types asn1.BitString
		if _, err := asn1.Unmarshal(e.Value, &types); err != nil || types.At(p.bit) == 0 {
			return errors.New("the certificate's nsCertType lacks " + p.name)
		}
	}
	return nil
}

// clientTLS is how MIGRATE speaks with other servers. As in Redis, their certificates must be
// signed by one of the authorities, and may be for any name.
func clientTLS(d *config.TLS) (*tls.Config, error) {
	authorities, err := readAuthorities(d)
	if err != nil {
		return nil, err
	}
	cfg := &tls.Config{InsecureSkipVerify: true, RootCAs: authorities}
	cfg.VerifyConnection = func(s tls.ConnectionState) error {
		return cmp.Or(checkSigned(s.PeerCertificates, authorities),
			checkPurpose(s.PeerCertificates[0], purpose{name: "server", bit: 1, usages: forServer}))
	}
	if cfg.MinVersion, cfg.MaxVersion, err = tlsVersions(d.Protocols); err != nil {
		return nil, err
	}
	cert, key, pass := d.ClientCertFile, d.ClientKeyFile, d.ClientKeyPass
	if cert == "" {
		cert, key, pass = d.CertFile, d.KeyFile, d.KeyPass
	}
	if cert == "" {
		return cfg, nil
	}
	own, err := readKeyPair(cert, key, pass)
	cfg.Certificates = []tls.Certificate{own}
	return cfg, err
}

func checkSigned(chain []*x509.Certificate, authorities *x509.CertPool) error {
	between := x509.NewCertPool()
	for _, c := range chain[1:] {
		between.AddCert(c)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: authorities, Intermediates: between})
	return err
}

// readKeyPair reads a certificate, its intermediate certificates, and its key.
func readKeyPair(certFile, keyFile, password string) (pair tls.Certificate, err error) {
	cert, err := os.ReadFile(certFile)
	if err != nil {
		return pair, fmt.Errorf("the certificate: %w", err)
	}
	key, err := os.ReadFile(keyFile)
	if err != nil {
		return pair, fmt.Errorf("the certificate's key: %w", err)
	}
	if key, err = decryptKey(key, password); err != nil {
		return pair, fmt.Errorf("the key in %s: %w", keyFile, err)
	}
	if pair, err = tls.X509KeyPair(cert, key); err != nil {
		return pair, fmt.Errorf("the certificate in %s and the key in %s: %w", certFile, keyFile,
			err)
	}
	return pair, nil
}

// readAuthorities reads the CA certificates. It returns nil if none are configured.
func readAuthorities(d *config.TLS) (*x509.CertPool, error) {
	var files []string
	if d.CACertDir != "" {
		all, err := os.ReadDir(d.CACertDir)
		if err != nil {
			return nil, fmt.Errorf("tls-ca-cert-dir: %w", err)
		}
		for _, f := range trustedFiles(all) {
			files = append(files, filepath.Join(d.CACertDir, f.Name()))
		}
	}
	pool, found := x509.NewCertPool(), false
	for _, name := range files {
		text, err := os.ReadFile(name) // subdirectories and unreadable files are skipped
		found = err == nil && pool.AppendCertsFromPEM(text) || found
	}
	if d.CACertFile != "" {
		text, err := os.ReadFile(d.CACertFile)
		if err != nil {
			return nil, fmt.Errorf("tls-ca-cert-file: %w", err)
		}
		if !pool.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("tls-ca-cert-file: %s holds no certificate", d.CACertFile)
		}
		found = true
	}
	switch {
	case found:
		return pool, nil
	case d.CACertDir != "":
		return nil, fmt.Errorf("tls-ca-cert-dir: no file in %s holds a certificate, or the links "+
			"made by openssl rehash are out of date", d.CACertDir)
	}
	return nil, nil
}

// trustedFiles returns the links made by "openssl rehash", which are all that Redis trusts. If
// there are none it returns all files.
func trustedFiles(all []os.DirEntry) []os.DirEntry {
	hashed := regexp.MustCompile(`^[0-9a-f]{8}\.[0-9]+$`)
	other := func(f os.DirEntry) bool { return !hashed.MatchString(f.Name()) }
	if index := slices.DeleteFunc(slices.Clone(all), other); len(index) > 0 {
		return index
	}
	return all
}

// tlsVersions reads tls-protocols; without it, versions 1.2 and 1.3 are spoken.
func tlsVersions(text string) (lowest, highest uint16, err error) {
	text = cmp.Or(strings.ToLower(strings.TrimSpace(text)), "tlsv1.2 tlsv1.3")
	known := []string{"tlsv1", "tlsv1.1", "tlsv1.2", "tlsv1.3"}
	numbers := []uint16{tls.VersionTLS10, tls.VersionTLS11, tls.VersionTLS12, tls.VersionTLS13}
	var named []int
	for word := range strings.FieldsSeq(text) {
		i := slices.Index(known, word)
		if i < 0 {
			return 0, 0, fmt.Errorf("tls-protocols: %q is not TLSv1, TLSv1.1, TLSv1.2 or TLSv1.3",
				word)
		}
		named = append(named, i)
	}
	slices.Sort(named)
	named = slices.Compact(named)
	first, last := named[0], named[len(named)-1]
	if last-first != len(named)-1 {
		return 0, 0, errProtocolGap
	}
	return numbers[first], numbers[last], nil
}
