package acl_test

import (
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/resp/server/acl"
)

func parseOne(t *testing.T, content string) *acl.User {
	t.Helper()
	users, problems := acl.ParseFile(commands(t), "f", []byte(content), false)
	if len(users) != 1 {
		t.Fatalf("%q: %v, %s", content, users, problems)
	}
	return users[0]
}

func TestForeignRulesAreKeptAndGrantNothing(t *testing.T) {
	const foreign = "+@json -@array +VADD -ft.search +cluster|syncslots +backup|start"
	u := parseOne(t, "# a\r\n\t# b\nuser u on ~* alldbs +get "+foreign+" (alldbs +vsim +set)")
	want := "on ~* resetchannels -@all +get " + foreign + " (resetchannels -@all "
	if got := u.Rules(); got != want+"+vsim +set)" {
		t.Errorf("kept: %s", got)
	}
	// The listing is made of the commands that are allowed.
	if got := u.String(); got != "user u "+want+"+set +vsim)" {
		t.Errorf("listed: %s", got)
	}
	if got := u.ForLevelSecond().Rules(); got != want+"+set)" {
		t.Errorf("at level 2: %s", got)
	}
	if u := parseOne(t, "user u +vadd -@json +@all"); u.String() != "user u off resetchannels +@all" {
		t.Errorf("overruled: %s", u)
	}
}

func TestRolesBecomeSelectors(t *testing.T) {
	u := parseOne(t, "user u on role=other role=r,w +time\nrole r ~a* +get (&c +publish)\n"+
		"role w %W~b +set\nrole other ~* +@all")
	const want = "on resetchannels -@all +time (~a* resetchannels -@all +get) " +
		"(resetchannels &c -@all +publish) (%W~b resetchannels -@all +set)"
	if got := u.Rules(); got != want {
		t.Error(got)
	}
}

func TestAllProblemsOfAFile(t *testing.T) {
	lines := []struct{ text, reason, nearest string }{
		{"user a db=0,1", "limited to databases", ""},
		{"user b (resetdbs +get)", "limited to databases", ""},
		{"user c +hgetal", "Unknown command", "+hgetall"},
		{"user d (~x -@dangerus)", "Unknown command", "-@dangerous"},
		{"user e allkey", "Syntax error", "allkeys"},
		{"user f +object|vadd", "Unknown command", "+object|freq"},
		{"usr g", "should start with", "user"},
		{"user h role=none", "role 'none'", ""},
		{"role i +@jsn", "Unknown command", "+@json"},
	}
	var words [][]string
	for _, line := range lines {
		words = append(words, strings.Fields(line.text))
	}
	users, problems := acl.ParseLines(commands(t), words, false)
	if users != nil || len(problems) != len(lines) {
		t.Fatal(users, problems)
	}
	for i, p := range problems {
		if want := lines[i]; p.Line != i+1 || !strings.Contains(p.Reason, want.reason) ||
			p.Nearest != want.nearest {
			t.Errorf("%s: %+v", want.text, p)
		}
	}
}

// FuzzFile: no ACL file makes ParseFile panic, and a file with problems gives no users.
func FuzzFile(f *testing.F) {
	f.Add("# a\r\nuser u on >x ~* alldbs +get +@json -vadd +cluster|syncslots (%R~a +set)\n")
	f.Add("user u role=r,w\nrole r ~a* +get (&c +publish)\nrole w +hgetal\nrole\nuser u db=1 (")
	known := commands(f)
	f.Fuzz(func(t *testing.T, content string) {
		users, problems := acl.ParseFile(known, "f", []byte(content), false)
		if problems != "" && users != nil {
			t.Errorf("%v beside %s", users, problems)
		}
		for _, u := range users {
			_, _ = u.String(), u.ForLevelSecond().Rules()
		}
	})
}
