//go:build !linux

package poll

import "net"

// System supports no connections on this platform, so each has its own goroutine.
func System[O Owner]() Kind[O] {
	return Kind[O]{Serves: func(net.Conn) bool { return false }}
}

// Undelivered reports false: the send queue is not known on this platform.
func Undelivered(net.Conn) bool { return false }

// Linger does nothing on this platform.
func Linger(net.Conn) (more bool) { return false }

// HasHungUp reports false: that is not known on this platform.
func HasHungUp(net.Conn) bool { return false }

// Hangups can watch no connection on this platform.
type Hangups struct{}

// Watch reports false.
func (*Hangups) Watch(net.Conn, int64) (watched bool) { return false }

// Take returns nothing.
func (*Hangups) Take() (ids []int64) { return nil }

// Close does nothing.
func (*Hangups) Close() {}
