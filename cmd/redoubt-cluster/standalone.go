package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Besides its cluster port each node gets a standalone port, and a Sentinel port. Both lie at a
// distance above the cluster port, which is saved with the directives. A cluster that an earlier
// release has formed has none, until it is asked for: other programs may have those ports.

const (
	offsetFlag    = "standalone-offset"
	defaultOffset = 100
)

// standalonePorts returns the directives of node i for those ports.
func (s *settings) standalonePorts(i int) map[string]int {
	if s.offset == 0 {
		return nil
	}
	return map[string]int{
		s.standaloneDirective(): s.port(i) + s.offset, "sentinel-port": s.port(i) + 2*s.offset,
	}
}

func (s *settings) standaloneDirective() string {
	if s.tls {
		return "standalone-tls-port"
	}
	return "standalone-port"
}

// standaloneArgs returns those directives as arguments, or an error if one of the ports is taken.
func (s *settings) standaloneArgs(i int) (args []string, err error) {
	for directive, port := range s.standalonePorts(i) {
		if err := awaitPort(fmt.Sprint("127.0.0.1:", port)); err != nil {
			return nil, fmt.Errorf("the node on port %d cannot have %s %d (%w): give -%s for other "+
				"ports, or 0 for none", s.port(i), directive, port, err, offsetFlag)
		}
		args = append(args, "--"+directive, strconv.Itoa(port))
	}
	return args, nil
}

// fromStandalonePort reports whether err is a standalone port's answer to a CLUSTER command.
func fromStandalonePort(err error) bool {
	return err != nil && strings.Contains(err.Error(), "cluster support disabled")
}

// printStandalone tells where clients without cluster support connect. It asks the first node,
// which may have been running with other directives.
func (s *settings) printStandalone() {
	port := func(directive string) string {
		reply, err := s.callAny("CONFIG", "GET", directive)
		if err != nil || len(reply.Array()) != 2 || reply.Array()[1].String() == "0" {
			return ""
		}
		return reply.Array()[1].String()
	}
	scheme := "redis"
	if s.tls {
		scheme = "rediss"
	}
	if p := port(s.standaloneDirective()); p != "" {
		fmt.Printf("  any client  %s://127.0.0.1:%s, or redis-cli %s-p %s\n", scheme, p, s.redisCLI(), p)
		all, _ := members(s)
		if len(slices.DeleteFunc(all, func(m member) bool { return len(m.slots) == 0 })) > 1 {
			fmt.Println("              job queues need one master: -masters 1 -replicas 2, in a new -dir")
		}
	}
	if p := port("sentinel-port"); p != "" {
		fmt.Printf("  Sentinel    127.0.0.1:%s, with the master name mymaster\n", p)
	}
}
