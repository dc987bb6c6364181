package proc

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/client"
)

// The crowd of TestStormOfClients.
const (
	stormClients  = 16
	stormSteps    = 20 // of a pipeline, at most
	stormPieces   = 200
	stormListSize = 2000
)

// Clients talk in pieces of any length, in pipelines of all kinds of commands, while others flood
// the node, never read, listen, talk byte by byte and vanish, while clients are killed and paused,
// the configuration changes, and the master hands over and stands still. Each reply comes, is in
// its place and is right; each INCR that was acknowledged has run once, and none that was refused.
func TestStormOfClients(t *testing.T) {
	lasts := 8 * time.Second
	if tier.Long() {
		lasts = 2 * time.Minute
	}
	c := oneGroup(t, serverBinary(t), 3)
	fill := []string{"RPUSH", "storm:list"}
	for i := range stormListSize {
		fill = append(fill, strconv.Itoa(i))
	}
	if r := c.Call(c.master(-1), fill...); r.Err != nil {
		t.Fatal(r.Err)
	}
	var over atomic.Bool
	var all sync.WaitGroup
	clients := make([]*stormClient, stormClients)
	for i := range clients {
		s := &stormClient{t: t, c: c, id: i, rnd: anyChance()}
		clients[i] = s
		all.Go(func() { s.run(&over) })
	}
	for _, nuisance := range []func(nc net.Conn, n int){
		floods, neverReads, listens, talksSlowly, vanishes,
	} {
		all.Go(func() {
			for node := 0; !over.Load(); node++ {
				if nc, err := net.DialTimeout("tcp", c.Addr(node%c.Len()), time.Second); err == nil {
					_ = nc.SetDeadline(time.Now().Add(time.Second))
					nuisance(nc, node)
					_ = nc.Close()
				}
			}
		})
	}
	disturb(t, c, time.Now().Add(lasts))
	over.Store(true)
	all.Wait()
	settle(t, c)
	rounds, unknown := 0, 0
	for _, s := range clients {
		rounds += s.rounds
		unknown += s.unknown
		v, _ := strconv.Atoi(c.Call(c.master(-1), "GET", s.counter()).Value.String())
		if v < s.acked || v > s.acked+s.unknown {
			t.Errorf("client %d: the counter is %d, with %d INCRs acknowledged and %d unknown",
				s.id, v, s.acked, s.unknown)
		}
	}
	t.Logf("%d pipelines; of %d INCRs the outcome is unknown", rounds, unknown)
	if rounds < 5*stormClients {
		t.Error("too few: this test shows nothing")
	}
}

func anyChance() *rand.Rand { return rand.New(rand.NewPCG(rand.Uint64(), 0)) }

// disturb does something to the nodes again and again. The sleeps are what the test is about.
func disturb(t *testing.T, c *Cluster, end time.Time) {
	t.Helper()
	rnd := anyChance()
	set := func(name, value string) {
		for i := range c.Len() {
			c.Call(i, "CONFIG", "SET", name, value)
		}
	}
	for n := 0; time.Now().Before(end); n++ {
		master := max(c.master(-1), 0)
		switch n % 9 {
		case 0:
			set("event-loop", "no")
		case 1, 6:
			c.Call(master, "CLIENT", "KILL", "TYPE", "normal")
		case 2:
			set("event-loop", "yes")
		case 3:
			c.Call(master, "CLIENT", "PAUSE", "50", []string{"ALL", "WRITE"}[rnd.IntN(2)])
		case 4:
			set("timeout", "1")
		case 5:
			c.Call((master+1)%c.Len(), "CLUSTER", "FAILOVER")
		case 7:
			check(t, c.Pause(master))
			time.Sleep(within(rnd, time.Millisecond, 300*time.Millisecond))
			signalAll(t, c, syscall.SIGCONT, master)
		case 8:
			set("timeout", "0")
		}
		time.Sleep(within(rnd, 0, 200*time.Millisecond))
	}
	set("timeout", "0")
	set("event-loop", "yes")
}

func floods(nc net.Conn, _ int) {
	go func() { _, _ = io.Copy(io.Discard, nc) }()
	for err := error(nil); err == nil; {
		_, err = io.WriteString(nc, strings.Repeat("PING\r\nGET storm:none\r\n", 10_000))
	}
}

func neverReads(nc net.Conn, _ int) {
	for err := error(nil); err == nil; {
		_, err = io.WriteString(nc, "LRANGE storm:list 0 -1\r\n")
	}
}

func listens(nc net.Conn, n int) {
	_, _ = io.WriteString(nc, []string{
		"MONITOR\r\n", "SUBSCRIBE storm\r\n", "HELLO 3\r\nCLIENT TRACKING ON BCAST\r\n",
	}[n%3])
	for err := error(nil); err == nil; time.Sleep(time.Millisecond) {
		_, err = nc.Read(make([]byte, 1000))
	}
}

func talksSlowly(nc net.Conn, _ int) {
	for _, b := range []byte(strings.Repeat(request("PUBLISH", "storm", "slow"), 10)) {
		_, _ = nc.Write([]byte{b})
	}
	_, _ = bufio.NewReader(nc).ReadString('\n')
}

