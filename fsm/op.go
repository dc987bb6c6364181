package fsm

import (
	"sync/atomic"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
)

// Values of Op.Slot for ops that do not have exactly one slot.
const (
	NoSlot    int32 = -1 // the op has no keys
	ManySlots int32 = -2 // its keys are in several slots of the group: see slots.go
)

// Op is one command of a client, or one transaction: then Spec is EXEC's and Queue holds the
// commands.
type Op struct {
	Spec *command.Spec
	Args [][]byte
	Slot int32 // of all its keys; NoSlot, ManySlots
	// Database is that of the client. Each command of a transaction has its own.
	Database uint32
	Queue    []Op
	Notes    *Notes // nil: none
	Watch    []Watch
	// WatchGates says that a watched key counts as changed when its slot is not served here.
	// Entries of older versions do not say it.
	WatchGates bool
	// NoTouch says that a read does not count as a use of its keys, for eviction: CLIENT NO-TOUCH.
	NoTouch bool
	// Forwarded says that the op goes through a proxy, and its client takes the keys that it is shown
	// for all keys of the cluster. In an entry the request's ticket says it.
	Forwarded bool
	// Joined says that the command runs only if those before it in its request have: see joined.go.
	Joined bool

	// Reads, if it is set, is called before a script reads something, or before any other read runs.
	// The listener is told of writes when their entry is applied, and by Reads of reads, in the same
	// order.
	Reads func()
	// Calls, if it is set, is told of each command that a script has called, on any goroutine.
	Calls func(Called)
	// Front, if it is set, answers the commands of the frontend that the op's script calls.
	Front func(FrontCall)
	// Debug lets the script call DEBUG (the flag command.Debug), which Front answers. For tests.
	Debug bool
	// Waits says that the command may have to wait for a key. Then it goes through the log, even if
	// it only reads.
	Waits bool

	ran     bool   // the op's script has run at least once
	effects bool   // the op stands for an evaluated request's writes: see items.eachWrite
	base    uint64 // with effects: the last applied index at the time of the evaluation

	serves    bool        // among the writes of effects: serve waiters at this point
	withdraws *withdrawal // see Withdraw
	cross     *crossOp    // nil unless the op belongs to a batch across groups

	// Place marks a command of the frontend. The state machine does not run or log it, but notes
	// where its reply belongs.
	Place *Place
}

// Called is a command that a script has called. Args and Reply are valid only during Op.Calls.
type Called struct {
	Spec     *command.Spec
	Args     [][]byte
	Database uint32
	Reply    []byte
	Refused  bool // it did not run; Spec is nil if there is no such command
}

// Notes are the fields that few ops need: the user of a script, and timings.
type Notes struct {
	Caller command.Caller // the user that runs a script; nil: unrestricted

	// Timed asks the machine to record the command's duration and the size of its reply. Only the
	// member that has the client does so.
	Timed      bool
	Nanos      int64
	ReplyBytes int

	// Used only by the frontend: how many commands this timing represents, and the command as sent.
	Share        int64
	Spec         *command.Spec
	Args         [][]byte
	RequestBytes int

	errorCounted bool
}

// ErrorCounted reports whether the op is a script that has answered with an error of which Calls
// was told. It needs Notes, which the frontend gives to every script for its timing.
func (op *Op) ErrorCounted() bool { return op.Notes != nil && op.Notes.errorCounted }

// SetErrorCounted is for the proxy of a script that has run on another node: see ErrorCounted.
func (n *Notes) SetErrorCounted() { n.errorCounted = true }

func (op *Op) timed() bool { return op.Notes != nil && op.Notes.Timed }

// caller returns the user whose permissions apply to the op's script, or nil if it is unrestricted.
func (op *Op) caller() command.Caller {
	if op.Notes == nil {
		return nil
	}
	return op.Notes.Caller
}

// Place is where the reply to a command of the frontend belongs among those of the state machine.
type Place struct {
	At    int                  // offset in the writer, or NoPlace
	Reply func(w *resp.Writer) // writes it; only the frontend calls it, when the request is answered

	Publishes bool // the command sends a message: see Message.After
}

// NoPlace is the place of a reply that is not sent: the transaction ended before, or has one error
// for all of its commands.
const NoPlace = -1

// Watch is the state of a key when WATCH was called.
type Watch struct {
	Key      []byte
	Database uint32
	Exists   bool
	Rev      uint64
	// Digest is the digest of a stream, or 0 if none is compared. Reading from a consumer group, or
	// acknowledging, changes the value but not the revision, since WATCH must not notice it. An
	// entry may carry a digest from LevelSecond on.
	Digest uint64
	// ID names the watch in the proxy that has made it; else it is 0. It is not logged.
	ID uint64
}

// IsWrite reports whether the op must go through the log.
func (op *Op) IsWrite() bool {
	writes := op.Spec != nil && logged(op.Spec) && !op.Spec.StoresNothing(op.Args)
	if writes || op.Waits || op.withdraws != nil {
		return true
	}
	for i := range op.Queue {
		if op.Queue[i].IsWrite() {
			return true
		}
	}
	return false
}

