package server

import (
	"sync"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp/server/poll"
)

// A client that has hung up must not get an element that is pushed afterwards: nobody would receive
// it. Conn.end withdraws its wait, but a push that follows the close at once would be in the log
// sooner. So whoever is about to submit writes first submits a withdrawal for each hang-up that is
// known:
//
//   - The event loop learns of them from its poller, before the turns of a pass (Conn.HungUp).
//   - A connection with a goroutine is watched from its first blocking command on. Each request
//     asks for the hang-ups among these (hangups.withdraw).
//
// The group keeps that order (splitAtWithdrawals in shardgroup). Nobody waits for the outcome:
// Conn.end repeats a withdrawal until it has succeeded. That also covers a command which reaches
// the group only after its withdrawal.

// HungUp implements poll.Owner. It runs on the worker, also while the connection is taken.
func (c *Conn) HungUp() {
	if !c.loop.hungUp {
		c.loop.hungUp = true
		c.srv.loop.worker.withdraw(c)
	}
}

// withdraw adds the withdrawal of a client's wait, if it has one, to the requests of this pass.
func (w *worker) withdraw(c *Conn) {
	if client := c.shared.waiting.Load(); client != nil {
		w.add(c, withdrawal(client, fsm.EndGone), ignoreOutcome)
		w.urgent = true
	}
}

func ignoreOutcome(error) {}

// hangups watches the connections that have a goroutine and have sent a blocking command.
type hangups struct {
	inUse   atomic.Bool
	mu      sync.Mutex // guards sockets; also held while submitting, so that no push overtakes
	sockets poll.Hangups
}

// watch is called before each command that may wait for a key.
func (h *hangups) watch(c *Conn) {
	if c.loop.socket != nil || c.blocking.watched {
		return
	}
	h.lock(c)
	defer h.mu.Unlock()
	if h.sockets.Watch(c.box.nc, c.id) {
		c.blocking.watched = true
		h.inUse.Store(true)
	}
}

// withdraw submits the withdrawals of the watched clients that have hung up. c calls it before
// each of its requests.
func (h *hangups) withdraw(c *Conn) {
	if !h.inUse.Load() {
		return
	}
	h.lock(c)
	defer h.mu.Unlock()
	for _, id := range h.sockets.Take() {
		gone := c.srv.client(id)
		if gone == nil {
			continue
		}
		if client := gone.shared.waiting.Load(); client != nil {
			c.yieldLoop()
			c.pipeline.proposes = true // as in pipeline.propose
			gone.submit(withdrawal(client, fsm.EndGone), ignoreOutcome)
			c.pipeline.proposes = false
		}
	}
}

// lock lets other clients be served while c waits: a disk that hangs can block the holder.
func (h *hangups) lock(c *Conn) {
	if !h.mu.TryLock() {
		c.yieldLoop()
		h.mu.Lock()
	}
}

func (h *hangups) close() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.sockets.Close()
}
