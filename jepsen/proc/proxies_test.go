package proc

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/ports"
)

// proxyPatience is how long the tests wait for what has to come, and briefly for what must not.
const (
	proxyPatience = 20 * time.Second
	briefly       = 100 * time.Millisecond
)

// echoes joins three listeners that send back what they get.
func echoes(t *testing.T) *Proxies {
	t.Helper()
	if err := tryProxies(); err != nil {
		t.Skip(err)
	}
	n, err := newProxies(3, 1)
	if err != nil {
		t.Fatal(err)
	}
	p := n.(*Proxies)
	t.Cleanup(func() { check(t, p.Close()) })
	for i := range p.Len() {
		l, err := net.Listen("tcp", ports.Local(p.node(i).own))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = l.Close() })
		go func() {
			for {
				conn, err := l.Accept()
				if err != nil {
					return
				}
				go func() {
					_, _ = io.Copy(conn, conn)
					_ = conn.Close()
				}()
			}
		}()
	}
	return p
}

// echo is a connection from a node, or from a client, to another node.
func echo(t *testing.T, p *Proxies, from, to int) net.Conn {
	t.Helper()
	addr := ports.Local(p.node(to).port)
	conn, err := p.Dial(t.Context(), from, addr)
	if from == p.Len() {
		conn, err = Dial(t.Context(), addr)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// comes sends a byte and reports whether one comes back in time.
func comes(conn net.Conn, limit time.Duration) bool {
	_ = conn.SetDeadline(time.Now().Add(limit))
	_, err := conn.Write([]byte("x"))
	if err == nil {
		_, err = conn.Read(make([]byte, 1))
	}
	return err == nil
}

// While a node is cut off from the others clients reach it, and connections stay open: what was
// sent meanwhile comes later. Each direction can be cut by itself.
func TestProxiesCut(t *testing.T) {
	p := echoes(t)
	client, other := p.Len(), 0
	for name, cut := range map[string]func(){
		"both ways": func() { p.Cut(1) },
		"and slow":  func() { p.Cut(1); p.Set([]int{0, 1}, []int{0, 1}, Link{Delay: 1}) },
		"to it":     func() { p.Set([]int{0, 2}, []int{1}, Link{Cut: true}) },
		"from it":   func() { p.Set([]int{1}, []int{0, 2}, Link{Cut: true}) },
	} {
		conn := echo(t, p, other, 1)
		if !comes(conn, proxyPatience) {
			t.Fatalf("%s: nothing comes while the way is whole", name)
		}
		cut()
		if comes(conn, briefly) || comes(echo(t, p, other, 1), briefly) {
			t.Errorf("%s: something comes though the way is cut", name)
		}
		if !comes(echo(t, p, client, 1), proxyPatience) || !comes(echo(t, p, 2, 0), proxyPatience) {
			t.Errorf("%s: the way of others is cut, too", name)
		}
		p.Heal()
		_ = conn.SetDeadline(time.Now().Add(proxyPatience))
		if _, err := conn.Read(make([]byte, 1)); err != nil {
			t.Errorf("%s: what was sent meanwhile does not come: %v", name, err)
		}
	}
}

// What is slow comes late, and nothing of it is missing or out of order.
func TestProxiesDelay(t *testing.T) {
	p := echoes(t)
	conn := echo(t, p, 0, 1)
	const delay = 50 * time.Millisecond
	p.Set([]int{0}, []int{1}, Link{Delay: delay, Loss: 0.2})
	began := time.Now()
	_ = conn.SetDeadline(began.Add(proxyPatience))
	for i := range 20 {
		if _, err := conn.Write([]byte{byte(i)}); err != nil {
			t.Fatal(err)
		}
	}
	got := make([]byte, 20)
	if _, err := io.ReadFull(conn, got); err != nil {
		t.Fatal(err)
	}
	for i, b := range got {
		if int(b) != i {
			t.Fatalf("%v came, which is not what was sent", got)
		}
	}
	if took := time.Since(began); took < delay/2 || p.Changed() == 0 {
		t.Errorf("it took %v, and %d pieces were late", took, p.Changed())
	}
}

// The end of a connection arrives at both of its ends.
func TestProxiesEnd(t *testing.T) {
	p := echoes(t)
	conn := echo(t, p, 0, 1)
	if !comes(conn, proxyPatience) {
		t.Fatal("nothing comes")
	}
	_ = conn.(*net.TCPConn).CloseWrite()
	_ = conn.SetDeadline(time.Now().Add(proxyPatience))
	if _, err := conn.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("the end of a connection was answered %v, not by its end", err)
	}
}
