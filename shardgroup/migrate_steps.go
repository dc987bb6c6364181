package shardgroup

import (
	"context"

	"github.com/redoubtdb/redoubt/fsm"
)

// MigrationStep is a moment in the life of a migration (migrate.go), at which a test may kill, stop
// or delay a node. The steps stand in their order; those of copying repeat.
type MigrationStep string

// The steps of a migration, each named for what is just about to happen, or has just happened, on
// the leader of the source or of the target.
const (
	StepSeen      MigrationStep = "the target has seen the migration"
	StepAsk       MigrationStep = "the target asks for a piece"
	StepRead      MigrationStep = "the source reads a piece"
	StepAnswer    MigrationStep = "the source answers"
	StepBegin     MigrationStep = "the stage is about to begin"
	StepBegun     MigrationStep = "the stage has begun"
	StepPiece     MigrationStep = "a piece is about to be staged"
	StepStaged    MigrationStep = "a piece is staged"
	StepHandOver  MigrationStep = "the map is about to hand over"
	StepHanded    MigrationStep = "the map hands over"
	StepRelease   MigrationStep = "the source is about to release"
	StepReleased  MigrationStep = "the source has released"
	StepCounted   MigrationStep = "the source has counted its keys"
	StepComplete  MigrationStep = "the stage is about to be compared"
	StepCompleted MigrationStep = "the stage is complete"
	StepFinish    MigrationStep = "the map is about to finish"
	StepFinished  MigrationStep = "the map has finished"
	StepOpen      MigrationStep = "the target is about to open the slots"
	StepOpened    MigrationStep = "the target has opened the slots"
	StepDelete    MigrationStep = "the source is about to delete"
	StepDeleted   MigrationStep = "the source has deleted"
	StepDrop      MigrationStep = "the stage is about to be dropped"
	StepDropped   MigrationStep = "the stage is dropped"
)

// MigrationSteps returns all steps, in their order.
func MigrationSteps() []MigrationStep {
	return []MigrationStep{
		StepSeen, StepAsk, StepRead, StepAnswer,
		StepBegin, StepBegun, StepPiece, StepStaged,
		StepHandOver, StepHanded, StepRelease, StepReleased, StepCounted,
		StepComplete, StepCompleted, StepFinish, StepFinished, StepOpen, StepOpened,
		StepDelete, StepDeleted, StepDrop, StepDropped,
	}
}

// MigrationProbe is how a test takes part in migrations. A node in production has none.
type MigrationProbe interface {
	// At is called at each step, on the goroutine that takes it.
	At(MigrationStep)
	// Transfer sends a request of the target to the source by calling send, once or more often, at
	// once or later, and returns what the target is to take for the answer.
	Transfer(ctx context.Context, send func(context.Context) ([]byte, error)) ([]byte, error)
}

// transferKeys sends a request of a migration.
func (g *Group) transferKeys(
	ctx context.Context, send func(context.Context) ([]byte, error),
) ([]byte, error) {
	if g.dep.Probe != nil {
		return g.dep.Probe.Transfer(ctx, send)
	}
	return send(ctx)
}

// stageSteps returns the probe's steps before and after an entry that changes a stage.
func stageSteps(s fsm.StageStep) (before, after MigrationStep) {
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

// gateSteps returns the probe's steps before and after an entry that changes gates; "" if a
// migration makes no such change.
func gateSteps(changes []fsm.GateChange) (before, after MigrationStep) {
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
