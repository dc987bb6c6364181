package proc

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// inNetwork is set in the environment of a process that has a network of its own.
const inNetwork = "REDOUBT_JEPSEN_NETWORK"

// codeNoNetwork is the exit code of a process that has got its namespaces and cannot use them.
const codeNoNetwork = 77

// OwnNetwork reports whether this process has a network of its own.
func OwnNetwork() bool { return os.Getenv(inNetwork) != "" }

// EnterNetwork runs this program once more, with the arguments given, in new namespaces for network
// and mounts, which needs root or the right to make user namespaces. It returns that one's exit
// code; inside is true for the process that is to do the work: the new one, or this one where
// namespaces are not allowed or cannot be used.
func EnterNetwork(args ...string) (code int, inside bool) {
	if OwnNetwork() {
		if err := prepareNamespaces(); err != nil {
			fmt.Fprintln(os.Stderr, "Namespaces cannot be used:", err)
			os.Exit(codeNoNetwork)
		}
		return 0, true
	}
	runtime.LockOSThread() // the other process ends with the thread that has started it
	cmd := exec.Command("/proc/self/exe", args...)
	cmd.Args[0] = os.Args[0]
	cmd.Env = append(os.Environ(), inNetwork+"=own")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	attr := &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS,
		Pdeathsig:  syscall.SIGTERM, // it may have to thaw a disk, or its node can never end
	}
	if os.Getuid() != 0 {
		attr.Cloneflags |= syscall.CLONE_NEWUSER
		attr.UidMappings = []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}}
		attr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}}
	}
	cmd.SysProcAttr = attr
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	if err := cmd.Start(); err != nil {
		signal.Stop(signals)
		return 0, true
	}
	go func() {
		for s := range signals {
			_ = cmd.Process.Signal(s)
		}
	}()
	var exit *exec.ExitError
	switch err := cmd.Wait(); {
	case err == nil:
		return 0, false
	case cmd.ProcessState.ExitCode() == codeNoNetwork:
		signal.Stop(signals)
		return 0, true
	case errors.As(err, &exit) && exit.ExitCode() > 0:
		return exit.ExitCode(), false
	}
	return 2, false
}

// prepareNamespaces hides this process' mounts from others, and looks for what a network is made
// with. A system may allow new namespaces and still refuse one of these.
func prepareNamespaces() error {
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("making mounts private: %w", err)
	}
	if _, err := exec.LookPath("ip"); err != nil {
		return fmt.Errorf("%w; Debian has it in iproute2", err)
	}
	tun, err := os.OpenFile("/dev/net/tun", os.O_RDWR, 0)
	if err != nil {
		return err
	}
	return tun.Close()
}
