package follow

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/slotmap"
)

func TestSourceAddresses(t *testing.T) {
	t.Setenv(access.PasswordVariable, "the target's")
	for _, c := range []struct{ url, variable, want string }{
		{"redis://host", "", `[host:6379] "" "" false`},
		{"rediss://[::1]:7/", "secret", `[[::1]:7] "" "secret" true`},
		{"redis://ann:se%2Fcret@host:7", "other", `[host:7] "ann" "se/cret" false`},
		{"redis://ann@host:7", "secret", `[host:7] "ann" "secret" false`},
		{"redis://:secret@host:7", "", `[host:7] "" "secret" false`},
		{"redis://secret@host:7", "", `[host:7] "" "secret" false`},
		{"redis://:secret@host:7/2", "", "copies all databases"},
		{"redis://:a@b/secret@host:7", "", passwordVariable},
		{"redis://ann:secret/@host:7", "", "wants redis://"},
		{"redis://ann:secret%@host:7", "", "wants redis://"},
		{"host:7", "", "wants redis://"},
		{"redis://host:0", "", "is not HOST:PORT"},
	} {
		t.Setenv(passwordVariable, c.variable)
		var a access.Access
		err := parseSource(c.url, &a)
		got := fmt.Sprintf("%v %q %q %v", a.Addrs, a.User, a.Password, a.TLS)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) || err != nil && strings.Contains(got, "secret") {
			t.Errorf("%s: %s, want %s", c.url, got, c.want)
		}
	}
}

const someNodes = "a 10.0.0.1:7@17,one.test,shard-id=x master - 0 0 1 connected 9-16383\n" +
	"b :7@17 myself,master - 0 0 2 connected 8 0-7 [9-<-a]\n" +
	"c fe80::1:8@18,,tls-port=0 slave a 0 0 1 connected\n" +
	"d :0@0 master,fail,noaddr - 0 0 0 disconnected\n"

func TestParseNodes(t *testing.T) {
	for byName, first := range map[bool]string{false: "10.0.0.1:7", true: "one.test:7"} {
		nodes, err := parseNodes(someNodes, byName)
		want := "[{ true [{0 8}] true b - 2} {" + first + " true [{9 16383}] false a - 1} " +
			"{[fe80::1]:8 false [] false c a 1}]"
		if got := fmt.Sprint(nodes); got != want || err != nil {
			t.Errorf("%s, %v; want %s", got, err, want)
		}
	}
}

func FuzzAnswersOfTheSource(f *testing.F) {
	f.Add(someNodes)
	f.Add("role:master\r\nslave0:ip=::1,port=7\r\ndb0:keys=3\r\nmaster_host:a\r\n")
	f.Fuzz(func(t *testing.T, text string) {
		v := parseInfo(text)
		var err error
		if v.nodes, err = parseNodes(text, true); err == nil && len(v.nodes) == 0 {
			t.Error("no node, and no error")
		}
		v.others()
	})
}

func TestWhoIsTheMaster(t *testing.T) {
	slots := []slotmap.Range{{Start: 5, End: 9}}
	member := func(moving bool, first, last uint16) view {
		own := node{master: true, moving: moving, slots: []slotmap.Range{{Start: first, End: last}}}
		return view{master: true, nodes: []node{own}}
	}
	alone, inCluster, down := view{master: true, id: "a"}, member(false, 5, 9), member(false, 5, 9)
	down.down = true
	const yes, no, stop = "yes", "no", "stop"
	for name, c := range map[string]struct {
		last, now view
		named     bool
		want      string
	}{
		"restarted":             {alone, view{master: true, id: "b"}, true, yes},
		"demoted":               {alone, view{leader: "host:7"}, true, no},
		"a promoted replica":    {alone, view{master: true, formerID: "a"}, false, yes},
		"a stranger":            {alone, view{master: true, formerID: "b"}, false, no},
		"the same slots":        {inCluster, inCluster, false, yes},
		"cut off":               {inCluster, down, true, no},
		"other slots":           {inCluster, member(false, 0, 4), true, no},
		"out of cluster mode":   {inCluster, alone, true, no},
		"more slots":            {inCluster, member(false, 4, 9), true, stop},
		"fewer slots":           {inCluster, member(false, 5, 8), true, stop},
		"a slot is being moved": {inCluster, member(true, 5, 9), true, stop},
	} {
		s := &shard{slots: slots}
		s.seen.Store(&c.last)
		got, err := yes, s.judge(&c.now, c.named)
		if errors.Is(err, errSlotsMove) {
			got = stop
		} else if err != nil {
			got = no
		}
		if got != c.want {
			t.Errorf("%s: %s (%v), want %s", name, got, err, c.want)
		}
	}
}
