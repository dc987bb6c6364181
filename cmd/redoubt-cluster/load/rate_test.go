package load

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/target"
	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// BenchmarkImport imports strings into three masters with a replica each, and then sends the same
// keys with a redis-cli --pipe for each master, all at once:
//
//	go test -run '^$' -bench Import -benchtime 1x ./cmd/redoubt-cluster/load
func BenchmarkImport(b *testing.B) {
	b.Run("small", func(b *testing.B) { measureImport(b, 1_000_000, 32) })
	b.Run("large", func(b *testing.B) { measureImport(b, 2000, 64<<10) })
}

func measureImport(b *testing.B, keys, valueBytes int) {
	check := func(err error) {
		b.Helper()
		if err != nil {
			b.Fatal(err)
		}
	}
	server, err := buildServer()
	check(err)
	c, err := proc.New(server, b.TempDir(), 6)
	check(err)
	defer c.Close()
	check(c.FormGroups(3))
	login := &access.Access{Addrs: []string{c.Addr(0)}}
	to, err := target.Connect(b.Context(), login)
	check(err)

	var file bytes.Buffer
	w, commands := rdb.NewWriter(&file), map[string][]byte{}
	w.Header(rdb.Version)
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, valueBytes)
	for i := range keys {
		key := fmt.Append(nil, "key:", i)
		_, _ = random.Read(value)
		w.Begin(rdb.String, key, 1)
		w.Element(rdb.Element{A: value})
		owner := to.Owner(slotmap.KeySlot(key))
		commands[owner] = client.AppendCommand(commands[owner], []byte("SET"), key, value)
	}
	path := filepath.Join(b.TempDir(), "dump.rdb")
	check(errors.Join(w.Footer(), os.WriteFile(path, file.Bytes(), 0o600)))

	timed := func(load func()) time.Duration {
		for addr := range commands {
			_, err := login.Call(b.Context(), addr, "FLUSHALL", "SYNC")
			check(err)
		}
		began := time.Now()
		load()
		return time.Since(began)
	}
	var imports, pipes, own time.Duration
	for b.Loop() {
		imports += timed(func() {
			own -= processorTime()
			check(ImportCommand().Run(b.Context(), []string{"import", "--addr", c.Addr(0), path}))
			own += processorTime()
		})
		pipes += timed(func() { check(pipeAll(commands)) })
	}
	all := float64(b.N * keys)
	b.ReportMetric(all/imports.Seconds(), "keys/s")
	b.ReportMetric(all/pipes.Seconds(), "pipe-keys/s")
	b.ReportMetric(float64(own)/all, "tool-cpu-ns/key")
}

// pipeAll sends each address its commands.
func pipeAll(commands map[string][]byte) (err error) {
	done := make(chan error)
	for addr, text := range commands {
		host, port, _ := net.SplitHostPort(addr)
		cmd := exec.Command("redis-cli", "-h", host, "-p", port, "--pipe")
		cmd.Stdin = bytes.NewReader(text)
		go func() { done <- cmd.Run() }()
	}
	for range commands {
		err = errors.Join(err, <-done)
	}
	return err
}

func processorTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // it fails only for other arguments
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
