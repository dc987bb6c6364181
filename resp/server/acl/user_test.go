package acl_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp/server/acl"
)

func commands(t testing.TB) *acl.Commands {
	t.Helper()
	table, err := command.NewTable(command.Specs())
	if err != nil {
		t.Fatal(err)
	}
	return acl.NewCommands(table)
}

// What is kept of a user makes the same user again, and does not grow with what was overruled.
func TestRulesMakeTheSameUser(t *testing.T) {
	known := commands(t)
	for _, tt := range []struct{ rules, kept string }{
		{"", "off resetchannels -@all"},
		{"on nopass ~* &* +@all", "on nopass ~* &* +@all"},
		{"+get -get +get +set", "off resetchannels -@all +get +set"},
		{"+object|help -object +object|freq", "off resetchannels -@all -object +object|freq"},
		{"+@read +@write -@read +append", "off resetchannels -@all +@write -@read +append"},
		{"+get +@all -get", "off resetchannels +@all -get"},
		{"+time|now +time|then -time +time|x", "off resetchannels -@all -time +time|x"},
		{"%R~a %W~a %W~b &c &d &c", "off ~a %W~b resetchannels &c &d -@all"},
		{"%R~* ~a %W~*", "off %RW~* ~a resetchannels -@all"},
		{"(%RW~* ~a +get)", "off resetchannels -@all (%RW~* ~a resetchannels -@all +get)"},
		{"(+get ~x) (~*) reset (+set %R~y)", "off sanitize-payload resetchannels -@all (%R~y " +
			"resetchannels -@all +set)"},
	} {
		rules, _ := acl.Join(strings.Fields(tt.rules))
		u, wrong, err := acl.NewUser(known, "u", false).Change(rules, false)
		if err != nil {
			t.Fatalf("%s: %s: %v", tt.rules, wrong, err)
		}
		if got := u.Rules(); got != tt.kept {
			t.Errorf("%s:\n got %s\nwant %s", tt.rules, got, tt.kept)
		}
		if again := acl.Parse(known, "u", u.Rules()); again.String() != u.String() {
			t.Errorf("%s: %s became %s", tt.rules, u, again)
		}
	}
}

// Whatever rules have made a user, he is the same in the map of another node, and in an ACL file.
func TestAnyUserIsReadBack(t *testing.T) {
	known := commands(t)
	inner := rapid.SampledFrom(strings.Fields(`~* ~a ~ ~( ~a) ~"' %R~* %W~* %RW~* %R~a %W~a %r~~ %R
		allkeys resetkeys &* &a & &) allchannels resetchannels +@all -@all +@read -@read +@string
		-@slow +@keyspace +get -get +GET +get|a +get|A +get|( +object -object +object|freq
		-object|freq +keys -KEYS +keys|a +vadd -VADD +@json +json.get +vadd|a alldbs`))
	rule := rapid.OneOf(inner, inner,
		rapid.SampledFrom(strings.Fields(`on off nopass resetpass >a >b <a reset clearselectors
			sanitize-payload skip-sanitize-payload`)),
		rapid.Map(rapid.SliceOfN(inner, 0, 6), func(words []string) string {
			return "(" + strings.Join(words, " ") + ")"
		}))
	rapid.Check(t, func(t *rapid.T) {
		u := acl.NewUser(known, "u", rapid.Bool().Draw(t, "allChannels"))
		for _, r := range rapid.SliceOfN(rule, 0, 30).Draw(t, "rules") {
			if changed, _, err := u.Change([]string{r}, false); err == nil {
				u = changed
			}
		}
		users, problems := acl.ParseFile(known, "f", []byte("user u "+u.Rules()),
			rapid.Bool().Draw(t, "allChannels of the reader"))
		if problems != "" {
			t.Fatalf("%s: %s", u.Rules(), problems)
		}
		for _, again := range append(users, acl.Parse(known, "u", u.Rules())) {
			if again.String() != u.String() || again.Rules() != u.Rules() {
				t.Fatalf("%s became %s", u.Rules(), again.Rules())
			}
		}
	})
}

// A user may have as many rules as the cluster's map has room for. Each node reads them anew when
// one of them has changed, and when it starts.
func TestManyRules(t *testing.T) {
	known := commands(t)
	for _, rule := range []string{"~%d", "&%d", "+select|%d", "(+get ~%d", ">%d"} {
		var given []string
		for i := range 100_000 {
			given = append(given, fmt.Sprintf(rule, i))
			if rule[0] == '(' {
				rule = "~%d"
			}
		}
		if last := &given[len(given)-1]; given[0][0] == '(' {
			*last += ")"
		}
		began := time.Now()
		rules, unmatched := acl.Join(given)
		u, wrong, err := acl.NewUser(known, "u", false).Change(rules, false)
		if err != nil || unmatched >= 0 {
			t.Fatalf("%.20s: %v", wrong, err)
		}
		if again := acl.Parse(known, "u", u.Rules()); again.String() != u.String() {
			t.Errorf("another user came back")
		}
		if took := time.Since(began); took > 30*time.Second {
			t.Errorf("%d rules like %s took %v", len(given), given[0], took)
		}
	}
}

