package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// access is what it takes to talk to the nodes: a user, and TLS. The flags have redis-cli's names.
type access struct {
	user     string
	password string

	tls      bool
	insecure bool
	cacert   string
	cert     string
	key      string
	config   *tls.Config // nil: no TLS
}

func (a *access) flags(f *flag.FlagSet) {
	f.StringVar(&a.user, "user", "", "user to log in as (default: the default user)")
	f.StringVar(&a.password, "a", "", "password of the nodes, those that are started get it "+
		"as requirepass (default: $REDISCLI_AUTH)")
	f.BoolVar(&a.tls, "tls", false, "speak TLS with the nodes")
	f.StringVar(&a.cacert, "cacert", "", "file with those who sign the nodes' certificates")
	f.StringVar(&a.cert, "cert", "", "file with a certificate; nodes that are started use it too")
	f.StringVar(&a.key, "key", "", "file with its key")
	f.BoolVar(&a.insecure, "insecure", false, "do not check the nodes' certificates")
}

// complete applies the default password and loads the TLS files that the flags name.
func (a *access) complete() error {
	a.password = cmp.Or(a.password, os.Getenv("REDISCLI_AUTH"))
	if !a.tls {
		return nil
	}
	a.config = &tls.Config{InsecureSkipVerify: a.insecure}
	if a.cacert != "" {
		pem, err := os.ReadFile(a.cacert)
		if err != nil {
			return err
		}
		a.config.RootCAs = x509.NewCertPool()
		if !a.config.RootCAs.AppendCertsFromPEM(pem) {
			return fmt.Errorf("%s holds no certificate", a.cacert)
		}
	}
	if a.cert != "" {
		own, err := tls.LoadX509KeyPair(a.cert, cmp.Or(a.key, a.cert))
		if err != nil {
			return fmt.Errorf("%s: %w", a.cert, err)
		}
		a.config.Certificates = []tls.Certificate{own}
	}
	return nil
}

// redisCLI returns the flags that redis-cli needs to connect, each followed by a space.
func (a *access) redisCLI() (words string) {
	if a.password != "" {
		words = "--askpass "
	}
	if !a.tls {
		return words
	}
	words += "--tls "
	for _, f := range [][2]string{
		{"--cacert", a.cacert}, {"--cert", a.cert}, {"--key", cmp.Or(a.key, a.cert)},
	} {
		if f[1] != "" {
			words += f[0] + " " + f[1] + " "
		}
	}
	return words
}

const dialTimeout = time.Second

// dial connects to a node and makes sure that it answers.
func (a *access) dial(ctx context.Context, addr string) (*client.Conn, error) {
	return a.dialWithin(ctx, addr, callTimeout)
}

// dialWithin is dial with another limit for each command.
func (a *access) dialWithin(
	ctx context.Context, addr string, limit time.Duration,
) (*client.Conn, error) {
	c, err := client.Open(ctx, a.connect, addr, limit)
	if err != nil {
		return nil, err
	}
	if err := a.login(c, addr); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// connect is the client.Dial of these flags. The TLS handshake is part of the first command.
func (a *access) connect(ctx context.Context, addr string) (net.Conn, error) {
	dialer := &net.Dialer{Timeout: dialTimeout}
	nc, err := dialer.DialContext(ctx, "tcp", addr)
	if err != nil || a.config == nil {
		return nc, err
	}
	config := a.config.Clone()
	config.ServerName, _, _ = net.SplitHostPort(addr)
	return tls.Client(nc, config), nil
}

func (a *access) login(c *client.Conn, addr string) error {
	var refused error
	switch {
	case a.user != "":
		_, refused = c.Text("AUTH", a.user, a.password)
	case a.password != "":
		c.Do("AUTH", a.password) // fails if the node has no password; PING decides
	}
	_, err := c.Text("PING")
	var name x509.HostnameError
	switch {
	case err == nil && refused == nil:
		return nil
	case err == nil:
		return fmt.Errorf("the node at %s: %w", addr, refused)
	case strings.Contains(err.Error(), "NOAUTH"):
		return fmt.Errorf("the node at %s answers, but %w", addr, errPassword)
	case !a.tls && (errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)):
		return fmt.Errorf("the node at %s closes the connection: if it speaks TLS only, give -tls "+
			"and the certificates", addr)
	case errors.As(err, &name):
		return fmt.Errorf("the certificate of the node at %s is not for this address (%w): "+
			"name the node as its certificate does, or give -insecure", addr, err)
	}
	return fmt.Errorf("the node at %s: %w", addr, err)
}

// admitsWithoutPassword reports whether a node answers a client that has not logged in.
func (a *access) admitsWithoutPassword(ctx context.Context, addr string) bool {
	stranger := access{tls: a.tls, config: a.config}
	c, err := stranger.dial(ctx, addr)
	if err == nil {
		c.Close()
	}
	return err == nil
}

// addresses is the value of -addr, which may be repeated or hold a comma-separated list.
type addresses []string

func (a *addresses) String() string { return strings.Join(*a, ",") }

func (a *addresses) Set(text string) error {
	for addr := range strings.SplitSeq(text, ",") {
		// redis-cli and CLUSTER NODES write IPv6 addresses without brackets.
		if i := strings.LastIndex(addr, ":"); i > 0 && net.ParseIP(addr[:i]) != nil {
			addr = net.JoinHostPort(addr[:i], addr[i+1:])
		}
		*a = append(*a, addr)
	}
	return nil
}

// complete checks the addresses, and applies the default.
func (a *addresses) complete() error {
	for _, addr := range *a {
		if _, _, err := net.SplitHostPort(addr); err != nil {
			return fmt.Errorf("-addr: %q is not HOST:PORT", addr)
		}
	}
	if len(*a) == 0 {
		*a = addresses{fmt.Sprintf("127.0.0.1:%d", defaultPort)}
	}
	return nil
}