// Grows reports whether the op may need space: it is a write other than a Withdraw.
func (op *Op) Grows() bool { return op.withdraws == nil && op.IsWrite() }

// logged reports whether a command may change keys. A script may, though COMMAND INFO does not list
// it among the writes.
func logged(s *command.Spec) bool {
	if !s.Runs() {
		return false
	}
	return s.Flags.Has(command.Write) ||
		s.Flags.Has(command.MayReplicate) && !s.Flags.Has(command.ReadOnly)
}

// onlyReads reports whether a command with these arguments changes no keys.
func onlyReads(s *command.Spec, args [][]byte) bool { return !logged(s) || s.StoresNothing(args) }

// scripting reports whether a command runs others, which may touch any slot.
func scripting(s *command.Spec) bool { return s.Runs() && s.Flags.Has(command.Script) }

// isExec reports whether the op is a transaction.
func (op *Op) isExec() bool {
	return len(op.Queue) > 0 || len(op.Watch) > 0 || op.Spec != nil && op.Spec.Flags.Has(command.Exec)
}

// name returns the name of the command.
func (op *Op) name() string {
	if op.Spec == nil {
		return "exec" // a transaction decoded from an entry, or a withdrawal
	}
	return op.Spec.Name
}

// SetPlace notes that the replies to the frontend's commands in the op belong at an offset.
func (op *Op) SetPlace(at int) {
	if op.Place != nil {
		op.Place.At = at
	}
	for i := range op.Queue {
		op.Queue[i].SetPlace(at)
	}
}

// MovePlaces shifts the op's places, after its replies were moved to a later offset.
func (op *Op) MovePlaces(by int) {
	if op.Place != nil && op.Place.At != NoPlace {
		op.Place.At += by
	}
	for i := range op.Queue {
		op.Queue[i].MovePlaces(by)
	}
}

// touches reports whether some command of the op satisfies is.
func (op *Op) touches(is func(*command.Spec) bool) bool {
	if op.Spec != nil && is(op.Spec) {
		return true
	}
	for i := range op.Queue {
		if op.Queue[i].touches(is) {
			return true
		}
	}
	return false
}

func allSlots(s *command.Spec) bool { return s.Flags.Has(command.AllSlots) }

// manySlots reports whether the op may look at more than its own slot.
func (op *Op) manySlots() bool {
	return op.Slot < 0 || len(op.Watch) > 0 || op.touches(allSlots) || op.touches(scripting)
}

// Request is what one client waits for: commands to be run in order and the writer of their
// replies.
//
// The submitter and the applier decide by one atomic word who owns it. The applier claims it before
// it touches Ops' memory or W; a submitter that gives up abandons it. Only one of the two succeeds.
type Request struct {
	Ops []Op
	W   *resp.Writer
	// Client identifies the client to the Listener of Options.Events; 0: no client.
	Client int64
	// Refuse answers an op whose slot may not be served here; nothing of it has run.
	Refuse func(w *resp.Writer, op *Op)
	// Waiting is set if the request begins with a command that may wait for a key. Any further ops
	// are Joined.
	Waiting *Waiting
	// Dismissed, if set, reports whether the client is being closed. The group asks before it
	// evaluates the request's scripts, and then refuses the whole request.
	Dismissed func() bool
	// Ticket is set if a proxy has forwarded the request. It then stops at an op that is refused,
	// without a call of Refuse: see Receipt.
	Ticket Ticket
	// Record, if set, is what the request logs in place of ops. It must be the first of its entry.
	Record *Record

	outcome  outcome   // see Receipt
	effects  *effects  // set by Evaluate
	stale    bool      // see Stale
	messages []Message // see Messages
	refusals []Refusal // see Refusals
	skipped  int       // see Skipped
	order    PublishOrder
	state    atomic.Uint32
}

const (
	requestWaiting   = 0
	requestClaimed   = 1
	requestAbandoned = 2
)

// Claim is called by the applier: true means that it may write the replies.
func (r *Request) Claim() bool { return r.state.CompareAndSwap(requestWaiting, requestClaimed) }

// Abandon is called by a submitter that gives up. If it returns true no reply will be written, but
// the applier may still read the flags of Ops, so the request must not be reused. If it returns
// false the request is being applied, and the caller has to wait for it.
func (r *Request) Abandon() bool { return r.state.CompareAndSwap(requestWaiting, requestAbandoned) }

// Claimed reports whether the applier has claimed the request.
func (r *Request) Claimed() bool { return r.state.Load() == requestClaimed }

// Reset makes a request that was answered ready for another use. W, Client and Refuse stay.
func (r *Request) Reset() {
	r.effects, r.stale, r.messages, r.Waiting = nil, false, nil, nil
	r.refusals, r.order, r.Dismissed, r.skipped = nil, PublishOrder{}, nil, 0
	if r.Ticket.Tunnel != 0 {
		r.Ticket, r.outcome = Ticket{}, outcome{}
	}
	clear(r.Ops)
	r.Ops = r.Ops[:0]
	r.state.Store(requestWaiting)
}
