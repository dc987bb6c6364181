package deploy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/client"
)

const (
	checkout   = "../.."
	systemPath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

	patience     = 2 * time.Minute // for a command, or for a state to be reached
	pollInterval = 200 * time.Millisecond
	keyCount     = 300
)

// lab is a network of machines, and a file system in memory for their files.
type lab struct {
	*proc.Machines
	t   *testing.T
	dir string
}

// needLab skips a test unless this system can make a lab.
func needLab(t *testing.T) {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("only root can make machines")
	}
	tier.Need(t, "ip", "nsenter", "setpriv", "pivot_root", "unshare")
	if kinds, _ := os.ReadFile("/proc/filesystems"); !strings.Contains(string(kinds), "overlay") {
		t.Skip("the kernel has no overlay file system")
	}
}

// inLab runs a test with n machines, in a process that has a network and mounts of its own.
func inLab(t *testing.T, n int, test func(t *testing.T, l *lab)) {
	t.Helper()
	needLab(t)
	code, inside := proc.EnterNetwork("-test.run", tier.Pattern(t.Name()), "-test.count=1",
		"-test.v="+strconv.FormatBool(testing.Verbose()))
	switch {
	case inside && proc.OwnNetwork():
		test(t, newLab(t, n))
	case inside:
		t.Skip("no network namespaces here")
	case code != 0:
		t.Errorf("the test has failed in its own network, with code %d", code)
	}
}

func newLab(t *testing.T, n int) *lab {
	l := &lab{t: t, dir: t.TempDir()}
	// An overlay's changes cannot be kept on the file system that it covers.
	must(t, unix.Mount("tmpfs", l.dir, "tmpfs", 0, "mode=755"))
	t.Cleanup(func() { _ = unix.Unmount(l.dir, unix.MNT_DETACH) })
	var err error
	l.Machines, err = proc.NewMachines(n, 1)
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// system is process 1 of a machine or a container. When it ends, all its processes do.
type system struct {
	t    *testing.T
	cmd  *exec.Cmd
	log  string // the file with what it has printed
	done chan struct{}
}

// root says what a system sees. testdata/root.sh explains the fields.
type root struct {
	scratch  string // a new directory, if empty
	image    string // a layer over this machine's files, if not empty
	binds    []string
	cgroup   string
	readOnly bool
}

// start runs a command as process 1 of a new system with the network of machine i.
func (l *lab) start(i int, r root, command ...string) *system {
	t := l.t
	t.Helper()
	if r.scratch == "" {
		r.scratch = l.newDir()
	}
	layers := strings.TrimPrefix(r.image+":/", ":")
	s := &system{t: t, log: filepath.Join(r.scratch, "log"), done: make(chan struct{})}
	log, err := os.Create(s.log)
	must(t, err)
	defer log.Close()
	s.cmd = exec.Command("sh", append([]string{"testdata/root.sh", layers, r.scratch}, command...)...)
	s.cmd.Env = []string{systemPath, "BINDS=" + strings.Join(r.binds, " "), "CGROUP=" + r.cgroup}
	if r.readOnly {
		s.cmd.Env = append(s.cmd.Env, "READONLY=yes")
	}
	s.cmd.Stdout, s.cmd.Stderr = log, log
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL,
		Cloneflags: unix.CLONE_NEWNS | unix.CLONE_NEWPID | unix.CLONE_NEWUTS | unix.CLONE_NEWIPC}
	must(t, l.On(i, s.cmd.Start))
	go func() {
		_ = s.cmd.Wait()
		close(s.done)
	}()
	t.Cleanup(func() {
		s.stop(syscall.SIGKILL)
		if out := s.output(); t.Failed() && out != "" {
			t.Logf("the output of process 1 on machine %d:\n%s", i, tail(out))
		}
	})
	return s
}

func (l *lab) newDir() string {
	dir, err := os.MkdirTemp(l.dir, "")
	must(l.t, err)
	must(l.t, os.Chmod(dir, 0o755))
	return dir
}

// stop sends process 1 a signal, and returns its status.
func (s *system) stop(signal syscall.Signal) int {
	_ = s.cmd.Process.Signal(signal)
	return s.wait()
}

func (s *system) wait() int {
	select {
	case <-s.done:
	case <-time.After(2 * patience):
		s.t.Fatalf("%v does not end:\n%s", s.cmd.Args, tail(s.output()))
	}
	return s.cmd.ProcessState.ExitCode()
}

func (s *system) output() string {
	out, _ := os.ReadFile(s.log)
	return string(out)
}

// try runs lines of bash as root in /root, and returns their output and status.
func (s *system) try(script string) (string, int) {
	select {
	case <-s.done: // another process may have its number
		return "the system has ended", -1
	default:
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nsenter", "--all", "--target", strconv.Itoa(s.cmd.Process.Pid),
		"bash", "-e", "-o", "pipefail", "-c", "cd /root\n"+script)
	cmd.Env = []string{systemPath, "HOME=/root", "LC_ALL=C.UTF-8"}
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	if err != nil && cmd.ProcessState.ExitCode() < 0 {
		out = fmt.Appendln(out, err)
	}
	return strings.TrimSpace(string(out)), cmd.ProcessState.ExitCode()
}

// run is try for lines that must succeed.
func (s *system) run(script string) string {
	s.t.Helper()
	out, status := s.try(script)
	if status != 0 {
		s.t.Fatalf("%s\nends with %d:\n%s", script, status, out)
	}
	return out
}

// await repeats lines until they end with the given status.
func (s *system) await(script string, want int) {
	s.t.Helper()
	eventually(s.t, func() error {
		if out, status := s.try(script); status != want {
			return fmt.Errorf("%s\nends with %d, want %d:\n%s", script, status, want, out)
		}
		return nil
	})
}

