package client

import "context"

// Pin returns the connection on which the last command was answered, or nil. It is for commands
// that have to share one, such as WATCH, MULTI and EXEC. If the connection breaks, or may be left
// in the middle of them, it must be given to Drop.
func (c *Cluster) Pin() *Conn { return c.conns[c.at] }

// At is the address of the node to which the next command goes first: the one that has answered the
// last command, unless that failed.
func (c *Cluster) At() string { return c.at }

// Drop closes a pinned connection.
func (c *Cluster) Drop(conn *Conn) {
	conn.Close()
	for addr, known := range c.conns {
		if known == conn {
			delete(c.conns, addr)
		}
	}
}

// Open returns the connection to one node, whatever it serves.
func (c *Cluster) Open(ctx context.Context, addr string) (*Conn, error) { return c.conn(ctx, addr) }

// OpenAnother opens a second connection to the node of the pinned one. The caller closes it.
func (c *Cluster) OpenAnother(ctx context.Context) (*Conn, error) {
	return Open(ctx, c.dial, c.at, c.timeout)
}
