package runner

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

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/report"
	"github.com/redoubtdb/redoubt/jepsen/workload"
	"github.com/redoubtdb/redoubt/resp/client"
)

// visit has clients use a cluster that somebody else has built, with keys of their own, which it
// deletes in the end. The only fault that it can cause there is failover, if that is asked for; all
// others are left to the cluster's owner.
func visit(ctx context.Context, s *Settings, progress io.Writer) (*playedRun, error) {
	addrs, err := nodesOf(ctx, s.Addr)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(s.Out, 0o755); err != nil {
		return nil, err
	}
	began := time.Now()
	note := notes(progress, &began)
	// Not the seed: a run that was killed has left its keys, and its repetition must not read them.
	prefix := fmt.Sprintf("redoubt-jepsen:%08x:", rand.Uint32())
	note("%d nodes; clients begin, with keys %s*: %s",
		len(addrs), prefix, strings.Join(s.workloads, ", "))
	working, stop := context.WithCancel(ctx)
	defer stop()
	o := workload.Options{Dial: dialWithPassword, Addrs: addrs, Alone: len(addrs) == 1, Began: began}
	histories, end := s.startClients(working, o, prefix)
	r := s.newResult()
	until := began.Add(time.Duration(s.Seconds) * time.Second)
	if s.Faults != nil {
		v := &visitor{addrs: addrs, rand: rand.New(rand.NewPCG(s.Seed, 0)), began: began, note: note}
		r.Faults, err = v.play(ctx, until)
	}
	if err == nil {
		_ = wait(ctx, time.Until(until)) // an interrupted run is judged as far as it has come
	}
	stop()
	end()
	r.Took = time.Since(began)
	err = errors.Join(err, finish(ctx, histories), r.judge(s, histories))
	for _, h := range histories { // after an interruption too
		removing, cancel := context.WithTimeout(context.Background(), finishTimeout)
		if failed := h.Remove(removing); failed != nil {
			err = errors.Join(err, fmt.Errorf("keys %s* may be left: %w", prefix, failed))
		}
		cancel()
	}
	return r, err
}

// visitor has the replicas of somebody else's cluster take over, one at a time, and gives each
// master its role back.
type visitor struct {
	addrs []string
	rand  *rand.Rand
	began time.Time
	note  note
}

// play has one failover after the other, until the time is over and there has been one.
func (v *visitor) play(ctx context.Context, until time.Time) (done []report.Fault, err error) {
	for (done == nil || time.Now().Add(quiet).Before(until)) && wait(ctx, quiet) == nil {
		replica, master := v.pick()
		if replica == "" {
			return done, errors.New("failover: no node is a replica")
		}
		f := report.Fault{Kind: "failover", Target: replica, Began: time.Since(v.began),
			Proof: "it became the master, and gave the role back"}
		if err := makeMaster(ctx, replica, master); err != nil {
			return done, err
		}
		if !isMaster(replica) && ctx.Err() != nil { // interrupted before anything has changed
			break
		}
		_ = wait(ctx, quiet) // the role is given back after an interruption too
		f.Ended = time.Since(v.began)
		if err := makeMaster(context.WithoutCancel(ctx), master, replica); err != nil {
			return done, fmt.Errorf("%s stays the master: %w", replica, err)
		}
		f.Served = time.Since(v.began)
		done = append(done, f)
		v.note("%v", f)
	}
	return done, nil
}

// pick chooses a replica by chance, "" if there is none.
func (v *visitor) pick() (replica, master string) {
	for _, i := range v.rand.Perm(len(v.addrs)) {
		role := ask(v.addrs[i], "ROLE").Value.Array()
		if len(role) > 2 && role[0].String() == "slave" {
			return v.addrs[i], net.JoinHostPort(role[1].String(), role[2].String())
		}
	}
	return "", ""
}

// makeMaster sends CLUSTER FAILOVER to a node until it is a master and its former master is none.
// When ctx has ended it sends no more, but it waits for a failover that has been accepted.
func makeMaster(ctx context.Context, addr, former string) error {
	done := func() bool { return isMaster(addr) && !isMaster(former) }
	var err error
	if !proc.Until(settleTimeout, func() bool {
		if ctx.Err() != nil || done() {
			return true
		}
		err = ask(addr, "CLUSTER", "FAILOVER").Err
		return err == nil && proc.Until(serviceLimit, done)
	}) {
		return errors.Join(fmt.Errorf("failover: %s has not taken over from %s", addr, former), err)
	}
	return nil
}

func isMaster(addr string) bool {
	role := ask(addr, "ROLE").Value.Array()
	return len(role) > 0 && role[0].String() == "master"
}

// ask sends one command to a node of the visited cluster.
func ask(addr string, words ...string) client.Reply {
	conn, err := client.Open(context.Background(), dialWithPassword, addr, serviceLimit)
	if err != nil {
		return client.Reply{Outcome: client.Failed, Err: err}
	}
	defer conn.Close()
	return conn.Do(words...)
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
			return nil, fmt.Errorf("%s wants a password: put it into %s", addr, PasswordVariable)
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

// PasswordVariable is the environment variable that redis-cli takes a password from, too.
const PasswordVariable = "REDISCLI_AUTH"

// dialWithPassword connects, and authenticates if there is a password.
func dialWithPassword(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := proc.Dial(ctx, addr)
	password := os.Getenv(PasswordVariable)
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
