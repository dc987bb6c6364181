package main

import (
	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/cmd/redoubt-server/web"
	"github.com/redoubtdb/redoubt/cmd/redoubt-server/web/console"
	"github.com/redoubtdb/redoubt/resp/server/measure"
)

// shown returns what http-port shows of a node.
func shown(n *node.Node) web.Node {
	return web.Node{
		Frontend: n.Frontend,
		Ready:    func() (string, bool) { return "ready", n.Err() == nil },
		Routes: console.Routes(console.Deps{
			Survey: n.Survey, Events: n.Events,
			Slow: func(count int64) []measure.Entry { return n.Frontend().SlowCommands(count) },
		}),
	}
}
