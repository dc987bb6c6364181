package load

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/manifest"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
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

// userPlan says what becomes of some users.
type userPlan struct {
	load  []*slotmap.User
	same  int      // how many the cluster has already, with the same rules
	kept  int      // how many it has with other rules, and keeps
	notes []string // for the operator
}

// planUsers compares users with those that the cluster has, as the first pass compares keys.
func (j *job) planUsers(ctx context.Context, users []*slotmap.User) (*userPlan, error) {
	if len(users) == 0 {
		return &userPlan{}, nil
	}
	reply, err := j.target.Ask(ctx, "ACL", "LIST")
	if err != nil {
		return nil, err
	}
	present := map[string]string{}
	for _, line := range reply.Array() {
		if u, ok := manifest.ParseUser(line.String()); ok {
			present[u.Name] = u.Rules
		}
	}
	p, err := j.decideUsers(users, present)
	if err != nil || !j.target.IsRedis() || len(p.load) == 0 {
		return p, err
	}
	p.notes = append(p.notes, "Redis keeps users only until it restarts: "+
		"send each node ACL SAVE or CONFIG REWRITE")
	return p, j.dropUnknownCommands(ctx, p)
}

// dropUnknownCommands takes the rules about commands that Redis lacks out of a plan. It would
// refuse them, and they can neither give nor take a right there.
func (j *job) dropUnknownCommands(ctx context.Context, p *userPlan) error {
	for i, u := range p.load {
		rules := strings.Split(u.Rules, " ")
		for k, rule := range rules {
			bare := strings.TrimSuffix(strings.TrimPrefix(rule, "("), ")")
			if len(bare) < 2 || bare[0] != '+' && bare[0] != '-' || bare[1] == '@' {
				continue
			}
			known, err := j.hasCommand(ctx, bare[1:])
			if err != nil {
				return err
			}
			if !known {
				rules[k] = strings.Replace(rule, bare, "", 1)
			}
		}
		rules = slices.DeleteFunc(rules, func(rule string) bool { return rule == "" })
		p.load[i] = &slotmap.User{Name: u.Name, Rules: strings.Join(rules, " ")}
	}
	return nil
}

// hasCommand reports whether the target knows the command of a rule. What follows a "|" is a
// subcommand if the command has any, and otherwise its first argument.
func (j *job) hasCommand(ctx context.Context, name string) (bool, error) {
	const subcommands = 9 // their place in the answer
	parent, _, _ := strings.Cut(name, "|")
	reply, err := j.target.Ask(ctx, "COMMAND", "INFO", name, parent)
	if err != nil || len(reply.Array()) != 2 {
		return true, err
	}
	own, parents := reply.Array()[0].Array(), reply.Array()[1].Array()
	return len(own) > 0 || len(parents) > subcommands && len(parents[subcommands].Array()) == 0, nil
}

// decideUsers is planUsers for the rules of the present users, by their names.
func (j *job) decideUsers(users []*slotmap.User, present map[string]string) (*userPlan, error) {
	commands, err := aclCommands()
	if err != nil {
		return nil, err
	}
	p := &userPlan{}
	var busy []string
	for _, u := range users {
		has, exists := present[u.Name]
		// Stored rules are as they were given, and ACL LIST spells them anew.
		listed, _ := manifest.ParseUser(acl.Parse(commands, u.Name, u.Rules).String())
		switch {
		case slices.Equal(rulesOf(has), rulesOf(listed.Rules)):
			p.same++
		case u.Name == slotmap.DefaultUser && narrows(has, u.Rules):
			p.load = append(p.load, u)
			p.notes = append(p.notes, "the user default has its old password and rules again")
		case u.Name == slotmap.DefaultUser:
			p.kept++
			p.notes = append(p.notes,
				"the user default has another password or other limits here, and stays as it is")
		case !exists, j.replace:
			p.load = append(p.load, u)
		case j.keep:
			p.kept++
		default:
			busy = append(busy, fmt.Sprintf("%q", u.Name))
		}
	}
	if len(busy) > 0 {
		return nil, fmt.Errorf("the cluster has other users of these names: "+
			"--replace overwrites them, --keep leaves them as they are: %s", strings.Join(busy, " "))
	}
	own := cmp.Or(j.access.User, slotmap.DefaultUser)
	if i := slices.IndexFunc(p.load, func(u *slotmap.User) bool { return u.Name == own }); i >= 0 {
		p.load = slices.Concat(p.load[:i], p.load[i+1:], p.load[i:i+1])
	}
	return p, nil
}

// aclCommands returns the commands that the rules of users may name, as a node has them.
func aclCommands() (*acl.Commands, error) {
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
}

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

// loadUsers carries a plan out, and prints what it has done.
func (j *job) loadUsers(ctx context.Context, p *userPlan) error {
	for _, u := range p.load {
		words := append([]string{"ACL", "SETUSER", u.Name}, strings.Split(noRights+u.Rules, " ")...)
		if err := j.target.TellNodes(ctx, words...); err != nil {
			return fmt.Errorf("the keys were loaded, but not the user %q: %w", u.Name, err)
		}
	}
	if len(p.load)+p.same+p.kept > 0 {
		fmt.Printf("Loaded %s%s\n", show.Number(len(p.load), "user"),
			counts(count{int64(p.same), "the same already"}, count{int64(p.kept), "left as they are"}))
	}
	for _, note := range p.notes {
		fmt.Println("Note:", note)
	}
	return nil
}
