package load

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/manifest"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/target"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/lua"
	"github.com/redoubtdb/redoubt/resp/server"
	"github.com/redoubtdb/redoubt/resp/server/acl"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Users are loaded after the keys, and last the one as whom the command is logged in: its old rules
// may take the command's rights away.
//
// The user default always exists, so --replace and --keep do not apply to it. It is loaded only
// where that can do nothing but narrow it: here it has no limits, and either no password or the old
// ones. So a command never opens a cluster, and never changes the password that its operator has
// just set.

// DefaultStays is the note for a user default that is not loaded.
const DefaultStays = "the user default has another password or other limits here, " +
	"and stays as it is"

// Users loads users, for this package's commands and for import --follow.
type Users struct {
	Target   *target.Cluster
	Own      string                 // as whom the command is logged in; "": default
	Replaces func(name string) bool // reports whether a user that exists is overwritten
	Keep     bool                   // the others stay as they are, and are no error
	Advice   string                 // what the operator can do about them, besides --replace
}

// UserPlan says what becomes of some users.
type UserPlan struct {
	Load  []*slotmap.User // in this order
	Kept  int             // how many the cluster has with other rules, and keeps
	same  int             // how many it has with the same rules
	notes []string        // for the operator
}

func (j *job) userLoader() Users {
	return Users{Target: j.target, Own: j.access.User, Keep: j.keep,
		Replaces: func(string) bool { return j.replace }, Advice: "--keep leaves them as they are"}
}

func (j *job) planUsers(ctx context.Context, users []*slotmap.User) (*UserPlan, error) {
	return j.userLoader().Plan(ctx, users)
}

// Plan compares users with those that the cluster has, as the first pass compares keys.
func (l Users) Plan(ctx context.Context, users []*slotmap.User) (*UserPlan, error) {
	if len(users) == 0 {
		return &UserPlan{}, nil
	}
	reply, err := l.Target.Ask(ctx, "ACL", "LIST")
	if err != nil {
		return nil, err
	}
	present := map[string]string{}
	for _, line := range reply.Array() {
		if u, ok := manifest.ParseUser(line.String()); ok {
			present[u.Name] = u.Rules
		}
	}
	p, err := l.decide(users, present)
	if err != nil || !l.Target.IsRedis() || len(p.Load) == 0 {
		return p, err
	}
	p.notes = append(p.notes, "Redis keeps users only until it restarts: "+
		"send each node ACL SAVE or CONFIG REWRITE")
	return p, l.dropUnknownCommands(ctx, p)
}

// dropUnknownCommands takes the rules about commands that Redis lacks out of a plan. It would
// refuse them, and they can neither give nor take a right there.
func (l Users) dropUnknownCommands(ctx context.Context, p *UserPlan) error {
	for i, u := range p.Load {
		rules := strings.Split(u.Rules, " ")
		for k, rule := range rules {
			bare := strings.TrimSuffix(strings.TrimPrefix(rule, "("), ")")
			if len(bare) < 2 || bare[0] != '+' && bare[0] != '-' || bare[1] == '@' {
				continue
			}
			known, err := l.hasCommand(ctx, bare[1:])
			if err != nil {
				return err
			}
			if !known {
				rules[k] = strings.Replace(rule, bare, "", 1)
			}
		}
		rules = slices.DeleteFunc(rules, func(rule string) bool { return rule == "" })
		p.Load[i] = &slotmap.User{Name: u.Name, Rules: strings.Join(rules, " ")}
	}
	return nil
}

// hasCommand reports whether the target knows the command of a rule. What follows a "|" is a
// subcommand if the command has any, and otherwise its first argument.
func (l Users) hasCommand(ctx context.Context, name string) (bool, error) {
	const subcommands = 9 // their place in the answer
	parent, _, _ := strings.Cut(name, "|")
	reply, err := l.Target.Ask(ctx, "COMMAND", "INFO", name, parent)
	if err != nil || len(reply.Array()) != 2 {
		return true, err
	}
	own, parents := reply.Array()[0].Array(), reply.Array()[1].Array()
	return len(own) > 0 || len(parents) > subcommands && len(parents[subcommands].Array()) == 0, nil
}

// decide is Plan for the rules of the present users, by their names.
func (l Users) decide(users []*slotmap.User, present map[string]string) (*UserPlan, error) {
	commands, err := aclCommands()
	if err != nil {
		return nil, err
	}
	p := &UserPlan{}
	var busy []string
	for _, u := range users {
		has, exists := present[u.Name]
		switch {
		case slices.Equal(rulesOf(has), rulesOf(asListed(commands, u))):
			p.same++
		case u.Name == slotmap.DefaultUser && narrows(has, u.Rules):
			p.Load = append(p.Load, u)
			p.notes = append(p.notes, "the user default has its old password and rules again")
		case u.Name == slotmap.DefaultUser:
			p.Kept++
			p.notes = append(p.notes, DefaultStays)
		case !exists, l.Replaces(u.Name):
			p.Load = append(p.Load, u)
		case l.Keep:
			p.Kept++
		default:
			busy = append(busy, fmt.Sprintf("%q", u.Name))
		}
	}
	if len(busy) > 0 {
		return nil, fmt.Errorf("the cluster has other users of these names: "+
			"--replace overwrites them, %s: %s", l.Advice, strings.Join(busy, " "))
	}
	own := cmp.Or(l.Own, slotmap.DefaultUser)
	if i := slices.IndexFunc(p.Load, func(u *slotmap.User) bool { return u.Name == own }); i >= 0 {
		p.Load = slices.Concat(p.Load[:i], p.Load[i+1:], p.Load[i:i+1])
	}
	return p, nil
}

