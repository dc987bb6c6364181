package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Texts of the errors of CLUSTER, Redis' own where it has the error. The node gives some of them,
// too: the map may have changed since the command was looked at here.
const (
	errUnknownNodeF    = "ERR Unknown node %s"
	ErrSlotBusyF       = "ERR Slot %d is already busy"
	errSlotFreeF       = "ERR Slot %d is already unassigned"
	errSlotTwiceF      = "ERR Slot %d specified multiple times"
	errSlotRange       = "ERR Invalid or out of range slot"
	errSlotOrderF      = "ERR start slot number %d is greater than end slot number %d"
	errSlotNumber      = "ERR Invalid slot"
	errSlotOrCount     = "ERR Invalid slot or number of keys"
	errSlotNotOwnedF   = "ERR I'm not the owner of hash slot %d"
	errMeetPortF       = "ERR Invalid base port specified: %s"
	errMeetBusPortF    = "ERR Invalid bus port specified: %s"
	errMeetAddressF    = "ERR Invalid node address specified: %s:%s"
	ErrForgetSelf      = "ERR I tried hard but I can't forget myself..."
	ErrForgetMaster    = "ERR Can't forget my master!"
	ErrReplicateSelf   = "ERR Can't replicate myself"
	ErrReplicateSlave  = "ERR I can only replicate a master, not a replica."
	ErrReplicateFull   = "ERR To set a master the node must be empty and without assigned slots."
	errNotMaster       = "ERR The specified node is not a master"
	ErrFailoverMaster  = "ERR You should send CLUSTER FAILOVER to a replica"
	errFailoverUnknown = "ERR I'm a replica but my master is unknown to me"
	ErrFailoverDown    = "ERR Master is down or failed, please use CLUSTER FAILOVER FORCE"
	ErrResetKeys       = "ERR CLUSTER RESET can't be called with master nodes containing keys"
	errEpochF          = "ERR Invalid config epoch specified: %d"
	errEpochOthers     = "ERR The user can assign a config epoch only when the node does not " +
		"know any other node."
	errEpochSet      = "ERR Node config epoch is already non-zero"
	errSetslotMaster = "ERR Please use SETSLOT only with masters."
	errSetslotAction = "ERR Invalid CLUSTER SETSLOT action or number of arguments. " +
		"Try CLUSTER HELP"
	errSetslotTargetF  = "ERR I don't know about node %s"
	errTargetNotMaster = "ERR Target node is not a master"
	errSlotMineF       = "ERR I'm already the owner of hash slot %d"
	errSlotHasKeysF    = "ERR Can't assign hashslot %d to a different node while I still hold " +
		"keys for this hash slot."
	errStillMoving = "ERR slots that SETSLOT or MIGRATE has sent are still on their way: see " +
		"CLUSTER GETSLOTMIGRATIONS"
	errCancelLate   = "ERR too late: slots have changed hands already"
	errSlotStaysF   = "ERR slot %d stays where it is: %s"
	errSlotGivenUpF = "ERR CLUSTER DELSLOTS of slot %d has not ended: try again"
	errSlotNobodysF = "ERR slot %d has no owner: send CLUSTER ADDSLOTS to the node that shall " +
		"have it"
	errLastHolder = "ERR the node to be forgotten holds the only copy of its slots: move them " +
		"first. If it is dead for good, run redoubt-cluster recover (CLUSTER RECOVER)"
	errNotConfirmed = "ERR The change was not confirmed in time; it may still happen"
)

// errorText returns what a client is told of an error of the node.
func errorText(err error) string {
	if busy := (*slotmap.SlotBusyError)(nil); errors.As(err, &busy) {
		return fmt.Sprintf(ErrSlotBusyF, busy.Slot)
	}
	for _, known := range [...]struct {
		err  error
		text string
	}{
		{slotmap.ErrLastHolder, errLastHolder},
		{slotmap.ErrNotEmpty, ErrReplicateFull},
		{slotmap.ErrEpochSet, errEpochSet},
		{slotmap.ErrKnowsOthers, errEpochOthers},
		{context.DeadlineExceeded, errNotConfirmed},
	} {
		if errors.Is(err, known.err) {
			return known.text
		}
	}
	return resp.ErrorText(err)
}

// refusal is an error whose text is sent to the client unchanged, in Redis' wording.
type refusal string

func (r refusal) Error() string { return string(r) }

// answer writes the outcome of a change.
func answer(w *resp.Writer, err error) {
	if err != nil {
		w.Error(errorText(err))
		return
	}
	w.OK()
}

// answerNode is answer for a change that names a node.
func answerNode(w *resp.Writer, id slotmap.NodeID, err error) {
	if errors.Is(err, slotmap.ErrNoNode) {
		w.Errorf(errUnknownNodeF, id)
		return
	}
	answer(w, err)
}

// wrongSyntax answers a wrong number of arguments that the arity does not catch.
func wrongSyntax(w *resp.Writer, args [][]byte) {
	w.Errorf(resp.ErrSyntaxHelpF, args[1], "CLUSTER")
}
