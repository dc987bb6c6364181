package fsm

import (
	"math"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What a coordinator asks of a part, and what it is told. Both travel as bytes:
//
//	step:    kind, database, arguments, and by its kind:
//	         a command: flags, loans if flagged; a loan: share; a watch: exists, revision, id
//	result:  status, reply as a string, errors, slots; by its status: a loan, or keys as arguments

// StepKind says what a step does. The numbers are on the bus.
type StepKind uint8

// The kinds of steps.
const (
	StepCommand    StepKind = iota // runs the arguments
	StepLend                       // lends the key that is the first; the second is for ShareMember
	StepWatch                      // compares the key with a watch
	StepSetAlarm                   // of the key
	StepClearAlarm                 // likewise
	StepShares                     // the steps from here on are of further ops: see Crowded
)

// StepFlags are the options of a command.
type StepFlags uint8

// The options.
const (
	StepRESP3     StepFlags = 1 << iota
	StepNoTouch             // see Op.NoTouch
	StepAllowFull           // it runs even if memory is full
	StepTries               // it is undone at once
	StepWaits               // its result is Waited if it would wait; it must read one stream
	StepBorrows             // it has loans, which may be none
)

// Step is one thing that a part does.
type Step struct {
	Kind     StepKind
	Database uint32
	Args     [][]byte // at least one
	Flags    StepFlags
	Loans    []command.Loan
	Share    command.Share
	Watch    Watch // without its key and database
}

// AppendTo appends the step's encoding.
func (s *Step) AppendTo(b []byte) []byte {
	e := Encoder{buf: b}
	e.numbers(uint64(s.Kind), uint64(s.Database))
	e.arguments(s.Args)
	switch s.Kind {
	case StepCommand:
		if e.number(uint64(s.Flags)); s.Flags&StepBorrows != 0 {
			e.loans(s.Loans)
		}
	case StepLend:
		e.number(uint64(s.Share))
	case StepWatch:
		e.bool(s.Watch.Exists)
		e.numbers(s.Watch.Rev, s.Watch.ID)
	}
	return e.buf
}

// step reads a step into s, whose memory it uses again.
func (d *decoder) step(s *Step) {
	*s = Step{Kind: StepKind(d.upTo(uint64(StepShares))), Database: d.database(), Args: s.Args[:0]}
	for range d.count() {
		s.Args = append(s.Args, d.bytes())
	}
	if len(s.Args) == 0 {
		d.fail()
		return
	}
	switch s.Kind {
	case StepCommand:
		if s.Flags = StepFlags(d.upTo(uint64(2*StepBorrows - 1))); s.Flags&StepBorrows != 0 {
			s.Loans = d.loans()
		}
	case StepLend:
		s.Share = command.Share(d.upTo(uint64(command.ShareMember)))
	case StepWatch:
		s.Watch = Watch{Key: s.Args[0], Database: s.Database, Exists: d.bool(), Rev: d.number(),
			ID: d.number()}
	}
}

// Status says what became of a step. The numbers are on the bus.
type Status uint8

// The statuses. After Refused, Failed or Crowded the batch must not commit.
const (
	Done    Status = iota
	Refused        // a slot is not served here
	Failed         // the reply is the text of an error for the whole op
	Lent           // see Result.Loan
	Changed        // the watched key has
	Waited         // the reply is the id behind which the command waits
	Lacks          // the command is undone, and needs loans of Result.Keys too
	Crowded        // the only result of a Run whose ops have too large results together
)

// Result is what became of a step.
type Result struct {
	Status Status
	Reply  []byte
	Errors int // in the reply
	Slots  int // after a command over all slots: how many the group serves
	Loan   command.Loan
	Keys   [][]byte
}

func (e *Encoder) result(r *Result) {
	e.number(uint64(r.Status))
	e.bytes(r.Reply)
	e.numbers(uint64(r.Errors), uint64(r.Slots))
	switch r.Status {
	case Lent:
		e.loan(&r.Loan)
	case Lacks:
		e.arguments(r.Keys)
	}
}

// Decode reads the result with which b begins, or returns ErrCorrupt. The result aliases b.
func (r *Result) Decode(b []byte) (rest []byte, err error) {
	d := decoder{rest: b}
	r.Status, r.Reply = Status(d.upTo(uint64(Crowded))), d.bytes()
	r.Errors, r.Slots = int(d.upTo(math.MaxInt32)), int(d.upTo(slotmap.SlotCount))
	switch r.Status {
	case Lent:
		r.Loan = d.loan()
	case Lacks:
		r.Keys = d.strings()
	}
	return d.rest, d.err()
}