// asListed returns a user's rules as ACL LIST spells them. Stored rules are as they were given.
func asListed(commands *acl.Commands, u *slotmap.User) string {
	listed, _ := manifest.ParseUser(acl.Parse(commands, u.Name, u.Rules).String())
	return listed.Rules
}

// ParseUsers reads the lines of ACL LIST of Redis or Valkey. A rule that Redoubt would refuse is an
// error.
func ParseUsers(list string) (users []*slotmap.User, err error) {
	commands, err := aclCommands()
	if err != nil {
		return nil, err
	}
	lines := acl.SplitFile([]byte(list))
	parsed, problems := acl.ParseLines(commands, lines, false)
	if len(problems) > 0 {
		words := lines[problems[0].Line-1]
		return nil, fmt.Errorf("%q cannot be loaded (%s)",
			strings.Join(words[:min(2, len(words))], " "), problems[0].Reason)
	}
	for _, u := range parsed {
		users = append(users, &slotmap.User{Name: u.Name, Rules: u.Rules()})
	}
	return users, nil
}

// AreAlike reports whether two users of ParseUsers have the same passwords and rights.
func AreAlike(a, b *slotmap.User) bool {
	commands, _ := aclCommands() // ParseUsers has had them
	passwords, rest := splitPasswords(asListed(commands, a))
	otherPasswords, otherRest := splitPasswords(asListed(commands, b))
	return rest == otherRest && slices.Equal(passwords, otherPasswords)
}

// aclCommands returns the commands that the rules of users may name, as a node has them.
var aclCommands = sync.OnceValues(func() (*acl.Commands, error) {
	data := append(command.Specs(), lua.Specs(nil)...) // no script runs here
	fronts, err := server.FrontSpecs(data)
	if err != nil {
		return nil, err
	}
	table, err := command.NewTable(data, fronts)
	if err != nil {
		return nil, err
	}
	return acl.NewCommands(table), nil
})

// rulesOf returns a user's rules without the flag sanitize-payload, which has no effect. Only the
// space parts rules: a pattern may hold what Unicode calls white space.
func rulesOf(text string) []string {
	return slices.DeleteFunc(strings.Split(text, " "), func(rule string) bool {
		return rule == "" || rule == "sanitize-payload"
	})
}

// narrows reports whether a user's old rules can replace those that it has, without letting
// anybody new in, and without changing a password.
func narrows(has, old string) bool {
	passwords, rest := splitPasswords(has)
	oldPasswords, _ := splitPasswords(old)
	return rest == "on nopass ~* &* +@all" ||
		rest == "on ~* &* +@all" && len(passwords) > 0 && slices.Equal(passwords, oldPasswords)
}

// splitPasswords returns the sorted hashes among a user's rules, and the other rules.
func splitPasswords(text string) (hashes []string, rest string) {
	var others []string
	for _, rule := range rulesOf(text) {
		if rule[0] == '#' {
			hashes = append(hashes, rule)
		} else {
			others = append(others, rule)
		}
	}
	slices.Sort(hashes)
	return hashes, strings.Join(others, " ")
}

// noRights is the rule "reset" without the flag that it sets, sanitize-payload.
const noRights = "resetpass resetkeys resetchannels clearselectors nocommands "

// Set gives the cluster a user with these rules, and no others.
func (l Users) Set(ctx context.Context, u *slotmap.User) error {
	words := append([]string{"ACL", "SETUSER", u.Name}, strings.Split(noRights+u.Rules, " ")...)
	return l.Target.TellNodes(ctx, words...)
}

// loadUsers carries a plan out, and prints what it has done.
func (j *job) loadUsers(ctx context.Context, p *UserPlan) error {
	for _, u := range p.Load {
		if err := j.userLoader().Set(ctx, u); err != nil {
			return fmt.Errorf("the keys were loaded, but not the user %q: %w", u.Name, err)
		}
	}
	if len(p.Load)+p.same+p.Kept > 0 {
		fmt.Printf("Loaded %s%s\n", show.Number(len(p.Load), "user"),
			counts(count{int64(p.same), "the same already"}, count{int64(p.Kept), "left as they are"}))
	}
	for _, note := range p.notes {
		fmt.Println("Note:", note)
	}
	return nil
}
