package migrate

import (
	"context"

	"github.com/redoubtdb/redoubt/fsm"
)

// Step is a moment in the life of a migration (doc.go), at which a test may kill, stop
// or delay a node. The steps stand in their order; those of copying repeat.
type Step string

// The steps of a migration, each named for what is just about to happen, or has just happened, on
// the leader of the source or of the target.
const (
	StepSeen      Step = "the target has seen the migration"
	StepAsk       Step = "the target asks for a piece"
	StepRead      Step = "the source reads a piece"
	StepAnswer    Step = "the source answers"
	StepBegin     Step = "the stage is about to begin"
	StepBegun     Step = "the stage has begun"
	StepPiece     Step = "a piece is about to be staged"
	StepStaged    Step = "a piece is staged"
	StepHandOver  Step = "the map is about to hand over"
	StepHanded    Step = "the map hands over"
	StepRelease   Step = "the source is about to release"
	StepReleased  Step = "the source has released"
	StepCounted   Step = "the source has counted its keys"
	StepComplete  Step = "the stage is about to be compared"
	StepCompleted Step = "the stage is complete"
	StepFinish    Step = "the map is about to finish"
	StepFinished  Step = "the map has finished"
	StepOpen      Step = "the target is about to open the slots"
	StepOpened    Step = "the target has opened the slots"
	StepDelete    Step = "the source is about to delete"
	StepDeleted   Step = "the source has deleted"
	StepDrop      Step = "the stage is about to be dropped"
	StepDropped   Step = "the stage is dropped"
)

// Steps returns all steps, in their order.
func Steps() []Step {
	return []Step{
		StepSeen, StepAsk, StepRead, StepAnswer,
		StepBegin, StepBegun, StepPiece, StepStaged,
		StepHandOver, StepHanded, StepRelease, StepReleased, StepCounted,
		StepComplete, StepCompleted, StepFinish, StepFinished, StepOpen, StepOpened,
		StepDelete, StepDeleted, StepDrop, StepDropped,
	}
}

// Probe is how a test takes part in migrations. A node in production has none.
type Probe interface {
	// At is called at each step, on the goroutine that takes it.
	At(Step)
	// Transfer sends a request of the target to the source by calling send, once or more often, at
	// once or later, and returns what the target is to take for the answer.
	Transfer(ctx context.Context, send func(context.Context) ([]byte, error)) ([]byte, error)
}

// Tell tells a probe, which may be nil, of a step; "" is none.
func Tell(p Probe, s Step) {
	if p != nil && s != "" {
		p.At(s)
	}
}

// transferKeys sends a request of a migration.
func (mv *Mover) transferKeys(
	ctx context.Context, send func(context.Context) ([]byte, error),
) ([]byte, error) {
	if mv.Probe != nil {
		return mv.Probe.Transfer(ctx, send)
	}
	return send(ctx)
}

// StageSteps returns the probe's steps before and after an entry that changes a stage.
func StageSteps(s fsm.StageStep) (before, after Step) {
	switch s {
	case fsm.StageBegin:
		return StepBegin, StepBegun
	case fsm.StagePiece:
		return StepPiece, StepStaged
	case fsm.StageComplete:
		return StepComplete, StepCompleted
	case fsm.StageSalvage:
		return "", ""
	}
	return StepDrop, StepDropped
}

// GateSteps returns the probe's steps before and after an entry that changes gates; "" if a
// migration makes no such change.
func GateSteps(changes []fsm.GateChange) (before, after Step) {
	for _, c := range changes {
		switch {
		case c.Came != 0:
			return StepOpen, StepOpened
		case c.Drop:
			return StepDelete, StepDeleted
		case c.Gate == fsm.GateNone && !c.IfEmpty:
			return StepRelease, StepReleased
		}
	}
	return "", ""
}
