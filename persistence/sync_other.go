//go:build !linux

package persistence

import "os"

// syncData makes a file's data durable.
func syncData(f *segmentFile) error { return f.WritableFile.Sync() }

// pushOut does nothing: the sync at the end writes everything.
func pushOut(*os.File, int64, int64) error { return nil }

// dropCached does nothing: other systems have no such request.
func dropCached(*os.File) error { return nil }

// isOpen finds nobody: other systems do not tell who has a file open.
func isOpen(string) bool { return false }
