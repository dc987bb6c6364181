package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

func TestCountMasters(t *testing.T) {
	const nodes = `a 127.0.0.1:1@2 myself,master - 0 0 1 connected 0-1
b 127.0.0.1:3@4 slave a 0 0 1 connected
c 127.0.0.1:5@6 master,fail - 0 0 2 disconnected 2-3
d 127.0.0.1:7@8 master,fail? - 0 0 2 connected 4-5
e 127.0.0.1:9@10 master - 0 0 3 connected 6-16383
`
	if n := countMasters(nodes); n != 2 {
		t.Errorf("%d masters", n)
	}
	if n := countMasters(""); n != 0 {
		t.Errorf("%d masters of nothing", n)
	}
}

// script makes a shell script that passes for a server.
func script(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "server")
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"+text+"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestStartTellsWhyItFails(t *testing.T) {
	b := &bench{dir: t.TempDir()}
	for path, says := range map[string]string{
		script(t, "echo out of paper; exit 1"): "has ended; its log ends with:\nout of paper",
		"/nonexistent/program":                 "no such file",
	} {
		_, err := b.start(t.Context(), system{"a", path}, groupOfThree())
		if err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("error %v, want one with %q", err, says)
		}
	}
	if left, err := os.ReadDir(b.dir); err != nil || len(left) != 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

// TestInterruptLeavesNothing runs the program with servers that never answer, as far as it can
// tell, and interrupts it.
func TestInterruptLeavesNothing(t *testing.T) {
	dir := t.TempDir()
	pidFile := filepath.Join(dir, "pid")
	// The child is what redis-server writes snapshots in.
	childFile := filepath.Join(dir, "child")
	server := script(t, "sleep 600 & echo $! >"+childFile+"\necho $$ >"+pidFile+".new && mv "+
		pidFile+".new "+pidFile+" && wait")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error, 1)
	var out bytes.Buffer
	go func() {
		done <- run(ctx, []string{"-failover", "1", "-dir", dir, "-redoubt", server,
			"-redis", "none"}, &out, io.Discard)
	}()
	pid := awaitPid(t, pidFile)
	cancel()
	if err := <-done; err == nil || err.Error() != "interrupted" {
		t.Errorf("error %v", err)
	}
	if err := syscall.Kill(pid, 0); !errors.Is(err, syscall.ESRCH) {
		t.Errorf("the server is still there: %v", err)
	}
	left, err := filepath.Glob(filepath.Join(dir, "redoubt-bench-*"))
	if err != nil || len(left) != 0 || out.Len() != 0 {
		t.Errorf("left behind: %v, printed: %q, %v", left, &out, err)
	}
	awaitDeath(t, awaitPid(t, childFile))
}

func awaitPid(t *testing.T, path string) int {
	t.Helper()
	const pause = 5 * time.Millisecond
	for deadline := time.Now().Add(20 * time.Second); time.Now().Before(deadline); time.Sleep(pause) {
		b, err := os.ReadFile(path)
		if err != nil {
			continue
		}
		pid, err := strconv.Atoi(strings.TrimSpace(string(b)))
		if err != nil {
			t.Fatal(err)
		}
		return pid
	}
	t.Fatal("no server was started")
	return 0
}

func awaitDeath(t *testing.T, child int) {
	t.Helper()
	for deadline := time.Now().Add(10 * time.Second); ; time.Sleep(5 * time.Millisecond) {
		// Who adopts it may take a moment to bury it, or never do so: it is dead as soon as it is a
		// zombie.
		b, err := os.ReadFile("/proc/" + strconv.Itoa(child) + "/stat")
		if errors.Is(err, os.ErrNotExist) || strings.Contains(string(b), ") Z ") {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the child lives: %s, %v", b, err)
		}
	}
}

func TestSlotsOfMasters(t *testing.T) {
	s := shape{masters: 4, empty: 1}
	next := 0
	for i := range 3 {
		first, end := s.slots(i)
		if first != next || end <= first {
			t.Errorf("master %d has the slots from %d to %d, the one before ends at %d", i, first,
				end, next)
		}
		if slot := slotOf(s.ownTag(i)); slot < first || slot >= end {
			t.Errorf("the tag of master %d has slot %d", i, slot)
		}
		next = end
	}
	if next != slotmap.SlotCount {
		t.Errorf("%d slots are given out", next)
	}
}
