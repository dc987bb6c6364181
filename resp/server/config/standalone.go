package config

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// Bounds of standalone-timeout.
const (
	minStandaloneTimeoutMilli = 100
	maxStandaloneTimeoutMilli = 3_600_000
)

// standaloneDatabases is the default of databases on a node with a standalone port, as in a
// standalone Redis.
const standaloneDatabases = "16"

// Standalone is the ports on which a node is one standalone Redis, backed by the whole cluster.
type Standalone struct {
	Port, TLSPort int           // 0: none
	SentinelPort  int           // 0: none
	Timeout       time.Duration // how long a command waits for a master
	MasterNames   []string      // under which the Sentinel port lists and announces the master

	// Alone is cluster-enabled no: Port and TLSPort are port and tls-port, and there is neither a
	// cluster port nor a bus port.
	Alone bool
}

// Open reports whether the node has a standalone port. One that is alone may have only unixsocket.
func (s Standalone) Open() bool { return s.Port != 0 || s.TLSPort != 0 || s.Alone }

func standaloneDirectives() []directive {
	return []directive{
		integer("standalone-port", "0", 0, maxPort).with(immutable),
		integer("standalone-tls-port", "0", 0, maxPort).with(immutable),
		integer("standalone-timeout", "30000", minStandaloneTimeoutMilli, maxStandaloneTimeoutMilli),
		integer("sentinel-port", "0", 0, maxPort).with(immutable),
		integer("sentinel-announce-port", "0", 0, maxPort),
		special("sentinel-master-names", "mymaster", parseMasterNames),
	}
}

// maxMasterNamesBytes bounds sentinel-master-names.
const maxMasterNamesBytes = 1024

// parseMasterNames admits no blank or comma in a name: messages and INFO use them as separators.
func parseMasterNames(_ string, words []string) (string, error) {
	names := strings.Join(words, " ")
	valid := regexp.MustCompile(`^[\w.:-][\w.: -]*$`)
	if len(names) > maxMasterNamesBytes || !valid.MatchString(names) {
		return "", refusal("it takes names of letters, digits and any of _.:-, up to 1024 bytes in all")
	}
	return names, nil
}

func (c *Config) standalone() Standalone {
	s := Standalone{
		Port: c.int("standalone-port"), TLSPort: c.int("standalone-tls-port"),
		SentinelPort: c.int("sentinel-port"),
		MasterNames:  c.words("sentinel-master-names"),
		Timeout:      c.span("standalone-timeout", time.Millisecond),
	}
	if s.Alone = !c.bool("cluster-enabled"); s.Alone {
		s.Port, s.TLSPort = c.int("port"), c.int("tls-port")
	}
	return s
}

// ConcernsKeys reports whether a directive, in any spelling, says how masters treat keys and
// scripts, and not how a node treats its clients, files or peers.
func (c *Config) ConcernsKeys(name string) bool {
	i, ok := c.reg.find(strings.ToLower(name))
	named := func(d directive) bool { return d.name == c.reg.list[i].name }
	return ok && (slices.ContainsFunc(dataDirectives(), named) || slices.Contains([]string{
		"maxmemory", "maxmemory-policy", "maxmemory-samples", "lfu-log-factor", "lfu-decay-time",
		"busy-reply-threshold", "notify-keyspace-events",
	}, c.reg.list[i].name))
}

// defaultMode makes a single server of a node that has unixsocket and no port, unless its mode is
// given: no cluster can do with that.
func (c *Config) defaultMode() {
	i, _ := c.reg.find("cluster-enabled")
	if !c.given[i] && c.clientPort() == 0 && c.str("unixsocket") != "" {
		c.text[i] = "no"
	}
}

// defaultDatabases gives a node with a standalone port its databases, unless their number is given.
func (c *Config) defaultDatabases() {
	if i, _ := c.reg.find("databases"); !c.given[i] && c.standalone().Open() {
		c.text[i] = standaloneDatabases
	}
}

// checkStandalone returns why the standalone, Sentinel and HTTP ports cannot be opened, or nil.
func (c *Config) checkStandalone() error {
	if s := c.Standalone; s.SentinelPort != 0 && s.Port == 0 && s.TLSPort == 0 {
		return errLoneSentinel
	}
	if c.Standalone.Alone && c.int("standalone-port")+c.int("standalone-tls-port") != 0 {
		return errAloneStandalone
	}
	taken := map[int]string{
		c.Cluster.BusPort: "the cluster bus", c.TLS.Port: "tls-port", c.Network.Port: "port",
	}
	for _, name := range []string{
		"standalone-port", "standalone-tls-port", "sentinel-port", "http-port",
	} {
		port := c.int(name)
		if other, ok := taken[port]; ok && port != 0 {
			return fmt.Errorf("%s and %s are both %d: give each a port of its own", name, other, port)
		}
		taken[port] = name
	}
	return nil
}
