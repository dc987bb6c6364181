package disk

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
)

// Errors that package persistence passes on.
var (
	// ErrClosed is returned by everything after Close.
	ErrClosed = errors.New("storage is closed")
	// ErrBadName is returned when a file's or group's name is not one plain path
	// element.
	ErrBadName = errors.New("not a plain name")
)

// DamageError reports that the contents of a file are damaged.
type DamageError struct {
	Path string
	Err  error
}

func (e *DamageError) Error() string { return e.Path + ": " + e.Err.Error() }

func (e *DamageError) Unwrap() error { return e.Err }

// Damaged marks err as damage of the file at path.
func Damaged(path string, err error) error { return &DamageError{path, err} }

// DamageAt marks err as damage of the file at path, unless it is an operating system error.
func DamageAt(path string, err error) error {
	if _, ok := errors.AsType[syscall.Errno](err); ok {
		return err
	}
	return Damaged(path, err)
}

// IsDiskFull reports whether a write found no space.
func IsDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// RewrapDiskFull makes IsDiskFull work for an error of bolt or of the Raft library, which keep only
// the text of a cause. Other errors are returned as they are.
func RewrapDiskFull(err error) error {
	if err == nil {
		return nil
	}
	for _, full := range []error{syscall.ENOSPC, syscall.EDQUOT} {
		if text, ok := strings.CutSuffix(err.Error(), full.Error()); ok {
			return fmt.Errorf("%s%w", text, full)
		}
	}
	return err
}
