package runner

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidwall/resp"

	redisserver "github.com/redoubtdb/redoubt/jepsen/redis"
)

// A run that is killed leaves its keys. If its repetition used the same ones, the cluster would be
// blamed for what they hold; so it would for a planted mistake that the result does not mention.
func TestVisitBlamesNobodyWrongly(t *testing.T) {
	server := redisserver.StartAlone(t)
	s := &Settings{Command: "test", Addr: server.Addr, Masters: UsualMasters, Members: UsualMembers,
		Seed: 5, Seconds: 1, Clients: 5, Rate: 100, Plant: true, Out: t.TempDir()}
	if err := s.Prepare(&Lists{Workloads: "set"}, io.Discard); err != nil {
		t.Fatal(err)
	}
	keys := func() string {
		var said strings.Builder
		if r, err := visit(t.Context(), s, &said); r == nil || r.Planted == "" {
			t.Fatalf("no result that says what was planted: %v", err)
		}
		return regexp.MustCompile(`keys \S+`).FindString(said.String())
	}
	if first := keys(); first == keys() {
		t.Errorf("both runs have used %q", first)
	}
}

// pair plays a master and its replica. A master learns late that the other one has taken over.
type pair struct {
	ports     [2]int
	refuses   bool
	interrupt func() // is called at each CLUSTER FAILOVER

	mu      sync.Mutex // guards what follows
	master  int
	changed time.Time
}

func (p *pair) answer(node int, command string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	leads := node == p.master || time.Since(p.changed) < 500*time.Millisecond
	switch {
	case command == "ROLE" && leads:
		return "*1\r\n+master"
	case command == "ROLE":
		return fmt.Sprintf("*3\r\n+slave\r\n+127.0.0.1\r\n:%d", p.ports[p.master])
	}
	p.interrupt()
	if leads || p.refuses {
		return "-ERR refused"
	}
	p.master, p.changed = node, time.Now()
	return "+OK"
}

// serve starts both nodes, which answer one command on each connection.
func (p *pair) serve(t *testing.T) (addrs []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for node := range p.ports {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = l.Close() })
		addrs, p.ports[node] = append(addrs, l.Addr().String()), l.Addr().(*net.TCPAddr).Port
		go func() {
			for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
				if words, _, err := resp.NewReader(conn).ReadValue(); err == nil {
					fmt.Fprint(conn, p.answer(node, words.Array()[0].String()), "\r\n")
				}
				_ = conn.Close()
			}
		}()
	}
	return addrs
}

// Ctrl-C during a failover leaves the roles as they were, and ends one that is being refused.
func TestInterruptedFailover(t *testing.T) {
	t.Setenv(PasswordVariable, "")
	for _, refuses := range []bool{false, true} {
		ctx, interrupt := context.WithCancel(t.Context())
		p := &pair{refuses: refuses, interrupt: interrupt}
		v := &visitor{addrs: p.serve(t), rand: rand.New(rand.NewPCG(1, 0)), note: t.Logf}
		done, err := v.play(ctx, time.Now())
		if err != nil || refuses != (len(done) == 0) {
			t.Errorf("refuses: %v; the faults are %v: %v", refuses, done, err)
		}
		if !isMaster(v.addrs[0]) || isMaster(v.addrs[1]) {
			t.Errorf("refuses: %v; the roles have changed", refuses)
		}
	}
}
