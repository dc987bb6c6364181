package local

import (
	"cmp"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
)

// Besides its cluster port each node gets further ports: a standalone, a Sentinel and an HTTP port.
// They lie at one, two and three times a distance above the cluster port, which is saved with the
// directives. A cluster that an earlier release has formed has none, until it is asked for: other
// programs may have those ports.

const (
	offsetFlag    = "standalone-offset"
	defaultOffset = 100
	maxOffset     = 4999
	// portLimit is how long a port may take to become free: a process that was just killed may
	// still have it.
	portLimit = time.Second
)

// furtherPorts returns the directives for those ports, by their distance.
func (c *Cluster) furtherPorts() []string {
	if c.offset == 0 {
		return nil
	}
	return []string{c.standaloneDirective(), "sentinel-port", "http-port"}
}

func (c *Cluster) standaloneDirective() string {
	if c.access.TLS {
		return "standalone-tls-port"
	}
	return "standalone-port"
}

// portArgs are a node's arguments for its ports, and for TLS.
func (c *Cluster) portArgs(port int) (args []string) {
	for i, directive := range c.furtherPorts() {
		args = append(args, "--"+directive, strconv.Itoa(port+(i+1)*c.offset))
	}
	a := c.access
	if !a.TLS {
		return append(args, "--port", strconv.Itoa(port))
	}
	args = append(args, "--port", "0", "--tls-port", strconv.Itoa(port),
		"--tls-cert-file", absolute(a.Cert), "--tls-key-file", absolute(cmp.Or(a.Key, a.Cert)))
	if a.CACert == "" {
		return append(args, "--tls-auth-clients", "no")
	}
	return append(args, "--tls-ca-cert-file", absolute(a.CACert))
}

// absolute makes a path absolute, since the server runs in another directory.
func absolute(path string) string {
	if whole, err := filepath.Abs(path); err == nil {
		return whole
	}
	return path
}

// checkPorts returns an error if a port that a node would open is taken.
func (c *Cluster) checkPorts(port int) error {
	for _, p := range []int{port, port + access.BusOffset} {
		if err := awaitPort(p); err != nil {
			return fmt.Errorf("port %d is in use, and not by the node of %s (%w): "+
				"give -port for another first port", p, c.dir, err)
		}
	}
	for i, directive := range c.furtherPorts() {
		if slices.Contains(c.extra, "--"+directive) { // the user's value counts
			continue
		}
		p := port + (i+1)*c.offset
		if err := awaitPort(p); err != nil {
			return fmt.Errorf("the node on port %d cannot have %s %d (%w): give -%s for other "+
				"ports, or 0 for none", port, directive, p, err, offsetFlag)
		}
	}
	return nil
}

// awaitPort waits until a port is free, but not for long.
func awaitPort(port int) error {
	for began := time.Now(); ; time.Sleep(access.PollInterval) {
		l, err := net.Listen("tcp", addrOf(port))
		if err == nil {
			return l.Close()
		}
		if time.Since(began) > portLimit {
			return err
		}
	}
}

// portList formats ports, as a range if they are consecutive.
func portList(ports []int) string {
	first, last := ports[0], ports[len(ports)-1]
	if len(ports) == 1 {
		return fmt.Sprintf("port %d", first)
	}
	if last-first == len(ports)-1 {
		return fmt.Sprintf("ports %d to %d", first, last)
	}
	return "ports " + strings.Trim(fmt.Sprint(ports), "[]")
}
