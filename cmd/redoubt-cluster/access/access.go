// Package access is how the commands of redoubt-cluster reach a cluster: the flags for address,
// user, password and TLS, connections whose errors name their cause, and the lists of nodes that
// the cluster gives. It changes nothing in a cluster by itself.
package access

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v3"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
)

const (
	// DefaultPort is the port of the first node of `redoubt-cluster up`.
	DefaultPort = 7000
	// AddrVariable and PasswordVariable stand in for --addr and --pass in the environment.
	AddrVariable     = "REDOUBT_ADDR"
	PasswordVariable = "REDISCLI_AUTH"

	flagCategory = "Connection:"
)

// Access is what it takes to talk to the nodes. The flags have redis-cli's names. The zero value
// dials without a password and without TLS.
type Access struct {
	Addrs    []string // of the nodes to ask first, as HOST:PORT
	User     string
	Password string

	TLS      bool
	Insecure bool
	CACert   string
	Cert     string
	Key      string
	SNI      string

	named  bool
	config *tls.Config // nil: no TLS

	// What surveys have told.
	cluster string   // its id
	learned []string // the addresses of its nodes
}

// Flags returns --addr and the LoginFlags. Complete has to follow their parsing.
func (a *Access) Flags() []cli.Flag {
	return append([]cli.Flag{&cli.StringSliceFlag{
		Name: "addr", Destination: &a.Addrs, Category: flagCategory,
		Usage:       "`HOST:PORT` of a node; several may be given",
		DefaultText: "$" + AddrVariable + ", or the local cluster",
	}}, a.LoginFlags()...)
}

// LoginFlags returns the flags for user, password and TLS.
func (a *Access) LoginFlags() []cli.Flag {
	file := func(name string, to *string, usage string) cli.Flag {
		return &cli.StringFlag{Name: name, Destination: to, Usage: usage, TakesFile: true,
			Category: flagCategory}
	}
	return []cli.Flag{
		&cli.StringFlag{Name: "user", Destination: &a.User, Category: flagCategory,
			Usage: "`NAME` to log in with"},
		&cli.StringFlag{Name: "pass", Aliases: []string{"a"}, Destination: &a.Password,
			Category: flagCategory, Usage: "the `PASSWORD`", DefaultText: "$" + PasswordVariable},
		&cli.BoolFlag{Name: "tls", Destination: &a.TLS, Category: flagCategory,
			Usage: "speak TLS with the nodes"},
		file("cacert", &a.CACert, "`FILE` with those who sign the nodes' certificates"),
		file("cert", &a.Cert, "`FILE` with a certificate to show"),
		file("key", &a.Key, "`FILE` with its key"),
		&cli.StringFlag{Name: "sni", Destination: &a.SNI, Category: flagCategory,
			Usage: "`NAME` in the nodes' certificates", DefaultText: "each node's host"},
		&cli.BoolFlag{Name: "insecure", Destination: &a.Insecure, Category: flagCategory,
			Usage: "do not check the nodes' certificates"},
	}
}

// Complete checks the addresses, applies the environment and the defaults, and loads the TLS files.
func (a *Access) Complete() error {
	source, given := "--addr", a.Addrs
	if text := os.Getenv(AddrVariable); len(given) == 0 && text != "" {
		source, given = AddrVariable, strings.Split(text, ",")
	}
	a.Addrs, a.named = nil, len(given) > 0
	for _, text := range given {
		addr, err := ParseAddr(text)
		if err != nil {
			return fmt.Errorf("%s: %w", source, err)
		}
		if !slices.Contains(a.Addrs, addr) {
			a.Addrs = append(a.Addrs, addr)
		}
	}
	if !a.named {
		a.Addrs = []string{fmt.Sprint("127.0.0.1:", DefaultPort)}
	}
	return a.CompleteLogin()
}

// CompleteLogin is Complete for a command that has only the LoginFlags.
func (a *Access) CompleteLogin() error {
	a.Password = cmp.Or(a.Password, os.Getenv(PasswordVariable))
	if !a.TLS {
		return nil
	}
	a.config = &tls.Config{InsecureSkipVerify: a.Insecure, ServerName: a.SNI}
	if a.CACert != "" {
		pem, err := os.ReadFile(a.CACert)
		if err != nil {
			return fmt.Errorf("--cacert: %w", err)
		}
		a.config.RootCAs = x509.NewCertPool()
		if !a.config.RootCAs.AppendCertsFromPEM(pem) {
			return fmt.Errorf("--cacert: %s holds no certificate", a.CACert)
		}
	}
	if a.Cert == "" && a.Key != "" {
		return errors.New("--key needs --cert")
	}
	if a.Cert != "" {
		own, err := tls.LoadX509KeyPair(a.Cert, cmp.Or(a.Key, a.Cert))
		if err != nil {
			return fmt.Errorf("--cert %s: %w", a.Cert, err)
		}
		a.config.Certificates = []tls.Certificate{own}
	}
	return nil
}

// Named reports whether the user has named a node, with --addr or in the environment.
func (a *Access) Named() bool { return a.named }

// ParseAddr checks a node's address, and returns it as net.Dial wants it. redis-cli and CLUSTER
// NODES write IPv6 addresses without brackets.
func ParseAddr(text string) (string, error) {
	addr := strings.TrimSpace(text)
	if i := strings.LastIndex(addr, ":"); i > 0 && net.ParseIP(addr[:i]) != nil {
		addr = net.JoinHostPort(addr[:i], addr[i+1:])
	}
	host, port, err := net.SplitHostPort(addr)
	number, wrong := strconv.ParseUint(port, 10, 16)
	if err != nil || wrong != nil || number == 0 || strings.ContainsAny(host, "/@ ") {
		return "", fmt.Errorf("%q is not HOST:PORT", text)
	}
	return net.JoinHostPort(cmp.Or(host, "127.0.0.1"), fmt.Sprint(number)), nil
}

// Arguments returns the flags with which a suggested command connects as this one does. They lack
// the address and the password. redis-cli takes them too.
func (a *Access) Arguments() (words []string) {
	add := func(flag, value string) {
		if value != "" {
			words = append(words, flag, value)
		}
	}
	add("--user", a.User)
	if !a.TLS {
		return words
	}
	words = append(words, "--tls")
	add("--cacert", a.CACert)
	add("--cert", a.Cert)
	add("--key", cmp.Or(a.Key, a.Cert))
	add("--sni", a.SNI)
	if a.Insecure {
		words = append(words, "--insecure")
	}
	return words
}

// FlagsFor returns the flags with which a suggested command reaches addr, but for the password.
func (a *Access) FlagsFor(addr string) string {
	words := append([]string{"--addr", addr}, a.Arguments()...)
	for i, word := range words {
		words[i] = show.Quote(word)
	}
	return strings.Join(words, " ")
}

// RedisCLI returns the flags that redis-cli needs to connect, each followed by a space.
func (a *Access) RedisCLI() (words string) {
	if a.Password != "" {
		words = "--askpass "
	}
	for _, word := range a.Arguments() {
		words += show.Quote(word) + " "
	}
	return words
}