func vanishes(nc net.Conn, n int) {
	_, _ = io.WriteString(nc, request("MULTI")+request("SET", "storm:gone", "x")+request("EXEC")+
		request("BLPOP", "storm:none", "0"))
	if n%2 == 0 {
		_ = nc.(*net.TCPConn).SetLinger(0)
	}
}

// stormClient is the only one that writes its keys.
type stormClient struct {
	t   *testing.T
	c   *Cluster
	id  int
	rnd *rand.Rand

	nc         *rawClient
	generation int // of the connection; it has keys of its own
	value      string
	rounds     int
	last       int // what the counter was
	acked      int // INCRs
	unknown    int
}

func (s *stormClient) counter() string { return fmt.Sprintf("storm:counter:%d", s.id) }

// anyCount stands for the reply to INCR.
const anyCount = "count"

func (s *stormClient) run(over *atomic.Bool) {
	for !over.Load() && !s.t.Failed() {
		if s.nc == nil && !s.connect() {
			continue
		}
		err := s.round()
		if err == nil {
			s.rounds++
			continue
		}
		if errors.Is(err, os.ErrDeadlineExceeded) {
			s.t.Errorf("client %d: no reply", s.id)
		}
		_ = s.nc.nc.Close()
		s.nc = nil
	}
	if s.nc != nil {
		_ = s.nc.nc.Close()
	}
}

// connect looks for the master.
func (s *stormClient) connect() bool {
	s.generation++
	s.value = ""
	nc, err := net.DialTimeout("tcp", s.c.Addr((s.id+s.generation)%s.c.Len()), time.Second)
	if err != nil {
		return false
	}
	s.nc = &rawClient{t: s.t, nc: nc.(*net.TCPConn), r: bufio.NewReader(nc)}
	if s.nc.expect("$-1", "GET", "storm:none") != nil {
		_ = nc.Close()
		s.nc = nil
	}
	return s.nc != nil
}

// round sends a pipeline and checks the replies, up to the first error.
func (s *stormClient) round() error {
	talk, want, counts := "", []string{}, 0
	for i := range 1 + s.rnd.IntN(stormSteps) {
		ask, replies := s.step(i)
		talk += ask
		want = append(want, replies...)
		if replies[0] == anyCount {
			counts++
		}
	}
	_ = s.nc.nc.SetDeadline(time.Now().Add(rawPatience / 2))
	go func(nc net.Conn, rnd *rand.Rand) {
		for rest := talk; len(rest) > 0; {
			n := min(len(rest), 1+rnd.IntN(stormPieces))
			if _, err := io.WriteString(nc, rest[:n]); err != nil {
				return
			}
			rest = rest[n:]
		}
	}(s.nc.nc, rand.New(rand.NewPCG(s.rnd.Uint64(), 0)))
	s.unknown += counts
	for i, w := range want {
		got, err := s.nc.reply()
		switch {
		case err != nil:
			return err
		case strings.HasPrefix(got, "-"):
			if w == anyCount && client.Judge(got[1:]) == client.Failed {
				s.unknown--
			}
			return errors.New(got)
		case w == anyCount:
			s.unknown--
			s.acked++
			n, err := strconv.Atoi(strings.TrimPrefix(got, ":"))
			if err != nil || n <= s.last || n < s.acked || n > s.acked+s.unknown {
				s.t.Errorf("client %d: %q behind %d, %d acknowledged, %d unknown",
					s.id, got, s.last, s.acked, s.unknown)
			}
			s.last = n
		case got != w:
			s.t.Errorf("client %d, reply %d: %.100q, want %.100q\n%q", s.id, i, got, w, talk)
			return errors.New(got)
		}
	}
	return nil
}

// step returns a part of a pipeline and its replies.
func (s *stormClient) step(i int) (ask string, replies []string) {
	own := fmt.Sprintf("storm:%d:%d", s.id, s.generation)
	mark := fmt.Sprintf("%s:%d:%d", own, s.rounds, i)
	switch s.rnd.IntN(9) {
	case 0, 1:
		return request("INCR", s.counter()), []string{anyCount}
	case 2:
		s.value = mark + strings.Repeat("x", s.rnd.IntN(3000))
		return request("SET", own, s.value), []string{"+OK"}
	case 3:
		if s.value != "" {
			return request("GET", own), []string{"$" + s.value}
		}
	case 4:
		return request("RPUSH", own+":l", mark) + request("BLPOP", own+":l", "0"),
			[]string{":1", "*2", "$" + own + ":l", "$" + mark}
	case 5:
		return request("MULTI") + request("GET", own+":none") + request("ECHO", mark) +
				request("EXEC"),
			[]string{"+OK", "+QUEUED", "+QUEUED", "*2", "$-1", "$" + mark}
	case 6:
		return request("EVAL", "return ARGV[1]", "1", own, mark), []string{"$" + mark}
	case 7:
		return request("BLPOP", own+":none", "0.01"), []string{"*-1"}
	}
	return request("ECHO", mark), []string{"$" + mark}
}
