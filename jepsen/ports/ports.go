// Package ports finds free ports for the servers of tests, which run in several processes at once.
package ports

import (
	"errors"
	"math/rand/v2"
	"net"
	"strconv"
	"syscall"
)

// A node's other ports lie at these distances from its client port.
const (
	Standalone = 3000
	Sentinel   = 6000
	UpHTTP     = 3 * Standalone // of redoubt-cluster up
	HTTP       = -3000          // below all other ports
	Bus        = 10000
)

// Client ports are sought in this range, so that they and their bus ports lie below the ports which
// the system gives to outgoing connections.
const (
	first = 20000
	count = 2700
)

// Row is adjacent client ports that are free together with their other ports. UDP sockets of the
// same numbers, held until Release, keep other tests from taking them too.
type Row struct {
	Numbers []int
	claims  []net.PacketConn
}

// Claim finds n adjacent ports. It begins its search by chance, so that a server seldom gets the
// port of one that has just ended, whose clients may still call.
func Claim(n int) (*Row, error) {
	r, begin := &Row{}, rand.IntN(count)
	for i := range count {
		port := first + (begin+i)%count
		if port == first { // around the end of the range
			r.Release()
		}
		if !r.claim(port) {
			r.Release()
		} else if len(r.Numbers) == n {
			return r, nil
		}
	}
	r.Release()
	return nil, errors.New("ports: not enough free ports")
}

// claim takes one port if nobody has it. If it fails, the caller releases the row.
func (r *Row) claim(port int) bool {
	for _, offset := range []int{0, UpHTTP, Bus} { // the ranges of the last two overlap
		claim, err := net.ListenPacket("udp", Local(port+offset))
		if err != nil {
			return false
		}
		r.claims = append(r.claims, claim)
	}
	for _, offset := range []int{0, Standalone, Sentinel, UpHTTP, HTTP, Bus} {
		if !Free(port + offset) {
			return false
		}
	}
	r.Numbers = append(r.Numbers, port)
	return true
}

// Release lets others claim the ports.
func (r *Row) Release() {
	for _, c := range r.claims {
		_ = c.Close()
	}
	r.Numbers, r.claims = nil, nil
}

// Free reports whether a server could listen on a port. It binds the port, but does not listen: a
// child that is forked meanwhile gets a copy of the socket, which would then keep servers out.
func Free(port int) bool {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return false
	}
	defer syscall.Close(fd)
	syscall.CloseOnExec(fd)
	return syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1) == nil &&
		syscall.Bind(fd, &syscall.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}}) == nil
}

// Local is the address of a port on this machine.
func Local(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
