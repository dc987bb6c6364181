package load

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/proc"
)

// Neither an import nor a single server takes a damaged append-only file for one that is cut short.
func TestDamagedAppendOnlyFile(t *testing.T) {
	const set = "*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n"
	server := program(t)
	to := loneNode(t, server)
	for text, want := range map[string]string{
		strings.ReplaceAll(set+set, "\r", ""):            "at byte 0: damaged: a line ends in LF",
		set + strings.Replace(set, "$1", "$91", 1) + set: "at byte 27: damaged: a length reaches",
	} {
		dir := t.TempDir()
		check(t, os.WriteFile(filepath.Join(dir, "appendonly.aof"), []byte(text), 0o600))
		imports(t, to, want, dir, "--skip-unsupported")
		single, err := proc.New(server, dir, 1, "--cluster-enabled", "no", "--appendonly", "yes")
		check(t, err)
		t.Cleanup(single.Close)
		if err := single.Start(0); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("the start ends with %v, want %q", err, want)
		}
	}
	if n := to.Call(0, "DBSIZE").Value.Integer(); n != 0 {
		t.Errorf("%d keys were loaded", n)
	}
}