// boot starts systemd on machine i. Nothing runs there but the journal.
func (l *lab) boot(i int) *system {
	t := l.t
	t.Helper()
	s := l.start(i, root{cgroup: l.newCgroup()}, "sh", "-c", readFile(t, "testdata/boot.sh"))
	// Before the root is changed, a command would run on this machine's files.
	eventually(t, func() error {
		name, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", s.cmd.Process.Pid))
		if err != nil {
			t.Fatalf("machine %d does not boot", i)
		} else if string(name) != "systemd\n" {
			return fmt.Errorf("process 1 is %s", name)
		}
		return nil
	})
	s.await("systemctl is-system-running", 0)
	t.Cleanup(func() {
		if t.Failed() {
			if out, status := s.try("journalctl --no-pager -o cat -u 'redoubt*'"); status == 0 {
				t.Logf("the journal of machine %d:\n%s", i, tail(out))
			}
		}
	})
	return s
}

// ownCgroup returns the directory of this process' control group of version 2, and skips the test
// if no groups can be made there.
func ownCgroup(t *testing.T) string {
	_, own, _ := strings.Cut(readFile(t, "/proc/self/cgroup"), "0::")
	for _, mount := range []string{"/sys/fs/cgroup", "/sys/fs/cgroup/unified"} {
		dir := filepath.Join(mount, strings.TrimSpace(own))
		if unix.Access(filepath.Join(dir, "cgroup.subtree_control"), unix.W_OK) == nil {
			return dir
		}
	}
	t.Skip("systemd needs control groups of version 2")
	return ""
}

// newCgroup makes a control group inside this process' own, and removes it with the test.
func (l *lab) newCgroup() string {
	top, err := os.MkdirTemp(ownCgroup(l.t), "redoubt-test-")
	must(l.t, err)
	l.t.Cleanup(func() {
		eventually(l.t, func() error {
			var dirs []string
			err := filepath.WalkDir(top, func(path string, d fs.DirEntry, err error) error {
				if err == nil && d.IsDir() {
					dirs = append(dirs, path)
				}
				return err
			})
			for _, dir := range slices.Backward(dirs) {
				err = errors.Join(err, os.Remove(dir))
			}
			return err
		})
	})
	return top
}

// at is the address of a port of machine i.
func (l *lab) at(i, port int) string { return net.JoinHostPort(l.Addr(i), strconv.Itoa(port)) }

// ask sends commands to a node in one pipeline, and returns the replies as text.
func ask(addr, password string, commands ...[]string) ([]string, error) {
	conn, err := client.Open(context.Background(), proc.Dial, addr, patience)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if _, err := conn.Ask("AUTH", password); err != nil {
		return nil, err
	}
	var texts []string
	for i, r := range conn.Pipeline(commands...) {
		if r.Outcome != client.Done {
			return nil, fmt.Errorf("%v at %s: %+v", commands[i], addr, r)
		}
		texts = append(texts, r.Value.String())
	}
	return texts, nil
}

// writeKeys writes keyCount keys through a standalone port.
func writeKeys(t *testing.T, addr, password string) {
	t.Helper()
	var commands [][]string
	for i := range keyCount {
		commands = append(commands, []string{"SET", fmt.Sprint("key:", i), fmt.Sprint("value ", i)})
	}
	_, err := ask(addr, password, commands...)
	must(t, err)
}

// checkKeys fails unless a standalone port has the keys of writeKeys.
func checkKeys(t *testing.T, addr, password string) {
	t.Helper()
	var commands [][]string
	for i := range keyCount {
		commands = append(commands, []string{"GET", fmt.Sprint("key:", i)})
	}
	got, err := ask(addr, password, commands...)
	must(t, err)
	for i := range keyCount {
		if want := fmt.Sprint("value ", i); got[i] != want {
			t.Fatalf("%v at %s: %q, want %q", commands[i], addr, got[i], want)
		}
	}
}

// get fetches a page of http-port, as the default user if there is a password. A status other than
// 200 is an error.
func get(addr, path, password string) (string, error) {
	request, err := http.NewRequest(http.MethodGet, "http://"+addr+path, nil)
	if err != nil {
		return "", err
	}
	if password != "" {
		request.SetBasicAuth("default", password)
	}
	browser := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: patience}
	response, err := browser.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %s", request.URL, response.Status, page)
	}
	return string(page), err
}

// checkWatched fails unless an http-port has the metrics of a node with a cluster, and the console.
func checkWatched(t *testing.T, addr, password string) {
	t.Helper()
	for path, want := range map[string]string{
		"/metrics": "\nredoubt_metadata_has_leader 1\n", "/": "<html"} {
		page, err := get(addr, path, password)
		must(t, err)
		contains(t, page, want)
	}
}

func eventually(t *testing.T, try func() error) {
	t.Helper()
	deadline := time.Now().Add(patience)
	for err := try(); err != nil; err = try() {
		if time.Now().After(deadline) {
			t.Fatalf("after %v: %v", patience, err)
		}
		time.Sleep(pollInterval)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func contains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing in:\n%s", part, tail(text))
		}
	}
}

func readFile(t *testing.T, path ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path...))
	must(t, err)
	return string(text)
}

// outside runs a program on this machine, and returns its output.
func outside(t *testing.T, program string, args ...string) string {
	t.Helper()
	out, err := exec.Command(program, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s", program, args, err, out)
	}
	return strings.TrimSpace(string(out))
}

func tail(text string) string {
	const most = 40
	lines := strings.Split(text, "\n")
	return strings.Join(lines[max(0, len(lines)-most):], "\n")
}
