package node

import (
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/resp/server"
)

// What clients meet while a node starts.
//
// The client ports open before the groups' files are read, and clients wait in the listeners'
// queues. A start that ends within quietStart shows them nothing else. After that time they are let
// in, and the frontend answers LOADING (resp/server/loading.go).
//
// Nobody is let in before the node has asked its peers for a newer map, since the users may have
// changed. After a slow start it asks again: its group may have been recovered meanwhile.

const quietStart = time.Second

// Loading says whether this node loads its keys.
func (n *Node) Loading() server.Loading {
	if !n.started.Load() {
		return server.Starting
	}
	if g := n.shard.Member(); g != nil && g.Loads() {
		return server.LoadingKeys
	}
	return server.Loaded
}

// WhenLoaded calls f once the node no longer answers LOADING, unless it stops before that.
func (n *Node) WhenLoaded(f func()) {
	n.Background(func() {
		if n.Until(n.Ctx, func() bool { return n.Loading() == server.Loaded }) {
			f()
		}
	})
}

// entrance keeps clients waiting until open is called.
type entrance struct {
	opened chan struct{}
	open   func()
}

func newEntrance() entrance {
	opened := make(chan struct{})
	return entrance{opened, sync.OnceFunc(func() { close(opened) })}
}

// admitIfSlow opens e unless the returned function is called within quietStart. That function
// reports whether it came too late. It may be called only once.
func (n *Node) admitIfSlow(e entrance) (stop func() (slow bool)) {
	timer := time.AfterFunc(quietStart, func() {
		n.Log.Info("loading the keys: clients get LOADING meanwhile")
		n.membership.FetchMapAtStart()
		e.open()
	})
	return func() bool {
		if timer.Stop() {
			return false
		}
		<-e.opened
		return true
	}
}

// load opens the client ports, runs start, and then has the frontend serve all commands.
func (n *Node) load(start func() error) error {
	e := newEntrance()
	err := n.openClientPorts(e.opened)
	slow := false
	if err == nil {
		stop := n.admitIfSlow(e)
		err = start()
		slow = stop()
	}
	if err != nil {
		n.Cancel() // so that the ports close without serving
		e.open()
		return err
	}
	finish := func() {
		n.membership.FetchMapAtStart()
		n.frontend.Store(n.server)
		n.started.Store(true)
		e.open()
	}
	if slow || len(n.topology.Map().Nodes()) < 2 {
		finish()
	} else {
		n.Goroutines.Go(finish) // silent peers do not hold up the start
	}
	return nil
}
