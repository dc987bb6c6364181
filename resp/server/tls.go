package server

import (
	"crypto/tls"
	"errors"
	"net"
	"os"
	"time"

	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/processors"
	"github.com/redoubtdb/redoubt/resp/server/poll"
)

// maxHandshakeBytes bounds what TLS buffers for a client that has not proved anything yet. It
// leaves room for a long chain of certificates.
const maxHandshakeBytes = 48 << 10

// handshakeReadBytes is enough for what most clients send before they wait for an answer.
const handshakeReadBytes = 4 << 10

var errLongHandshake = errors.New("the handshake is too long")

// encryption is the TLS of a connection. It stands above the outbox, so that a client that does not
// read is treated like any other: what TLS writes is gathered here and sent as replies are.
type encryption struct {
	net.Conn    // the client
	owner       *Conn
	tls         *tls.Conn
	sealed      *resp.Writer // not yet sent
	unread      []byte       // received during the handshake, and not yet passed to TLS
	answered    bool         // TLS has written something
	established bool         // the handshake has succeeded
	computes    bool         // a processor of Server.handshakes is held

	handshakeBytes int // read since the last data: parts of a handshake may come at any time
}

// encrypt wraps the connection in TLS. It must be called before the connection is served.
func (c *Conn) encrypt(cfg *tls.Config) {
	e := &encryption{Conn: c.nc, owner: c, sealed: &resp.Writer{}}
	e.tls = tls.Server(e, cfg)
	c.tls, c.nc, c.caller.TLS = e, e.tls, true
}

// handshake runs the handshake. Its last messages are sent by the next read or reply.
func (e *encryption) handshake() error {
	defer e.freeHandshakeProcessor()
	err := e.tls.Handshake()
	e.established = err == nil
	return err
}

// seal takes everything out of w and returns it encrypted.
func (e *encryption) seal(w *resp.Writer) (*resp.Writer, error) {
	_, err := e.tls.Write(w.Bytes())
	recycle(w)
	return e.sealed, err
}

// Write is called by TLS.
func (e *encryption) Write(b []byte) (int, error) {
	e.answered = true
	e.sealed.Raw(b)
	return len(b), nil
}

// Read is called by TLS, at first for a few hundred bytes at a time. During the handshake it reads
// ahead, or a single message would queue for a processor several times.
func (e *encryption) Read(b []byte) (int, error) {
	if e.unread == nil {
		if e.established {
			return e.receive(b)
		}
		buf := make([]byte, handshakeReadBytes)
		n, err := e.receive(buf)
		if n == 0 { // otherwise the next read returns any error again
			return 0, err
		}
		e.unread = buf[:n]
	}
	n := copy(b, e.unread)
	if e.unread = e.unread[n:]; len(e.unread) == 0 {
		e.unread = nil
	}
	return n, nil
}

// receive reads once. It first sends any pending TLS output, such as handshake messages.
//
// A handshake needs no authentication and costs a thousand times as much as a command. So between
// two reads it holds a processor of Server.handshakes, which has only half of them. It also holds
// one of Server.rounds, so that a burst of new connections shares CPU time with the existing ones
// instead of adding to their load.
func (e *encryption) receive(b []byte) (int, error) {
	e.freeHandshakeProcessor()
	if e.sealed.Len() > 0 {
		if err := e.owner.box.send(e.sealed); err != nil {
			return 0, err
		}
	}
	e.owner.freeProcessor()
	if e.handshakeBytes > maxHandshakeBytes {
		return 0, errLongHandshake
	}
	n, err := e.readClient(b)
	e.handshakeBytes += n
	if n > 0 {
		if !e.established && !e.takeHandshakeProcessor() {
			return 0, net.ErrClosed
		}
		e.owner.takeProcessor()
	}
	return n, err
}

// takeHandshakeProcessor waits for a processor of Server.handshakes, and reports whether the
// handshake is to go on.
//
// When thousands of clients connect at once, most time out and try again. If the work went to those
// that have left, none would ever get in. So a handshake that was answered does not queue behind
// all new ones, and a client that has left gets no first answer. One that leaves later is served:
// it may have sent commands.
func (e *encryption) takeHandshakeProcessor() bool {
	s, class := e.owner.srv, processors.First
	if e.answered {
		class = processors.Later
	}
	e.computes = s.handshakes.TakeAs(e.owner.ctx, class)
	return e.computes && !s.clients.closing.Load() && (e.answered || !poll.HasHungUp(e.Conn))
}

// readClient reads from the socket. A handshake does not survive a failed read, so during one it
// reads again after Conn.wake, unless the client is idle or the server closes.
func (e *encryption) readClient(b []byte) (int, error) {
	if e.established {
		return e.Conn.Read(b)
	}
	for c := e.owner; ; c.in.limited = true {
		cfg := c.srv.cfg.Load()
		left := cfg.Network.IdleTimeout
		if left > 0 {
			if left -= c.shared.idle(); left <= 0 {
				return 0, errIdle
			}
		}
		if changed, err := c.limitRead(cfg, left); err != nil {
			return 0, err
		} else if changed {
			continue
		}
		if n, err := e.Conn.Read(b); !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
	}
}

// noteRead is called when TLS has returned n bytes of data, or an error.
func (e *encryption) noteRead(n int) {
	if n > 0 {
		e.handshakeBytes = 0
	}
}

// freeHandshakeProcessor gives back the processor of Server.handshakes, if one is held.
func (e *encryption) freeHandshakeProcessor() {
	if e.computes {
		e.computes = false
		e.owner.srv.handshakes.Free()
	}
}

// SetWriteDeadline does nothing. TLS sets a deadline when it closes, which would cut off pending
// output.
func (*encryption) SetWriteDeadline(time.Time) error { return nil }

// end tells the client that nothing more comes, or what was wrong with its handshake. err is why
// the connection ends.
func (e *encryption) end(err error) {
	e.freeHandshakeProcessor()
	if s := e.owner.srv; !e.established && !quiet(err) && s.mayLogStranger() {
		s.log.Warn("a client could not begin with TLS", "addr", e.RemoteAddr(), "error", err)
	}
	_ = e.tls.CloseWrite() // it fails before the handshake is over
	if e.sealed.Len() > 0 {
		_ = e.owner.box.send(e.sealed)
	}
}
