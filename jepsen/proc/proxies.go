package proc

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/ports"
)

// Proxies join nodes on one machine where nobody may have network namespaces.
//
// Each node announces two ports of this process in place of its own, so what clients and other
// nodes send to it comes here first. It is passed on as the Link between the two says. The source
// address of a connection tells which node has made it: each dials from a loopback address of its
// own (bind-source-addr).
//
// They see connections, not packets. So nothing gets lost: it comes later, as if it had been sent
// once more. Nothing comes twice, and nothing overtakes. Connections can be made whatever the way
// is like, also to a node that is down, which ends them at once.
type Proxies struct {
	*Links
	ports     *ports.Row // those that nodes announce, then those where they listen
	listeners []net.Listener
	running   sync.WaitGroup
	open      context.Context
	close     context.CancelFunc
}

const (
	// sourceNet begins the addresses that nodes dial from.
	sourceNet = "127.77.0."
	// sentAgain is the delay that stands for a lost packet.
	sentAgain = 200 * time.Millisecond
	// piecesUnderWay bounds what was read of a connection and may not arrive yet. The rest stays
	// with its sender.
	piecesUnderWay = 256
)

// source is the address that node i dials from.
func source(i int) string { return fmt.Sprint(sourceNet, i+1) }

// tryProxies finds out whether nodes can have addresses to dial from.
func tryProxies() error {
	l, err := net.Listen("tcp", net.JoinHostPort(source(0), "0"))
	if err != nil {
		return fmt.Errorf("nodes cannot be told apart: %w", err)
	}
	return l.Close()
}

// newProxies begins to serve for n nodes.
func newProxies(n int, seed uint64) (Network, error) {
	claimed, err := ports.Claim(2 * n)
	if err = errors.Join(err, tryProxies()); err != nil {
		return nil, err
	}
	p := &Proxies{Links: newLinks(n, seed), ports: claimed}
	p.open, p.close = context.WithCancel(context.Background())
	for i := range n {
		for _, offset := range []int{0, ports.Bus} {
			l, err := net.Listen("tcp", ports.Local(claimed.Numbers[i]+offset))
			if err != nil {
				return nil, errors.Join(err, p.Close())
			}
			p.listeners = append(p.listeners, l)
			p.running.Go(func() { p.serve(l, i, ports.Local(claimed.Numbers[n+i]+offset)) })
		}
	}
	return p, nil
}

// Close ends all connections.
func (p *Proxies) Close() (err error) {
	p.close()
	for _, l := range p.listeners {
		err = errors.Join(err, l.Close())
	}
	p.running.Wait()
	p.ports.Release()
	return err
}

// node is one behind its proxy.
func (p *Proxies) node(i int) *process {
	port := p.ports.Numbers[i]
	return &process{
		host: "127.0.0.1", port: port, own: p.ports.Numbers[p.Len()+i], start: (*exec.Cmd).Start,
		args: []string{"--bind-source-addr", source(i), "--cluster-announce-ip", "127.0.0.1",
			"--cluster-announce-port", strconv.Itoa(port),
			"--cluster-announce-bus-port", strconv.Itoa(port + ports.Bus)},
	}
}

// Dial connects from a node's address.
func (p *Proxies) Dial(ctx context.Context, from int, addr string) (net.Conn, error) {
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(source(from))}}
	return d.DialContext(ctx, "tcp", addr)
}

// serve takes connections to a node, which listens at addr.
func (p *Proxies) serve(l net.Listener, to int, addr string) {
	for p.open.Err() == nil {
		conn, err := l.Accept()
		if err != nil { // closed, or there are too many open files for now
			time.Sleep(pollInterval)
			continue
		}
		p.running.Go(func() { p.join(conn.(*net.TCPConn), to, addr) })
	}
}

// join hands on what comes over a connection to a node, and what the node answers.
func (p *Proxies) join(conn *net.TCPConn, to int, addr string) {
	defer conn.Close()
	var d net.Dialer
	c, err := d.DialContext(p.open, "tcp", addr)
	if err != nil {
		_ = conn.SetLinger(0) // the other end is told that it was refused
		return
	}
	node := c.(*net.TCPConn)
	defer node.Close()
	defer context.AfterFunc(p.open, func() {
		_, _ = conn.Close(), node.Close()
	})()
	from := p.dialer(conn)
	var back sync.WaitGroup
	back.Go(func() { p.carry(to, from, node, conn) })
	p.carry(from, to, conn, node)
	back.Wait()
}

// dialer is the node that has made a connection, or this process.
func (p *Proxies) dialer(conn net.Conn) int {
	host, _, _ := net.SplitHostPort(conn.RemoteAddr().String())
	last, isNode := strings.CutPrefix(host, sourceNet)
	if i, err := strconv.Atoi(last); isNode && err == nil && i <= p.Len() {
		return i - 1
	}
	return p.Len()
}

// piece is what was sent, and may arrive at some time.
type piece struct {
	data []byte
	due  time.Time
}

// carry hands on what one end sends, until that ends or the other end takes no more.
func (p *Proxies) carry(from, to int, src, dst *net.TCPConn) {
	pieces := make(chan piece, piecesUnderWay)
	p.running.Go(func() {
		defer close(pieces)
		p.read(from, to, src, pieces)
	})
	for is := range pieces {
		p.await(from, to, is.due)
		if _, err := dst.Write(is.data); err != nil {
			_ = src.Close() // which ends the pieces
		}
	}
	p.await(from, to, time.Time{}) // the end of a connection is told in a packet, too
	_ = dst.CloseWrite()
}

// read takes what one end sends, and says when it may arrive.
func (p *Proxies) read(from, to int, src *net.TCPConn, pieces chan<- piece) {
	chance := rand.New(rand.NewPCG(p.seed, uint64(from<<16|to)))
	buffer := make([]byte, packetSize)
	for {
		n, err := src.Read(buffer)
		if err != nil {
			return
		}
		is := piece{data: append([]byte(nil), buffer[:n]...)}
		if l, _ := p.way(from, to); l != (Link{}) {
			p.changed.Add(1)
			late := l.delay(chance)
			if chance.Float64() < l.Loss {
				late += sentAgain
			}
			is.due = time.Now().Add(late)
		}
		pieces <- is
	}
}

// await waits until the time has come and the link is not cut, or until the proxies are closed.
func (p *Proxies) await(from, to int, due time.Time) {
	if late := time.Until(due); late > 0 {
		select {
		case <-time.After(late):
		case <-p.open.Done():
		}
	}
	for {
		l, news := p.way(from, to)
		if !l.Cut {
			return
		}
		select {
		case <-news:
		case <-p.open.Done():
			return
		}
	}
}
