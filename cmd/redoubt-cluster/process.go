package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/redoubtdb/redoubt/resp/server/config"
)

const (
	pollInterval = 50 * time.Millisecond
	portLimit    = time.Second
	logTail      = 5 // lines of a log that are shown when a node does not come up
)

// start launches node i unless it runs already, and reports whether it did. It fails if another
// process holds the port, so that no unrelated server joins the cluster.
func start(s *settings, i int) (started bool, err error) {
	if runs, err := awaitRunning(s, i); runs {
		return false, err
	}
	if err := awaitPort(s.addr(i)); err != nil {
		return false, fmt.Errorf("port %d is in use, and not by the node of %s (%w): "+
			"give -port for another first port", s.port(i), s.dir, err)
	}
	standalone, err := s.standaloneArgs(i)
	if err != nil {
		return false, err
	}
	args := []string{
		"-", // read the password from standard input, which ps does not show
		"--bind", "127.0.0.1", "--dir", s.dir,
		"--cluster-enabled", "yes", "--cluster-config-file", fmt.Sprintf("node-%d.conf", s.port(i)),
		"--logfile", s.file(i, ".log"), "--pidfile", s.file(i, ".pid"),
	}
	cmd := exec.Command(s.server, slices.Concat(args, s.portArgs(i), standalone, s.extra)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // outlives this program and its terminal
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	cmd.Stdin = strings.NewReader("requirepass " + config.Quote(s.password) + "\n")
	if err := cmd.Start(); err != nil {
		return false, fmt.Errorf("starting %s: %w: install redoubt-server beside this program or "+
			"in PATH, or give its path with -server", s.server, err)
	}
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	deadline := time.After(s.wait)
	for {
		c, err := s.dial(i)
		if err == nil {
			c.Close()
		}
		if err == nil || errors.Is(err, errPassword) {
			return true, err
		}
		select {
		case err := <-exited:
			why := bytes.TrimSpace(stderr.Bytes()) // preferred: the log only repeats it
			if len(why) == 0 {
				why = tail(s.file(i, ".log"))
			}
			return false, fmt.Errorf("the node on port %d ended at once (%v): %s", s.port(i), err, why)
		case <-deadline:
			return false, fmt.Errorf("the node on port %d does not answer\n%s", s.port(i),
				tail(s.file(i, ".log")))
		case <-time.After(pollInterval):
		}
	}
}

// awaitRunning waits until the process of node i answers, or has ended: it may be loading its keys,
// or stopping. It reports whether there is such a process.
func awaitRunning(s *settings, i int) (runs bool, err error) {
	pid, err := pidOf(s, i)
	if err != nil {
		return false, nil
	}
	for began := time.Now(); isNode(s, i, pid); time.Sleep(pollInterval) {
		c, err := s.dial(i)
		switch {
		case err == nil:
			c.Close()
			return true, nil
		case errors.Is(err, errPassword):
			return true, err
		case time.Since(began) > s.wait:
			return true, fmt.Errorf("the node on port %d runs as process %d, but does not answer: %w",
				s.port(i), pid, err)
		}
	}
	return false, nil
}

// portArgs are the arguments for the client port of node i, and for TLS.
func (s *settings) portArgs(i int) []string {
	port := strconv.Itoa(s.port(i))
	if !s.tls {
		return []string{"--port", port}
	}
	args := []string{"--port", "0", "--tls-port", port, "--tls-cert-file", absolute(s.cert),
		"--tls-key-file", absolute(cmp.Or(s.key, s.cert))}
	if s.cacert == "" {
		return append(args, "--tls-auth-clients", "no")
	}
	return append(args, "--tls-ca-cert-file", absolute(s.cacert))
}

// absolute makes a path absolute, since the server runs in another directory.
func absolute(path string) string {
	if whole, err := filepath.Abs(path); err == nil {
		return whole
	}
	return path
}

// awaitPort waits until an address is free, but not for long: a process that was just killed may
// still have it.
func awaitPort(addr string) error {
	for began := time.Now(); ; time.Sleep(pollInterval) {
		l, err := net.Listen("tcp", addr)
		if err == nil {
			return l.Close()
		}
		if time.Since(began) > portLimit {
			return err
		}
	}
}

// stop sends node i SIGTERM and waits for it to exit. If ctx ends first, it kills the node.
func stop(ctx context.Context, s *settings, i int) error {
	pid, err := pidOf(s, i)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if !isNode(s, i, pid) {
		return os.Remove(s.file(i, ".pid"))
	}
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
		return fmt.Errorf("stopping process %d: %w", pid, err)
	}
	for isNode(s, i, pid) {
		select {
		case <-ctx.Done():
			_ = syscall.Kill(pid, syscall.SIGKILL)
			return fmt.Errorf("process %d did not end in time and was killed", pid)
		case <-time.After(pollInterval):
		}
	}
	return nil
}

// pidOf reads node i's pid file.
func pidOf(s *settings, i int) (int, error) {
	b, err := os.ReadFile(s.file(i, ".pid"))
	if err != nil {
		return 0, err
	}
	pid, err := strconv.Atoi(string(bytes.TrimSpace(b)))
	if err != nil {
		return 0, fmt.Errorf("%s holds no process id", s.file(i, ".pid"))
	}
	return pid, nil
}

// isNode reports whether pid is alive and runs node i: process ids are used again, also by another
// node after the machine has restarted.
func isNode(s *settings, i, pid int) bool {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if errors.Is(err, os.ErrNotExist) && syscall.Kill(pid, 0) == nil {
		return true // no /proc on this system
	}
	return err == nil && bytes.Contains(b, []byte("redoubt-server")) &&
		bytes.Contains(b, []byte(s.file(i, ".pid")))
}

// tail is the end of a log file.
func tail(path string) []byte {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil
	}
	lines := bytes.Split(bytes.TrimSpace(b), []byte("\n"))
	return bytes.Join(lines[max(0, len(lines)-logTail):], []byte("\n"))
}
