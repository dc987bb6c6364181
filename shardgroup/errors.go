package shardgroup

import "errors"

// Errors that certainly left the state untouched.
var (
	// ErrNotRun is returned when a request certainly did not run and never will;
	// every other error of this block wraps it.
	ErrNotRun = errors.New("shardgroup: not run")
	// ErrNotLeading is returned when this member does not lead its group, or leads
	// it but has not yet applied an entry of its own term.
	ErrNotLeading = notRun("this member does not lead the group")
	// ErrClosed is returned after Close.
	ErrClosed = notRun("the group is closed")
	// ErrTooLarge is returned for a request that does not fit into one entry.
	ErrTooLarge = notRun("the request is larger than an entry may be")
	// ErrNoSpace is returned for a write while the disks have no space for it.
	ErrNoSpace = notRun("no space is left on the disk")
	// ErrNotOwned is returned by reads of a slot whose gate is not open here.
	ErrNotOwned = notRun("the slot is not served by this group")
	// ErrBusy is returned while a script has been running for too long.
	ErrBusy = notRun("a script is running")
	// ErrPending is returned by a read whose slot has waited too long for the settlement of a batch.
	ErrPending = notRun("the slot waits for the outcome of a batch across groups")
	// ErrCrosses is returned by a forwarded read whose script needs the keys of another group.
	ErrCrosses = notRun("the script needs another group")
	// ErrPartEnded is returned for a part that was dropped, has timed out, or did not count.
	ErrPartEnded = notRun("the part has ended")
	// ErrDismissed is returned for a request with scripts whose client is being closed
	// (fsm.Request.Dismissed), and for a blocking command whose client has gone (refuseGone).
	ErrDismissed = notRun("the client is being closed")
	// ErrTunnelEnded is returned for a forwarded request whose tunnel has ended before its entry.
	ErrTunnelEnded = notRun("the tunnel has ended")
	// ErrLevel is returned by OpenTunnel while some node may not know tickets.
	ErrLevel = notRun("not all nodes have been upgraded")
	// ErrNoQuorum is returned by reads when leadership could not be proved, and for a request that
	// timed out before it was proposed.
	ErrNoQuorum = notRun("leadership could not be confirmed")
)

// ErrIndeterminate is returned when a request was handed to Raft and its outcome is
// not known: it may have been applied, may yet be, or may never be.
var ErrIndeterminate = errors.New("shardgroup: the outcome is unknown")

// notRunError is a reason that makes errors.Is(err, ErrNotRun) true.
type notRunError struct{ reason string }

func notRun(reason string) error { return &notRunError{reason} }

func (e *notRunError) Error() string        { return "shardgroup: " + e.reason }
func (e *notRunError) Is(target error) bool { return target == ErrNotRun }
