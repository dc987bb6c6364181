package redis

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/tier"
)

// Newer names a server from which Redoubt takes commands that Version lacks. scripts/newer.sh
// installs it in a directory of that name.
type Newer string

// The successors of Version. Redis7 is the one that Redoubt says it is.
const (
	Redis7  Newer = "redis-server-7.4.7"
	Valkey9 Newer = "valkey-server-9.1.0"
	Redis8  Newer = "redis-server-8.8.0"
)

// StartCluster is the function StartCluster for this server.
func (n Newer) StartCluster(t testing.TB, args ...string) *Server {
	t.Helper()
	return startCluster(t, n.Path(t, "redis-server"), args)
}

// StartAlone is the function StartAlone for this server.
func (n Newer) StartAlone(t testing.TB, args ...string) *Server {
	t.Helper()
	return n.Start(t, alone(args)...)
}

// Start is the function Start for this server.
func (n Newer) Start(t testing.TB, args ...string) *Server {
	t.Helper()
	return start(t, n.Path(t, "redis-server"), args)
}

// Path returns the path of one of its programs, which Valkey has under Redis' names too. It skips
// the test if they are not installed: Debian 12 has neither.
func (n Newer) Path(t testing.TB, program string) string {
	t.Helper()
	module, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		t.Fatal(err)
	}
	root := filepath.Dir(strings.TrimSpace(string(module)))
	path := filepath.Join(root, "bin", string(n), "bin", program)
	if _, err := os.Stat(path); err != nil {
		tier.Missing(t, string(n)+" (scripts/newer.sh)")
	}
	return path
}
