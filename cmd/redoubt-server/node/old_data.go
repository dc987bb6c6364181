package node

// An old copy of the data directory under the present config file.
//
// The node would vote with logs that lack what it has acknowledged, and go by a map that is newer
// than its keys. So it counts its starts, first in the data directory and then in the config file,
// and refuses a directory with a lower count. An old config file does no such harm, and passes.
//
// This catches a mistake, and proves nothing: a copy from since the last start passes, and so does
// a copy of both.

// countStart counts a start that has opened the logs. After one that failed earlier, as on damaged
// files, the operator may still go back to a copy from before it.
func (n *Node) countStart() {
	if n.diskRoom() < 0 {
		return // the write would give up the space that is held for identity.json
	}
	if err := n.identity.IncrementStarts(); err != nil {
		n.log.Warn("this start cannot be counted in the node's files", "error", err)
	}
}
