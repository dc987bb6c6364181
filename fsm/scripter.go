package fsm

import (
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
)

// Scripter runs the ops of a batch that need no group, and scripts whose keys are in several. It is
// a machine without keys, whose scripts' calls with keys go to a Remote. One goroutine at a time
// may use it.
type Scripter struct{ m *Machine }

// Remote runs a script's call in the groups of its keys, and writes one reply. allowFull says that
// it runs even if memory is full. If Remote reports false the script is interrupted.
type Remote func(call *Op, allowFull bool, w *resp.Writer) bool

// NeedsGroup reports whether a command other than a script looks at keys.
func NeedsGroup(s *command.Spec, args [][]byte) bool {
	if allSlots(s) {
		return true
	}
	var room [8]int
	keys, err := s.AppendKeyPositions(room[:0], args)
	return err == nil && len(keys) > 0 && !s.Flags.Has(command.PubSub) && !scripting(s)
}

// NewScripter returns a Scripter with the commands and settings of m.
func (m *Machine) NewScripter() *Scripter {
	own := New(Options{Table: m.table, Events: m.events, Databases: m.limit, Clock: m.clock,
		Panicked: m.panicked})
	own.keys.ReportTo(nil)
	return &Scripter{own}
}

// Script is a run of a Scripter. The caller sets the first fields.
type Script struct {
	Header Header // its level, time and seed
	Remote Remote
	Behind *Place            // see Message.After
	Begins func(*Evaluation) // is given the means to stop it

	Messages  []Message
	AbortedBy string // the error if it was cut short: then its batch must not commit
}

// Run runs a command into w.
func (s *Scripter) Run(op *Op, w *resp.Writer, run *Script) {
	e, ended := s.m.begin(true, nil)
	defer ended()
	defer s.m.beginEvaluation(run.Header, e)()
	run.Begins(e)
	r, out := &s.m.run, &effects{}
	r.recording, r.remote, r.behind, r.abortedBy, r.obstacle = out, run.Remote, run.Behind, "", Served
	if !op.IsWrite() {
		r.asReader()
		defer r.asWriter()
	}
	from := w.Len()
	r.tryOp(op, w)
	run.Messages, run.AbortedBy = out.messages, r.abortedBy
	if text := errorFrom(w, from); text == resp.ErrPanicked {
		run.AbortedBy = text
	}
	r.remote, r.behind, r.lookups = nil, nil, lookups{}
}

// callRemote is call for a Scripter.
func (r *runner) callRemote(spec *command.Spec, args [][]byte, w *resp.Writer) {
	mark, database := w.Len(), r.ctx.Database
	call := Op{Spec: spec, Args: args, Slot: ManySlots, Database: database}
	if !r.remote(&call, r.ctx.AllowFull || r.recording.number > r.before, w) {
		w.Truncate(mark)
		w.Error(r.interrupt(Crosses))
		return
	}
	if logged(spec) {
		r.recording.number++ // a script that has begun to write may go on: see denied
	}
	r.tellCall(Called{spec, args, database, w.Bytes()[mark:], false})
}
