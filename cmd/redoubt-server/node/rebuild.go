package node

// Refusals of REBUILD-METADATA, which scenarios in jepsen/sim still name.
var (
	ErrMetaHasLeader = replyError("ERR the metadata group has a leader: nothing has to be rebuilt")
	ErrCutOff        = replyError("ERR none of the other nodes answers")
)
