package main

import (
	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/cmd/redoubt-server/web"
)

// shown returns what http-port shows of a node.
func shown(n *node.Node) web.Node {
	return web.Node{
		Frontend: n.Frontend,
		Ready:    func() (string, bool) { return "ready", n.Err() == nil },
		Routes:   []web.Route{},
	}
}
