package load

import (
	"fmt"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Not even --replace opens a cluster, or changes the password of its default user.
func TestDefaultUserIsOnlyNarrowed(t *testing.T) {
	const all = " ~* &* +@all"
	for _, c := range []struct {
		has, old string
		loaded   bool
	}{
		{"on nopass" + all, "on #a" + all, true},
		{"on nopass" + all, "off -@all", true},
		{"on sanitize-payload #a" + all, "on #a" + all + " -flushall", true},
		{"on #a" + all, "off #a" + all, true},

		{"on #a" + all, "on sanitize-payload #a" + all, false}, // it is the same
		{"on #a" + all, "on nopass" + all, false},
		{"on #a" + all, "on #b" + all, false},
		{"on #a" + all, "on #a #b" + all, false},
		{"on #a #b" + all, "on #a" + all, false},
		{"on #a" + all, "off -@all", false},
		{"on" + all, "on nopass" + all, false},
		{"off nopass" + all, "on nopass" + all, false},
		{"on nopass" + all + " -flushall", "on nopass" + all, false},
	} {
		hashes := strings.NewReplacer("#a", "#"+strings.Repeat("a", 64),
			"#b", "#"+strings.Repeat("b", 64))
		c.has, c.old = hashes.Replace(c.has), hashes.Replace(c.old)
		old := []*slotmap.User{{Name: slotmap.DefaultUser, Rules: c.old}}
		p, err := (&job{replace: true}).userLoader().decide(old,
			map[string]string{slotmap.DefaultUser: c.has})
		if err != nil || (len(p.Load) == 1) != c.loaded {
			t.Errorf("%q in place of %q: %+v, %v", c.old, c.has, p, err)
		}
	}
}

func TestOwnUserIsLoadedLast(t *testing.T) {
	j := &job{replace: true}
	j.access.User = "admin"
	p, err := j.userLoader().decide(
		[]*slotmap.User{{Name: "admin", Rules: "off"}, {Name: "app", Rules: "on"}},
		map[string]string{"admin": "on"})
	check(t, err)
	if got := fmt.Sprint(p.Load[0].Name, " ", p.Load[1].Name); got != "app admin" {
		t.Errorf("the order is %s", got)
	}
}
