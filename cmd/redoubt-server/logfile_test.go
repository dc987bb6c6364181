package main

import (
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// logrotate renames the file and, as redis-server needs none, sends no signal.
func TestLogIsRotated(t *testing.T) {
	name := filepath.Join(t.TempDir(), "log")
	w, err := openLogFile(name)
	if err != nil {
		t.Fatal(err)
	}
	defer w.close()
	for _, line := range []string{"first", "second", "third"} {
		if _, err := io.WriteString(w, line); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(name); string(got) != line {
			t.Fatalf("the file has %q, not %q; %v", got, line, err)
		}
		if err := os.Rename(name, name+".1"); err != nil {
			t.Fatal(err)
		}
		if line == "second" { // logrotate may also make the next file itself
			if err := os.WriteFile(name, nil, 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// Nobody reads the log. Those who write to it go on.
func TestLogThatHangs(t *testing.T) {
	name := filepath.Join(t.TempDir(), "log")
	if err := syscall.Mkfifo(name, 0o600); err != nil {
		t.Fatal(err)
	}
	reader, err := os.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		t.Fatal(err)
	}
	w, closeLog, err := openLog(name, formatPairs)
	if err != nil {
		t.Fatal(err)
	}
	defer closeLog()
	rescue := time.AfterFunc(10*time.Second, func() { _ = reader.Close() })
	defer reader.Close()
	for range 2000 {
		_, _ = w.Write(make([]byte, 1000))
	}
	if !rescue.Stop() {
		t.Error("the writer has waited for the reader")
	}
}

// The program that reads standard output has ended. The process outlives its next line.
func TestLogWithoutAReader(t *testing.T) {
	const isChild = "REDOUBT_TEST_LOGS"
	if os.Getenv(isChild) != "" {
		w, closeLog, _ := openLog("", formatPairs)
		_, _ = io.WriteString(w, "a line")
		closeLog()
		return
	}
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	_ = r.Close()
	child := exec.Command(os.Args[0], "-test.run="+t.Name())
	child.Env, child.Stdout = append(os.Environ(), isChild+"=1"), w
	if err := child.Run(); err != nil {
		t.Error(err)
	}
}

// Nobody reads standard error. A process that has failed still exits, so that it can be restarted.
func TestExitWhileOutputHangs(t *testing.T) {
	const isChild = "REDOUBT_TEST_FAILS"
	if os.Getenv(isChild) != "" {
		os.Args = []string{"redoubt-server", strings.Repeat("x", 2<<20)} // the error fills any pipe
		main()
	}
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 10*logCloseWait)
	defer cancel()
	child := exec.CommandContext(ctx, os.Args[0], "-test.run="+t.Name())
	child.Env, child.Stderr = append(os.Environ(), isChild+"=1"), w
	if err := child.Run(); child.ProcessState.ExitCode() != 1 {
		t.Errorf("the process has ended with %v", err)
	}
}

// heldLog is a log whose writes hang until free is closed.
type heldLog struct {
	free chan struct{}
	text strings.Builder
}

func (l *heldLog) Write(line []byte) (int, error) {
	<-l.free
	return l.text.Write(line)
}

// Only the first line waits for a log that hangs. Afterwards the log says how many are missing, and
// lines are written before the caller goes on.
func TestLogCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out, began := &heldLog{free: make(chan struct{})}, time.Now()
		q := newLogQueue(out, formatPairs, func() {})
		defer q.close()
		for range 1 + logQueueLines + 7 {
			_, _ = io.WriteString(q, "early\n")
		}
		if waited := time.Since(began); waited != logLineWait {
			t.Errorf("the lines have waited for %v", waited)
		}
		close(out.free)
		synctest.Wait()
		if !strings.HasSuffix(out.text.String(), " dropped=7\n") {
			t.Error("the log has caught up, and does not say that lines are missing")
		}
		_, _ = io.WriteString(q, "late\n")
		rest, kept := strings.CutPrefix(out.text.String(), strings.Repeat("early\n", 1+logQueueLines))
		if !kept || !strings.HasSuffix(rest, " dropped=7\nlate\n") {
			t.Errorf("the log ends with %q", rest)
		}
	})
}

// pausedLog counts lines. The first one is late, and the others are quick.
type pausedLog struct{ lines int }

func (l *pausedLog) Write(line []byte) (int, error) {
	if l.lines++; l.lines == 1 {
		time.Sleep(logLineWait + time.Millisecond) // the pause
	}
	time.Sleep(10 * time.Microsecond) // a good disk
	return len(line), nil
}

// Callers wait again after a short pause of the log. Otherwise a busy one would stay ahead of it.
func TestLogLosesNothingAfterAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lines = 4 * logQueueLines
		out := &pausedLog{}
		q := newLogQueue(out, formatPairs, func() {})
		for range lines {
			_, _ = io.WriteString(q, "a line\n")
			time.Sleep(time.Microsecond) // a line is made faster than it is written
		}
		q.close()
		if out.lines != lines {
			t.Errorf("the log has %d lines of %d", out.lines, lines)
		}
	})
}