// Whether a user may use hundreds of thousands of keys at once is found out at once.
func TestManyKeys(t *testing.T) {
	table, err := command.NewTable(command.Specs())
	if err != nil {
		t.Fatal(err)
	}
	request := [][]byte{[]byte("XREAD"), []byte("STREAMS")}
	for range 600_000 {
		request = append(request, []byte("a"))
	}
	u, began := acl.Parse(acl.NewCommands(table), "u", "on nopass +@all ~a"), time.Now()
	if why, at := u.Check(table.Lookup([]byte("xread")), request); why != acl.Allowed {
		t.Errorf("refused for reason %d because of argument %d", why, at)
	}
	if took := time.Since(began); took > 10*time.Second {
		t.Errorf("it took %v", took)
	}
}

// A node of an older build does not know all commands that rules name.
func TestUnknownCommandsInKeptRules(t *testing.T) {
	u := acl.Parse(commands(t), "u", "on ~* &* +@all -fromtomorrow -get +@fromtomorrow")
	if got, want := u.String(), "user u on ~* &* +@all -get"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestUserFile(t *testing.T) {
	known := commands(t)
	users, problems := acl.ParseFile(known, "f",
		[]byte("\nuser a on (+get ~x) +set\r\nuser default off\n\n"), false)
	if problems != "" || len(users) != 2 || users[0].Rules() != "on resetchannels -@all +set (~x "+
		"resetchannels -@all +get)" {
		t.Errorf("got %v, %s", users, problems)
	}
	const end = "WARNING: ACL errors detected, no change to the previously active ACL rules was " +
		"performed"
	for content, want := range map[string]string{
		"no comment": "f:1 should start with user keyword followed by the username. ",
		"user a +nosuch": "f:1: Error in applying operation '+nosuch': Unknown command or " +
			"category name in ACL. ",
		"user a #secret": "f:1: The password hash must be exactly 64 characters and contain " +
			"only lowercase hexadecimal characters. ",
		"\nuser a (+get":       "f:2: Unmatched parenthesis in selector definition.",
		"user a on\nuser a on": "WARNING: Duplicate user 'a' found on line 2. ",
		"user a wrong\nuser b !": "f:1: Syntax error. f:2: The password hash must be exactly 64 " +
			"characters and contain only lowercase hexadecimal characters. ",
	} {
		if _, problems := acl.ParseFile(known, "f", []byte(content), false); problems != want+end {
			t.Errorf("%q: got %s", content, problems)
		}
	}
}

// What would read as something else when it is kept is refused.
func TestRulesThatCannotBeKept(t *testing.T) {
	nobody := acl.NewUser(commands(t), "u", false)
	for _, rule := range []string{
		"~a b", "&a b", "+get|a b", "+get|\xff", "~\xff", "%~a", "(~a) +@all)", "(+get|a) +@all)",
	} {
		if u, _, err := nobody.Change([]string{rule}, false); err == nil {
			t.Errorf("%q makes %s", rule, u.Rules())
		}
	}
}

// SORT reads keys that are not among its arguments. Who may not read all must not get at others so.
func TestSortReadsNoForbiddenKeys(t *testing.T) {
	table, err := command.NewTable(command.Specs())
	if err != nil {
		t.Fatal(err)
	}
	known := commands(t)
	for _, tt := range []struct {
		rules, request string
		why            acl.Denial
	}{
		{"~{t}list", "SORT {t}list BY nosort GET #", acl.Allowed},
		{"~{t}list", "SORT {t}list BY nosort GET {t}secre*", acl.DeniedKey},
		{"~{t}list", "SORT_RO {t}list LIMIT 0 1 by {t}*", acl.DeniedKey},
		{"~{t}list %W~*", "SORT {t}list GET {t}*", acl.DeniedKey},
		{"~{t}list %R~*", "SORT {t}list GET {t}*", acl.Allowed},
		{"~*", "SORT {t}list GET {t}*", acl.Allowed},
	} {
		u := acl.Parse(known, "u", "on nopass +@all -get "+tt.rules)
		var request [][]byte
		for word := range strings.FieldsSeq(tt.request) {
			request = append(request, []byte(word))
		}
		spec, _ := table.Resolve(request)
		if why, _ := u.Check(spec, request); why != tt.why {
			t.Errorf("%s: %s: %d, want %d", tt.rules, tt.request, why, tt.why)
		}
	}
}
