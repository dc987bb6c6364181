package workload

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/resp/client"
)

// A replica is stopped when it has answered a read, but not the READWRITE behind it. That answer
// must not be taken for the answer to the next command.
func TestLateAnswerOfAReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dialed := 0
		c := client.NewCluster(func(context.Context, string) (net.Conn, error) {
			conn, node := net.Pipe()
			dialed++
			go func() {
				_, _ = node.Read(make([]byte, 1024))
				_, _ = io.WriteString(node, "+OK\r\n:7\r\n")
			}()
			return conn, nil
		}, []string{"replica"}, time.Second)
		defer c.Close()
		r := askReplica(t.Context(), c, "replica", &check.Step{Do: check.Get, Key: "x"})
		if r.Value.Integer() != 7 {
			t.Fatalf("the read: %+v", r)
		}
		if askReplica(t.Context(), c, "replica", &check.Step{Do: check.Get, Key: "x"}); dialed != 2 {
			t.Error("the next read was sent over the same connection")
		}
	})
}
