package main

import (
	"fmt"
	"io/fs"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/redoubtdb/redoubt/resp/server/config"
)

func TestAdviceOnFiles(t *testing.T) {
	for cause, want := range map[error]bool{
		&fs.PathError{Op: "mkdir", Path: "nodes.data", Err: syscall.EACCES}: true,
		&fs.PathError{Op: "mkdir", Path: "nodes.data", Err: syscall.EROFS}:  true,
		&fs.PathError{Op: "write", Path: "nodes.conf", Err: syscall.EIO}:    false,
		os.NewSyscallError("bind", syscall.EACCES):                          false,
	} {
		err := advise(fmt.Errorf("starting: %w", cause), "/data")
		if strings.Contains(err.Error(), "dir is /data") != want {
			t.Errorf("%v", err)
		}
	}
	if err := advise(nil, "/data"); err != nil {
		t.Error(err)
	}
}

// With Redis only the small cluster config file would be there, so that volume may not last.
func TestDataOutsideOfDir(t *testing.T) {
	for path, want := range map[string]bool{
		"nodes.data": false, "a/nodes.data": false, "/data/nodes.data": false,
		"/node-conf/nodes.data": true, "/data2/nodes.data": true, "../nodes.data": true,
	} {
		if isOutside("/data", path) != want {
			t.Errorf("%s: %v", path, !want)
		}
	}
}

// Redis listens on no address then. A node must not listen on all of them instead.
func TestEmptyBindIsRefused(t *testing.T) {
	for bind, refused := range map[string]bool{
		"": true, "-": true, "*": false, "127.0.0.1": false, "127.0.0.1 -::1": false,
	} {
		cfg, _, err := config.Parse([]string{"--bind", bind, "--port", "7000"}, nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := refuse(cfg); (err != nil) != refused {
			t.Errorf("bind %q: %v", bind, err)
		}
	}
}
