package workload

import (
	"bytes"
	"context"
	"io"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/resp/client"
)

// tampered is a connection on which the replies to one pipeline of two INCRs are replaced.
type tampered struct {
	net.Conn
	done    *atomic.Bool
	replies string // "": the connection breaks
	due     bool
}

func (c *tampered) Write(b []byte) (int, error) {
	c.due = bytes.Contains(b, []byte("incr")) && !c.done.Swap(true)
	return c.Conn.Write(b)
}

func (c *tampered) Read(b []byte) (int, error) {
	if !c.due {
		return c.Conn.Read(b)
	}
	c.due = false
	if _, err := io.ReadFull(c.Conn, b[:len(":1\r\n:1\r\n")]); err != nil || c.replies == "" {
		return 0, io.EOF
	}
	return copy(b, c.replies), nil
}

// go-redis sends a pipeline again after a broken connection, and after TRYAGAIN. Only the second is
// the server's fault.
func TestRepeatedPipelines(t *testing.T) {
	node := redis.StartNode(t)
	node.Ask("CLUSTER", "ADDSLOTSRANGE", "0", "16383")
	serves := func() bool { return strings.Contains(node.Ask("CLUSTER", "INFO"), "state:ok") }
	for end := time.Now().Add(30 * time.Second); !serves(); time.Sleep(refusedPause) {
		if time.Now().After(end) {
			t.Fatal("the node does not serve")
		}
	}
	for replies, doubled := range map[string]int{"": 0, "-TRYAGAIN now\r\n:1\r\n": 2} {
		done := new(atomic.Bool)
		h := NewHistory(nil, Options{
			Addrs: []string{"127.0.0.1:" + strconv.Itoa(node.Port)}, Began: time.Now(),
			Dial: func(ctx context.Context, addr string) (net.Conn, error) {
				nc, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
				return &tampered{Conn: nc, done: done, replies: replies}, err
			},
		})
		h.library = newLibrary(h.Options)
		defer h.library.Close()
		prefix := strconv.Itoa(doubled)
		outcome := h.sendPipeline(check.Op{Steps: []check.Step{
			{Do: check.Incr, Key: prefix + "a"}, {Do: check.Incr, Key: prefix + "b"},
		}})
		ops := h.Ops()
		if got := ops[len(ops)-1].Steps[0].Got; outcome != client.Done || got != 2 {
			t.Errorf("after %q the pipeline is %v, and has counted to %d", replies, outcome, got)
		}
		if found := h.Judge(); len(found) != doubled {
			t.Errorf("after %q: %v, want %d findings", replies, found, doubled)
		}
	}
}
