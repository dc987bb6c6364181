package follow

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/redis"
)

// The rights that the manual lists pass the check of the source, and a refusal names them.
func TestSourceRights(t *testing.T) {
	page, err := os.ReadFile("../../../docs/operations.md")
	if err != nil || !strings.Contains(string(page), "`"+sourceRights+"`") {
		t.Errorf("the manual does not list %s (%v)", sourceRights, err)
	}
	source := redis.StartAlone(t, strings.Fields("--user all on >pw "+sourceRights+
		" --user keyless on >pw "+sourceRights+" resetkeys")...)
	for user, want := range map[string]string{"all": "<nil>", "keyless": sourceRights} {
		m := &migration{options: &options{}}
		if err := parseSource("redis://"+user+":pw@"+source.Addr, &m.from); err != nil {
			t.Fatal(err)
		}
		if err := m.checkSource(t.Context()); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("as %s: %v, want %s", user, err, want)
		}
		for _, s := range m.shards {
			s.close()
		}
	}
}
