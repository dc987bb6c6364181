package bind

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/user"
	"strconv"
	"syscall"
)

// Unix opens a unix socket, with a mode unless that is 0, and a group unless that is "". Nobody can
// connect before it has both. A socket that a dead process has left is replaced; any other file is
// not. Close removes it.
func Unix(path string, mode fs.FileMode, group string) (net.Listener, error) {
	l, err := listenUnix(path, mode, group)
	if err != nil {
		return nil, fmt.Errorf("unixsocket %s: %w", path, err)
	}
	l.SetUnlinkOnClose(true)
	return &unixListener{l, &net.UnixAddr{Net: "unix", Name: path + ":0"}}, nil
}

func listenUnix(path string, mode fs.FileMode, group string) (_ *net.UnixListener, err error) {
	if most := len(syscall.RawSockaddrUnix{}.Path) - 1; len(path) > most {
		return nil, fmt.Errorf("the path must not have more than %d bytes", most)
	}
	gid, err := groupID(group)
	if err != nil {
		return nil, err
	}
	if err := removeStale(path); err != nil {
		return nil, err
	}
	fd, err := syscall.Socket(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		return nil, err
	}
	file := os.NewFile(uintptr(fd), path)
	defer file.Close() // the listener has a copy
	name := path
	if name[0] == '@' { // for Go that is an abstract socket, which has no permissions
		name = "./" + name
	}
	if err := syscall.Bind(fd, &syscall.SockaddrUnix{Name: name}); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			_ = os.Remove(path)
		}
	}()
	if gid >= 0 {
		err = os.Chown(path, -1, gid)
	}
	if mode != 0 && err == nil {
		err = os.Chmod(path, mode)
	}
	if err == nil {
		err = syscall.Listen(fd, unixBacklog)
	}
	if err != nil {
		return nil, err
	}
	l, err := net.FileListener(file)
	if err != nil {
		return nil, err
	}
	return l.(*net.UnixListener), nil
}

// unixBacklog is how many clients may wait to be accepted, if the system allows so many.
const unixBacklog = 4096

// groupID returns -1 for "".
func groupID(name string) (int, error) {
	if name == "" {
		return -1, nil
	}
	g, err := user.LookupGroup(name)
	if err != nil {
		return 0, fmt.Errorf("unixsocketgroup: %w", err)
	}
	return strconv.Atoi(g.Gid)
}

func removeStale(path string) error {
	info, err := os.Lstat(path)
	if err != nil {
		return nil // binding tells what is wrong, if anything
	}
	if info.Mode().Type() != fs.ModeSocket {
		return errors.New("a file of that name exists, and is no socket")
	}
	nc, err := net.Dial("unix", path)
	if err == nil {
		_ = nc.Close()
		return errors.New("another process listens there, so choose another path")
	}
	if !errors.Is(err, syscall.ECONNREFUSED) {
		return err
	}
	return os.Remove(path)
}

// unixListener gives both ends of its connections the address that Redis shows: "path:0".
type unixListener struct {
	*net.UnixListener
	shown net.Addr
}

func (l *unixListener) Accept() (net.Conn, error) {
	nc, err := l.AcceptUnix()
	if err != nil {
		return nil, err
	}
	return &unixConn{nc, l.shown}, nil
}

type unixConn struct {
	*net.UnixConn
	shown net.Addr
}

func (c *unixConn) LocalAddr() net.Addr  { return c.shown }
func (c *unixConn) RemoteAddr() net.Addr { return c.shown }
