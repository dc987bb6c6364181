//go:build failpoints

package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/shardgroup/migrate"
)

// failpointsVariable names an environment variable of tests: the TCP address at which a test
// listens for the steps of migrations. Only a build with the tag failpoints looks at it.
const failpointsVariable = "REDOUBT_TEST_FAILPOINTS"

// withFailpoints adds a probe to the dependencies of the node at a port, if a test asks for one.
func withFailpoints(deps node.Deps, port int) node.Deps {
	if addr := os.Getenv(failpointsVariable); addr != "" {
		deps.Probe = failpoints{test: addr, port: port}
	}
	return deps
}

// failpoints is a migrate.Probe that lets a test in another process pause a migration
// at each step.
type failpoints struct {
	test string // its address
	port int    // of this node
}

// At sends the test a line with the port and the step, and waits until the test closes the
// connection. The test may kill this process or another one meanwhile.
func (f failpoints) At(step migrate.Step) {
	conn, err := net.Dial("tcp", f.test)
	if err != nil {
		return // the test is over
	}
	defer conn.Close()
	if _, err := fmt.Fprintf(conn, "%d %s\n", f.port, step); err == nil {
		_, _ = io.Copy(io.Discard, conn)
	}
}

// Transfer sends the request once, as a node without a probe does.
func (failpoints) Transfer(
	ctx context.Context, send func(context.Context) ([]byte, error),
) ([]byte, error) {
	return send(ctx)
}
