package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
)

// logFile is a log file that is reopened when it has been rotated. redis-server opens its log for
// each line, so logrotate is usually set up to rename the file without a signal. Here the file
// stays open between lines: a node that has run out of descriptors must be able to log that.
type logFile struct {
	name string

	mu sync.Mutex // guards f
	f  *os.File
}

// openLog opens the log file, or standard output where there is none.
func openLog(name string) (io.Writer, func(), error) {
	if name == "" {
		return os.Stdout, func() {}, nil
	}
	l := &logFile{name: filepath.Clean(name)}
	var err error
	if l.f, err = l.open(); err != nil {
		return nil, nil, fmt.Errorf("opening the log file: %w", err)
	}
	return l, l.close, nil
}

func (l *logFile) open() (*os.File, error) {
	return os.OpenFile(l.name, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
}

// Write appends to the old file as long as no new one can be opened.
func (l *logFile) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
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

func (l *logFile) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	_ = l.f.Close()
}
