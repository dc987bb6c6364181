package main

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/proc"
	redisserver "github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/jepsen/runner"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/jepsen/workload"
	"github.com/redoubtdb/redoubt/resp/client"
)

const patience = time.Minute

// TestShortRun plays the command as users do: a run with a master that is killed, one on somebody
// else's server, and one whose clients are told something wrong. There each checker has to notice.
// make proof plays that and more, alone on its machine.
func TestShortRun(t *testing.T) {
	tier.Need(t, "redis-cli")
	dir := t.TempDir()
	server := "github.com/redoubtdb/redoubt/cmd/redoubt-server"
	build := exec.Command("go", "build", "-o", dir, server, ".")
	if text, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building: %v\n%s", err, text)
	}
	run := func(t *testing.T, code int, args ...string) string {
		t.Helper()
		var out, progress bytes.Buffer
		cmd := exec.Command(filepath.Join(dir, "redoubt-jepsen"), args...)
		cmd.Dir, cmd.Stdout, cmd.Stderr = dir, &out, &progress
		if err := cmd.Run(); cmd.ProcessState.ExitCode() != code {
			t.Fatalf("%q: %v, not exit code %d\n%s%s", args, err, code, &out, &progress)
		}
		return out.String()
	}
	t.Run("good", func(t *testing.T) {
		t.Parallel()
		results := t.TempDir()
		out := run(t, 0, "test", "-faults", "kill", "-seconds", "6", "-out", results)
		contain(t, out, "Nothing acknowledged was lost")
		page, err := os.ReadFile(filepath.Join(results, "report.html"))
		if err != nil {
			t.Fatal(err)
		}
		contain(t, string(page), "0 acknowledged writes lost", "kill of ", "</html>")
		if bytes.Contains(page, []byte("elections: 0")) {
			t.Error("a master was replaced, and no log tells of an election")
		}
		const history = `<a href="redoubt.jsonl">`
		contain(t, string(page), history)
		page = bytes.Replace(page, []byte(history), nil, 1)
		for _, text := range []string{"src=", "href=", "http"} {
			if bytes.Contains(page, []byte(text)) {
				t.Errorf("the page needs something else: it has %q", text)
			}
		}
	})
	t.Run("asked for", func(t *testing.T) {
		t.Parallel()
		out := run(t, 0, "test", "-workload", "script,multikey,go-redis", "-faults", "failover",
			"-server", "./redoubt-server", "-seconds", "4", "-out", t.TempDir())
		contain(t, out, "Nothing acknowledged was lost")
	})
	t.Run("without ip", func(t *testing.T) {
		// The workload is wrong, so the command ends as soon as it has chosen its network.
		cmd := exec.Command(filepath.Join(dir, "redoubt-jepsen"), "test", "-workload", "nothing")
		cmd.Env = []string{"PATH=" + dir}
		said, _ := cmd.CombinedOutput()
		contain(t, string(said), "there is no workload")
		if proc.TryNetwork() == nil {
			contain(t, string(said), "a proxy joins the nodes")
		}
	})
	t.Run("visit", func(t *testing.T) {
		t.Setenv(runner.PasswordVariable, "secret")
		s := redisserver.StartAlone(t, "--requirepass", "secret")
		run(t, 0, "test", "-addr", s.Addr, "-seconds", "2", "-out", t.TempDir())
		conn, err := client.Open(t.Context(), proc.Dial, s.Addr, patience)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conn.Do("AUTH", "secret")
		if left, err := conn.Text("DBSIZE"); left != "0" {
			t.Errorf("%s keys are left: %v", left, err)
		}
	})
	t.Run("visit with failovers", func(t *testing.T) {
		c, err := proc.New(filepath.Join(dir, "redoubt-server"), t.TempDir(),
			runner.UsualMasters*runner.UsualMembers)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if err := c.Form(runner.UsualMembers - 1); err != nil {
			t.Fatal(err)
		}
		roles := func() (all string) {
			for i := range c.Len() {
				all += c.Role(i) + " "
			}
			return all
		}
		before, results := roles(), t.TempDir()
		run(t, 0, "test", "-addr", c.Addr(0), "-faults", "failover", "-workload", "set",
			"-seconds", "1", "-out", results)
		page, _ := os.ReadFile(filepath.Join(results, "report.html"))
		contain(t, string(page), "it became the master")
		if !proc.Until(patience, func() bool { return roles() == before }) {
			t.Errorf("the roles were %s, and are %s", before, roles())
		}
	})
	t.Run("killed while a disk stalls", func(t *testing.T) {
		tier.Need(t, "mkfs.ext4", "mount", "fsfreeze")
		if err := proc.TryDisk(); err != nil {
			t.Skip("no disk can stall here: ", err)
		}
		killWhileStalled(t, filepath.Join(dir, "redoubt-jepsen"))
	})
	t.Run("planted", func(t *testing.T) { // its clients have to be quick, so it runs alone
		results := t.TempDir()
		out := run(t, 1, "test", "-faults", "none", "-seconds", "8", "-plant", "-out", results)
		noticed, all := make(map[string]bool), ""
		for line := range strings.Lines(out) {
			if f := strings.Fields(line); len(f) == 10 { // a row of the account
				noticed[f[0]] = strings.Join(f[5:], "") != "00000"
				if f[0] == "all" {
					all = strings.TrimSpace(line)
				}
			}
		}
		for _, name := range workload.Usual() {
			if !noticed[name] && name != "types" { // nobody reads what it writes
				t.Errorf("%s: nobody noticed a lost write:\n%s", name, out)
			}
		}
		contain(t, run(t, 1, "check", filepath.Join(results, "redoubt.jsonl")), all)
	})
}

// killWhileStalled kills the command and all its children at the worst moment. No process may stay,
// and no loop device, which a mount or a namespace that stayed would keep.
func killWhileStalled(t *testing.T, program string) {
	results := t.TempDir()
	left := func() (found []string) {
		commands, _ := filepath.Glob("/proc/[0-9]*/cmdline")
		devices, _ := filepath.Glob("/sys/block/loop*/loop/backing_file")
		for _, file := range append(commands, devices...) {
			if text, _ := os.ReadFile(file); bytes.Contains(text, []byte(results)) {
				found = append(found, strings.ReplaceAll(string(text), "\x00", " "))
			}
		}
		return found
	}
	cmd := exec.Command(program, "test", "-faults", "disk-stall", "-workload", "set", "-out", results)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	stalls := proc.Until(2*patience, func() bool {
		return slices.ContainsFunc(left(), func(s string) bool { return strings.HasPrefix(s, "touch ") })
	})
	_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // it may have ended: then nothing has stalled
	_ = cmd.Wait()
	if !stalls {
		t.Fatal("no write has hung")
	}
	if !proc.Until(patience, func() bool { return len(left()) == 0 }) {
		t.Errorf("these are left: %q", left())
	}
}

func contain(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing in\n%s", part, text[:min(len(text), 3000)])
		}
	}
}
