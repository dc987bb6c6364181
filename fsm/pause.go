package fsm

import "github.com/redoubtdb/redoubt/slotmap"

// The pause of expiry. A program that copies the stream of another server is always a little
// behind. A key that expired here by the clock would be lost if its renewal is still in that
// stream. So the program pauses expiry, and deletes keys when the other server does.
//
//  1. EXPIRY PAUSE puts a named pause with a lease into the map (slotmap/pauses.go), and returns
//     when every group with slots has logged it (resp/server/expiry.go). The metadata leader
//     removes a pause that is not renewed (metaraft/pauses.go). So the map alone says whether a
//     pause is unbroken, and no two clocks are compared.
//  2. A group's leader follows the map with a tick that carries a Pause, and takes on no slot
//     before that (shardgroup/lead.go). The Pause has the map's fence, so a leader with an older
//     map cannot undo it.
//  3. That tick first deletes what has expired, and pauses only if nothing is left: a client may
//     have seen that those keys are gone.
//  4. During the pause the time by which keys and fields expire is 0 (expiryTime). The log time
//     goes on, so relative times and the time-outs of waiters are right. An absolute time in the
//     past is stored as it is; a relative one of 0 or less deletes, as always.

// Pause says whether expiry is paused, according to a map with that fence.
type Pause struct {
	Fence uint64
	On    bool
}

// PauseOf returns what a map asks of the groups.
func PauseOf(m *slotmap.Map) Pause { return Pause{Fence: m.Fence, On: len(m.Pauses()) > 0} }

// Lacks reports whether a group whose log has p must still log wanted. A pause that goes on is
// logged again with each newer fence, since a map in between may have had none.
func (p Pause) Lacks(wanted Pause) bool {
	return wanted != p && wanted.Fence >= p.Fence && (wanted.On || p.On)
}

// number encodes p for ticks, snapshots and an atomic variable; 0: there never was a pause.
func (p Pause) number() uint64 {
	if p.On {
		return p.Fence<<1 | 1
	}
	return p.Fence << 1
}

func pauseFrom(number uint64) Pause { return Pause{Fence: number >> 1, On: number&1 != 0} }

// Pause returns what the applied entries say of the pause of expiry.
func (m *Machine) Pause() Pause { return pauseFrom(m.status.pause.Load()) }

// expiryTime returns the time by which keys and fields expire at the time now.
func (p Pause) expiryTime(now int64) int64 {
	if p.On {
		return 0
	}
	return now
}

// expiryNow is the time by which keys and fields expire in the machine's state.
func (m *Machine) expiryNow() int64 { return m.Pause().expiryTime(m.Now()) }

// followPause adopts the Pause of a tick. A pause begins only if no expired key is left.
func (m *Machine) followPause(wanted Pause) {
	if _, _, due := m.keys.Due(m.expiryNow()); m.Pause().Lacks(wanted) && !(due && wanted.On) {
		m.status.pause.Store(wanted.number())
		m.run.ctx.ExpiryPaused = wanted.On
	}
}
