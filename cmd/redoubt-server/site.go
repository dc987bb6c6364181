package main

import (
	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/cmd/redoubt-server/web"
	"github.com/redoubtdb/redoubt/cmd/redoubt-server/web/console"
	"github.com/redoubtdb/redoubt/cmd/redoubt-server/web/metrics"
	"github.com/redoubtdb/redoubt/resp/server/info"
	"github.com/redoubtdb/redoubt/resp/server/measure"
)

// shown returns what http-port shows of a node.
func shown(n *node.Node) web.Node {
	routes := console.Routes(console.Deps{
		Survey: n.Survey, Events: n.Events,
		Slow: func(count int64) []measure.Entry { return n.Frontend().SlowCommands(count) },
	})
	scrape := metrics.Handler(metrics.Deps{
		Info: func() *info.Data { return n.Frontend().Info() }, Report: n.Report, Log: n.Log,
	})
	ready := func() bool { // a fresh node has caught up too, but could only answer CLUSTERDOWN
		r := n.Report()
		return r.Ready && r.Slots.Served+r.Slots.Down > 0
	}
	return web.Node{
		Frontend: n.Frontend, Ready: ready,
		Routes: append(routes,
			web.Route{Pattern: "/metrics", Command: []string{"info"}, Handler: scrape}),
	}
}
