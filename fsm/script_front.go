package fsm

import (
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
)

// FrontCall is a script's call of a command that only the frontend has, such as INFO. The script's
// user may run it. Op.Front writes one reply into W. It is called with the machine's locks held, so
// it must return soon whatever else waits for them. The fields are valid only until then.
type FrontCall struct {
	Spec      *command.Spec
	Args      [][]byte
	Database  uint32
	Forwarded bool // Op.Forwarded
	Keys      HeldKeys
	W         *resp.Writer
}

// callFront is call for a command of the frontend. Nothing of it is recorded.
func (r *runner) callFront(spec *command.Spec, args [][]byte, w *resp.Writer) {
	mark, database := w.Len(), r.ctx.Database
	r.front(FrontCall{spec, args, database, r.forwarded, HeldKeys{r.m}, w})
	r.tellCall(Called{spec, args, database, w.Bytes()[mark:], false})
}

// HeldKeys are the keys as a running script sees them, with its own writes. It takes no lock: the
// script has Machine.applying, and may have the slot's. A slot that is not served counts as empty.
type HeldKeys struct{ m *Machine }

// CountKeysInSlot is Machine.CountKeys.
func (h HeldKeys) CountKeysInSlot(database uint32, slot uint16) int {
	if !h.m.serves(slot) {
		return 0
	}
	return h.m.keys.Slot(slot).In(database).Len()
}

// BytesInSlot is Machine.SlotBytes.
func (h HeldKeys) BytesInSlot(slot uint16) int64 {
	if !h.m.serves(slot) {
		return 0
	}
	return h.m.keys.Slot(slot).Bytes()
}

// KeysInSlot is Machine.SlotKeys.
func (h HeldKeys) KeysInSlot(database uint32, slot uint16, n int) [][]byte {
	n = min(n, h.CountKeysInSlot(database, slot))
	return appendKeys(make([][]byte, 0, n), h.m.keys.Slot(slot).In(database), n)
}

// appendKeys appends keys of d until there are n.
func appendKeys(keys [][]byte, d *keyspace.Dict, n int) [][]byte {
	d.Each(func(key []byte, _ keyspace.Value, _ int64) bool {
		if len(keys) >= n {
			return false
		}
		keys = append(keys, key)
		return true
	})
	return keys
}
