package main

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	logLineWait   = 50 * time.Millisecond // far below an election time-out
	logCloseWait  = 3 * time.Second
	logQueueLines = 4096
)

// openLog opens the log file, or standard output where there is none.
func openLog(name string, format logFormat) (io.Writer, func(), error) {
	signal.Ignore(syscall.SIGPIPE) // otherwise a pipe without a reader ends the process
	if name == "" {
		q := newLogQueue(os.Stdout, format, func() {})
		return q, q.close, nil
	}
	l, err := openLogFile(name)
	if err != nil {
		return nil, nil, err
	}
	q := newLogQueue(l, format, l.close)
	return q, q.close, nil
}

// logQueue lets the node go on while its log hangs: on a bad disk, or in a pipe that nobody reads.
// Otherwise only the goroutines that log would stop. A master would keep sending heartbeats, but
// commit nothing.
//
// A caller normally waits for its line, so that a crash loses none. Once a line is late, nobody
// waits until that one is written. Lines that do not fit into the queue are dropped and counted.
type logQueue struct {
	lines   chan logLine
	ended   chan struct{} // closed when all lines are written
	dropped atomic.Int64  // lines since the newest one in the queue, not yet reported

	mu      sync.Mutex    // guards what follows, and sends to lines
	awaited chan struct{} // closed when the last line that a caller waited for is written
	closed  bool
}

type logLine struct {
	text          []byte
	droppedBefore int64
	written       chan struct{} // closed when the write has returned
}

// newLogQueue starts a goroutine that writes to out, and calls closeOut after the last line.
func newLogQueue(out io.Writer, format logFormat, closeOut func()) *logQueue {
	direct := newLogger(out, format, slog.LevelWarn)
	q := &logQueue{lines: make(chan logLine, logQueueLines), ended: make(chan struct{})}
	go func() {
		defer close(q.ended)
		defer closeOut()
		for line := range q.lines {
			reportDropped(direct, line.droppedBefore)
			_, _ = out.Write(line.text) // there is no other place to report an error
			if len(q.lines) == 0 {
				reportDropped(direct, q.dropped.Swap(0))
			}
			close(line.written)
		}
	}()
	return q
}

func reportDropped(log *slog.Logger, lines int64) {
	if lines > 0 {
		log.Warn("the output of this log has hung", "dropped", lines)
	}
}

// Write takes one line. It never fails.
func (q *logQueue) Write(text []byte) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed || len(q.lines) == cap(q.lines) {
		q.dropped.Add(1)
		return len(text), nil
	}
	line := logLine{bytes.Clone(text), q.dropped.Swap(0), make(chan struct{})}
	q.lines <- line
	if !q.hangs() {
		q.awaited = line.written
		awaitClosed(line.written, logLineWait)
	}
	return len(text), nil
}

// hangs reports whether a late line has yet to be written. The caller holds mu.
func (q *logQueue) hangs() bool {
	select {
	case <-q.awaited:
		return false
	default:
		return q.awaited != nil
	}
}

// close waits for the lines in the queue, for logCloseWait at most.
func (q *logQueue) close() {
	q.mu.Lock()
	q.closed = true
	close(q.lines)
	q.mu.Unlock()
	awaitClosed(q.ended, logCloseWait)
}

func awaitClosed(c <-chan struct{}, limit time.Duration) {
	select {
	case <-c:
	case <-time.After(limit):
	}
}

// logFile is a log file that is reopened when it has been rotated. redis-server opens its log for
// each line, so logrotate is usually set up to rename the file without a signal. Here the file
// stays open between lines: a node that has run out of descriptors must be able to log that.
type logFile struct {
	name string
	f    *os.File
}

func openLogFile(name string) (*logFile, error) {
	l := &logFile{name: filepath.Clean(name)}
	var err error
	if l.f, err = l.open(); err != nil {
		return nil, fmt.Errorf("opening the log file: %w", err)
	}
	return l, nil
}

func (l *logFile) open() (*os.File, error) {
	return os.OpenFile(l.name, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
}

// Write appends to the old file as long as no new one can be opened.
func (l *logFile) Write(line []byte) (int, error) {
	if l.rotated() {
		if f, err := l.open(); err == nil {
			_ = l.f.Close()
			l.f = f
		}
	}
	return l.f.Write(line)
}

// rotated reports whether the open file has been renamed or removed.
func (l *logFile) rotated() bool {
	open, err := l.f.Stat()
	if err != nil {
		return false
	}
	named, err := os.Stat(l.name)
	return err != nil || !os.SameFile(open, named)
}

func (l *logFile) close() { _ = l.f.Close() }
