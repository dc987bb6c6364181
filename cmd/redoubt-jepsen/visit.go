package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/client"
	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/workload"
)

// visit has clients use a cluster that somebody else has built, with keys of their own, which it
// deletes in the end. To disturb the cluster meanwhile is left to its owner.
func visit(ctx context.Context, s *settings, progress io.Writer) (*result, error) {
	addrs, err := nodesOf(ctx, s.addr)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(s.out, 0o755); err != nil {
		return nil, err
	}
	began := time.Now()
	note := notes(progress, &began)
	// Not the seed: a run that was killed has left its keys, and its repetition must not read them.
	prefix := fmt.Sprintf("redoubt-jepsen:%08x:", rand.Uint32())
	note("%d nodes; clients begin, with keys %s*: %s",
		len(addrs), prefix, strings.Join(s.workloads, ", "))
	working, stop := context.WithTimeout(ctx, time.Duration(s.seconds)*time.Second)
	defer stop()
	o := workload.Options{Dial: dialWithPassword, Addrs: addrs, Began: began}
	histories, end := s.startClients(working, o, prefix)
	end()
	r := s.newResult()
	r.Took = time.Since(began)
	err = errors.Join(finish(ctx, histories), r.judge(s, histories))
	for _, h := range histories { // after an interruption too
		removing, cancel := context.WithTimeout(context.Background(), finishTimeout)
		if failed := h.Remove(removing); failed != nil {
			err = errors.Join(err, fmt.Errorf("keys %s* may be left: %w", prefix, failed))
		}
		cancel()
	}
	return r, err
}

// nodesOf asks a node for the addresses of all. One that is in no cluster is alone.
func nodesOf(ctx context.Context, addr string) (addrs []string, err error) {
	conn, err := client.Open(ctx, dialWithPassword, addr, answerTimeout)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if r := conn.Do("PING"); r.Err != nil {
		if strings.HasPrefix(r.Err.Error(), "NOAUTH") {
			return nil, fmt.Errorf("%s wants a password: put it into %s", addr, passwordVariable)
		}
		return nil, fmt.Errorf("%s: %w", addr, r.Err)
	}
	for line := range strings.Lines(conn.Do("CLUSTER", "NODES").Value.String()) {
		if words := strings.Fields(line); len(words) > 7 {
			node, _, _ := strings.Cut(words[1], "@")
			addrs = append(addrs, node)
		}
	}
	if len(addrs) < 2 {
		addrs = []string{addr}
	}
	return addrs, nil
}

// passwordVariable is the environment variable that redis-cli takes a password from, too.
const passwordVariable = "REDISCLI_AUTH"

// dialWithPassword connects, and authenticates if there is a password.
func dialWithPassword(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := proc.Dial(ctx, addr)
	password := os.Getenv(passwordVariable)
	if err != nil || password == "" {
		return conn, err
	}
	if end, ok := ctx.Deadline(); ok {
		_ = conn.SetDeadline(end)
	}
	fmt.Fprintf(conn, "*2\r\n$4\r\nAUTH\r\n$%d\r\n%s\r\n", len(password), password)
	answer, err := bufio.NewReader(conn).ReadString('\n') // nothing comes behind it
	if err == nil && !strings.HasPrefix(answer, "+") {
		err = fmt.Errorf("%s: %s", addr, strings.TrimSpace(answer[1:]))
	}
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, conn.SetDeadline(time.Time{})
}
