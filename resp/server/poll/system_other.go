//go:build !linux

package poll

import "net"

// System supports no connections on this platform, so each has its own goroutine.
func System[O Owner]() Kind[O] {
	return Kind[O]{Serves: func(net.Conn) bool { return false }}
}
