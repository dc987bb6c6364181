//go:build !go1.28 && !plainruntime

package tuning

import (
	"errors"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// Only one thread keeps the slack. The test starts a process, since slowSysmon is for the moment at
// which nothing else runs yet.
func TestOnlySysmonIsSlowed(t *testing.T) {
	const inChild = "REDOUBT_TEST_SYSMON"
	if os.Getenv(inChild) == "" {
		child := exec.Command(os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), inChild+"=1")
		if out, err := child.CombinedOutput(); err != nil {
			t.Fatalf("%v:\n%s", err, out)
		} else if strings.Contains(string(out), "--- SKIP") {
			t.Skip(string(out))
		}
		return
	}
	if err := slowSysmon(); errors.Is(err, syscall.ENOTSUP) {
		t.Skip("this build has cgo; that of make test has not")
	} else if err != nil {
		t.Fatal(err)
	}
	tasks, err := os.ReadDir("/proc/self/task")
	if err != nil {
		t.Fatal(err)
	}
	slow := 0
	for _, thread := range tasks {
		slack, err := os.ReadFile("/proc/" + thread.Name() + "/timerslack_ns")
		if err != nil {
			t.Skipf("reading another thread's slack takes CAP_SYS_NICE: %v", err)
		}
		if strings.TrimSpace(string(slack)) == strconv.Itoa(int(sysmonSlack)) {
			slow++
		}
	}
	if slow != 1 {
		t.Errorf("%d of %d threads are slow, want 1", slow, len(tasks))
	}
}
