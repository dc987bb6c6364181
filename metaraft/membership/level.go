package membership

import (
	"errors"
	"fmt"

	"github.com/redoubtdb/redoubt/slotmap"
)

// What levels mean for a node that starts, and for nodes that meet. slotmap/level.go explains
// levels, and metaraft/level.go how a cluster's level rises.
//
// A node's logs are of the level of its cluster, and so is its config file, whose version says so:
// a build that does not know the level ends at its start, before it has touched anything.
//
// A node can join a cluster whose level its build knows, and is not below that of its own logs. Of
// two nodes that are alone, the one with the lower level moves. A node keeps its level while it
// does not know whether a cluster has added it: that cluster cannot rise before the join has ended.

// LevelWillRise reports whether a node is alone, and its level is about to rise by itself.
func LevelWillRise(m *slotmap.Map, newest slotmap.Level) bool {
	return len(m.Nodes()) == 1 && m.Rises(newest)
}

// mustJoin reports whether a node that is alone has to join the cluster of the other one.
func (h nodeInfo) mustJoin(other nodeInfo) bool {
	switch {
	case h.Known > 1 || other.Known > 1:
		return h.Known == 1
	case h.Level != other.Level:
		return h.Level < other.Level
	case h.Stake != other.Stake:
		return h.Stake < other.Stake
	}
	return other.Node < h.Node
}

// errLogsTooNew is returned when a node's logs are of a higher level than the cluster that it would
// join has.
var errLogsTooNew = errors.New("the cluster's level is below that of the joining node's data")

// checkJoinLevels returns why the levels keep one node from joining the cluster of the other one,
// nil if they do not.
func checkJoinLevels(joiner, other nodeInfo) error {
	if joiner.Level > other.Level {
		return fmt.Errorf("%w: %d, and %d: upgrade all nodes of that cluster first, "+
			"or RESET the joining node", errLogsTooNew, other.Level, joiner.Level)
	}
	return slotmap.CheckLevel(other.Level, joiner.Newest)
}

// checkMeetLevels is checkJoinLevels for whichever of the two nodes has to join. It returns nil if
// the cluster's level is too low now but may be about to rise far enough.
func checkMeetLevels(me, them nodeInfo) error {
	joiner, other := me, them
	if !me.mustJoin(them) {
		joiner, other = them, me
	}
	err := checkJoinLevels(joiner, other)
	if errors.Is(err, errLogsTooNew) && other.Newest >= joiner.Level {
		return nil
	}
	return err
}
