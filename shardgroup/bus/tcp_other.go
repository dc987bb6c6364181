//go:build !linux

package bus

import (
	"net"
	"syscall"
)

// quietConn leaves a connection as it is: see tcp_linux.go.
func quietConn(c net.Conn) net.Conn { return c }

// preferStableSource leaves the choice of the address to the system.
func preferStableSource(string, string, syscall.RawConn) error { return nil }
