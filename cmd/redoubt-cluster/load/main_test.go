package load

import (
	"log"
	"os"
	"sync"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

// buildServer builds the server once for all tests.
var buildServer func() (string, error)

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "redoubt-load-")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	buildServer = sync.OnceValues(func() (string, error) { return proc.Build(dir) })
	m.Run()
}

// program returns the path of redoubt-server.
func program(t *testing.T) string {
	t.Helper()
	return tier.Server(t, func(string, ...string) (string, error) { return buildServer() })
}
