package model

import (
	"strings"
	"testing"
)

var (
	transfer    = Batch{Anchor: 0, Slots: 0b011, Writes: 0b011}
	otherAnchor = Batch{Anchor: 1, Slots: 0b011, Writes: 0b011}
	readBoth    = Batch{Anchor: 0, Slots: 0b011}
	copyOver    = Batch{Anchor: 0, Slots: 0b011, Writes: 0b001}
	notAtAnchor = Batch{Anchor: 0, Slots: 0b110, Writes: 0b010}
)

func within(groups int, budget Budget, batches ...Batch) Bounds {
	return Bounds{Groups: groups, Batches: batches, Budget: budget}
}

// The bounds of TestProtocol. TestMistakes shows that they are wide enough for each mistake.
var (
	powerLoss = within(2, Budget{Elections: 2, PowerLosses: 1, Barriers: 2}, transfer)
	lostWrite = within(2, Budget{Elections: 1, PowerLosses: 1, Barriers: 1, Writes: 1}, transfer)
	clients   = within(2, Budget{Elections: 2, Barriers: 1, Writes: 1, Releases: 1}, copyOver)
	three     = within(3, Budget{Elections: 1, Barriers: 2, Writes: 1}, notAtAnchor)
	reader    = within(2, Budget{Elections: 1, Writes: 1}, transfer, readBoth)
	twice     = within(2, Budget{PowerLosses: 1, Barriers: 2}, transfer, transfer)
	anchors   = within(2, Budget{Elections: 1, Barriers: 1}, transfer, otherAnchor)
)

func holds(t *testing.T, all map[string]Bounds) {
	for name, bounds := range all {
		t.Run(name, func(t *testing.T) {
			r := Search(bounds)
			t.Logf("%d states", r.States)
			if r.Violation != "" {
				t.Fatalf("%s:\n%s", r.Violation, strings.Join(r.Trace, "\n"))
			}
			if !r.Completed {
				t.Error("the batches never complete")
			}
		})
	}
}

func TestProtocol(t *testing.T) {
	holds(t, map[string]Bounds{"power loss": powerLoss, "a lost write": lostWrite,
		"single clients": clients, "three groups": three, "a batch that reads": reader,
		"two batches": twice, "two anchors": anchors})
}

// Each kind of fault meets the others, and two batches.
func TestProtocolInWideBounds(t *testing.T) {
	all := Budget{Elections: 2, PowerLosses: 1, Barriers: 2, Writes: 1, Releases: 1}
	faults := Budget{Elections: 1, PowerLosses: 1, Barriers: 2}
	holds(t, map[string]Bounds{
		"one batch":          within(2, all, transfer),
		"three groups":       within(3, faults, notAtAnchor),
		"two batches":        within(2, faults, transfer, copyOver),
		"two anchors":        within(2, faults, transfer, otherAnchor),
		"a batch that reads": within(2, Budget{PowerLosses: 1, Writes: 1}, transfer, readBoth),
	})
}

// Without any one of these rules, the search finds a violation. -v shows how.
func TestMistakes(t *testing.T) {
	for _, c := range []struct {
		name    string
		mistake Mistake
		bounds  Bounds
		want    string
	}{
		{"no term check of the decision", DecisionOfAnyTerm, lostWrite, "stale read"},
		{"barrier not synced", BarrierNotSynced, powerLoss, "committed and aborted"},
		{"answer without barrier", AnswerWithoutBarrier, powerLoss, "committed and aborted"},
		{"anchor's part after the intents", AnchorOpensLate, three, "committed and aborted"},
		{"read of a pending slot", ReadOfPendingSlot, powerLoss, "a read is stale"},
		{"part beside an intent", PartBesideIntent, reader, "replies with a stale read"},
		{"release of a pending slot", ReleaseOfPendingSlot, clients, "pending slot is released"},
		{"no proof at confirm", ConfirmWithoutProof, reader, "replies with a stale read"},
		{"reading part without an intent", ReaderWithoutIntent, clients, "commits with a stale"},
		{"any opening of a part", AnyOpening, powerLoss, "lost or doubled"},
		{"anchor's part in any term", AnchorOpensInAnyTerm, powerLoss, "sent again"},
		{"resolve not synced", ResolveNotSynced, powerLoss, "sent again"},
		{"resolve beside the batch", ResolveBesideBatch, powerLoss, "sent again"},
	} {
		t.Run(c.name, func(t *testing.T) {
			c.bounds.Mistake = c.mistake
			r := Search(c.bounds)
			t.Logf("after %d states:\n%s", r.States, strings.Join(r.Trace, "\n"))
			if !strings.Contains(r.Violation, c.want) {
				t.Errorf("found %q, want %q", r.Violation, c.want)
			}
		})
	}
}
