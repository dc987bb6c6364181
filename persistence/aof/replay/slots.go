package replay

import (
	"fmt"
	"maps"
	"slices"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Redis 8.4 and Valkey 9 move slots as a whole, and log commands about that. The node that has
// given slots away drops their keys with one command. A node of Valkey that takes slots logs their
// keys between these two:
//
//	CLUSTER SYNCSLOTS ESTABLISH SOURCE node NAME job SLOTSRANGE first last ...
//	CLUSTER SYNCSLOTS FINISH STATE success|failed NAME job
//
// Before a failure it logs the deletion of the keys. If the file ends first, the keys are still the
// other node's, and may be incomplete here. Valkey drops them at its start, and so does the replay.

// syncSlots notes which slots are arriving.
func (s *scanner) syncSlots(args [][]byte) {
	var job string
	var bounds [][]byte
	for at := 3; at+1 < len(args); at += 2 {
		switch {
		case command.EqualFold(args[at], "NAME"):
			job = string(args[at+1])
		case command.EqualFold(args[at], "SLOTSRANGE"):
			for at++; at < len(args) && !command.IsAny(args[at], "NAME", "SOURCE"); at++ {
				bounds = append(bounds, args[at])
			}
			at -= 2
		}
	}
	if command.EqualFold(args[2], "ESTABLISH") {
		s.arriving[job] = parseSlots(bounds)
	} else if command.EqualFold(args[2], "FINISH") {
		delete(s.arriving, job)
	}
}

// dropArriving drops the keys of the slots that have not arrived at the end of the files.
func (s *scanner) dropArriving() error {
	for _, job := range slices.Sorted(maps.Keys(s.arriving)) {
		slots := s.arriving[job]
		args := [][]byte{[]byte("TRIMSLOTS"), []byte("RANGES"), fmt.Append(nil, len(slots))}
		for _, r := range slots {
			args = append(args, fmt.Append(nil, r.Start), fmt.Append(nil, r.End))
		}
		if err := s.to.step(step{place: place{file: s.file}, args: args}); err != nil {
			return err
		}
		s.Notes = append(s.Notes, fmt.Sprintf("slots %s were still moving to this server: their keys "+
			"are left out, as by Valkey, since their former master has them",
			slotmap.FormatRanges(slots)))
	}
	return nil
}

// flushedSlots reads the commands with which a node drops the keys of slots that it has given away:
// TRIMSLOTS RANGES n first last ... of Redis, and CLUSTER FLUSHSLOT slot [mode] of Valkey.
func flushedSlots(args [][]byte) (slots []slotmap.Range, ok bool) {
	switch {
	case len(args) < 3:
	case command.EqualFold(args[0], "TRIMSLOTS") && command.EqualFold(args[1], "RANGES"):
		slots = parseSlots(args[3:])
	case command.EqualFold(args[0], "CLUSTER") && command.EqualFold(args[1], "FLUSHSLOT"):
		slots = parseSlots([][]byte{args[2], args[2]})
	}
	return slots, len(slots) > 0
}

// parseSlots reads pairs of a first and a last slot. It returns nil if one is wrong.
func parseSlots(bounds [][]byte) (slots []slotmap.Range) {
	var a command.Args
	for ; len(bounds) > 1; bounds = bounds[2:] {
		first := a.IntIn(bounds[0], 0, slotmap.SlotCount-1)
		last := a.IntIn(bounds[1], first, slotmap.SlotCount-1)
		if a.Failed() {
			return nil
		}
		slots = append(slots, slotmap.Range{Start: uint16(first), End: uint16(last)})
	}
	return slots
}
