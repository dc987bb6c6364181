package acl

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/resp"
)

// Problem is what is wrong with a line about a user or a role. It has no password in it.
type Problem struct {
	Line    int // 1 for the first
	Reason  string
	Nearest string // the known word that most resembles an unknown one; "": none
}

const (
	errKeyword   = "should start with user keyword followed by the username"
	errUnmatched = "Unmatched parenthesis in selector definition"
	errDuplicate = "Duplicate " // "user 'name'" follows
)

// ParseFile reads an ACL file: one user a line. problems is "" or what is wrong, in Redis' words,
// and then there are no users. The default user may be missing.
func ParseFile(
	c *Commands, name string, content []byte, allChannels bool,
) (users []*User, problems string) {
	users, wrong := ParseLines(c, SplitFile(content), allChannels)
	return users, Describe(name, wrong)
}

// Describe returns the problems of a file as ACL LOAD tells them; "" if there are none.
func Describe(file string, problems []Problem) string {
	if len(problems) == 0 {
		return ""
	}
	var b strings.Builder
	for _, p := range problems {
		switch {
		case p.Reason == errKeyword:
			fmt.Fprintf(&b, "%s:%d %s. ", file, p.Line, p.Reason)
		case p.Reason == errUnmatched:
			fmt.Fprintf(&b, "%s:%d: %s.", file, p.Line, p.Reason)
		case strings.HasPrefix(p.Reason, errDuplicate):
			fmt.Fprintf(&b, "WARNING: %s found on line %d. ", p.Reason, p.Line)
		default:
			fmt.Fprintf(&b, "%s:%d: %s. ", file, p.Line, p.Reason)
		}
	}
	return b.String() + "WARNING: ACL errors detected, no change to the previously active ACL " +
		"rules was performed"
}

// SplitFile returns the words of each line of an ACL file; a comment has none.
func SplitFile(content []byte) [][]string {
	texts := strings.Split(string(content), "\n")
	lines := make([][]string, len(texts))
	for i, text := range texts {
		if text = strings.Trim(text, " \t\r\n"); text != "" && text[0] != '#' {
			lines[i] = strings.Split(text, " ")
		}
	}
	return lines
}

// ParseLines makes users of lines, whose words may contain spaces. With problems there are none.
//
// Valkey's roles exist only here: a user gets the selectors of its roles as its own, which allows
// exactly the same.
func ParseLines(
	c *Commands, lines [][]string, allChannels bool,
) (users []*User, problems []Problem) {
	p := parser{c, allChannels, map[string]*User{}}
	seen := map[[2]string]bool{}
	for _, roles := range []bool{true, false} { // a role may stand below its users
		for i, words := range lines {
			if len(words) == 0 || (words[0] == "role") != roles {
				continue
			}
			u, problem := p.line(words)
			if u != nil && seen[[2]string(words)] {
				problem.Reason = fmt.Sprintf("%s%s '%s'", errDuplicate, words[0], u.Name)
			}
			switch {
			case problem.Reason != "":
				problem.Line = i + 1
				problems = append(problems, problem)
				continue
			case roles:
				p.roles[u.Name] = u
			default:
				users = append(users, u)
			}
			seen[[2]string(words)] = true
		}
	}
	if len(problems) > 0 {
		slices.SortFunc(problems, func(a, b Problem) int { return a.Line - b.Line })
		return nil, problems
	}
	return users, nil
}

type parser struct {
	commands    *Commands
	allChannels bool
	roles       map[string]*User
}

// line returns a user, or a role in the form of one.
func (p parser) line(words []string) (*User, Problem) {
	if known := []string{"user", "role"}; !slices.Contains(known, words[0]) {
		return nil, Problem{Reason: errKeyword, Nearest: resp.Nearest(words[0], slices.Values(known))}
	} else if len(words) < 2 {
		return nil, Problem{Reason: errKeyword}
	}
	if reason := CheckName(words[1]); reason != "" {
		return nil, Problem{Reason: reason}
	}
	rules, unmatched := Join(words[2:])
	if unmatched >= 0 {
		return nil, Problem{Reason: errUnmatched}
	}
	var roles []string
	if words[0] == "user" {
		rules, roles = withoutRoles(rules)
	}
	u, rule, err := NewUser(p.commands, words[1], p.allChannels).Change(rules, p.allChannels)
	if err != nil {
		problem := Problem{Reason: err.Error()}
		if err == errUnknown { // no secret is in such a rule
			problem.Reason = fmt.Sprintf("Error in applying operation '%s': %s", rule, err)
		}
		if err == errUnknown || err == errSyntax {
			problem.Nearest = p.commands.nearestRule(rule)
		}
		return nil, problem
	}
	for _, name := range roles {
		if problem := p.giveRole(u, name); problem.Reason != "" {
			return nil, problem
		}
	}
	return u, Problem{}
}

// withoutRoles takes the rules about roles out, and returns the roles that they leave the user.
func withoutRoles(all []string) (rules, roles []string) {
	for _, rule := range all {
		switch lower := strings.ToLower(rule); {
		case len(rule) > len("role=") && strings.EqualFold(rule[:len("role=")], "role="):
			roles = strings.Split(rule[len("role="):], ",")
		case lower == "resetroles":
			roles = nil
		case lower == "reset":
			rules, roles = append(rules, rule), nil
		default:
			rules = append(rules, rule)
		}
	}
	return rules, roles
}

func (p parser) giveRole(u *User, name string) Problem {
	role := p.roles[name]
	if role == nil {
		return Problem{Reason: fmt.Sprintf("No valid line defines the role '%s'", name),
			Nearest: resp.Nearest(name, maps.Keys(p.roles))}
	}
	for _, s := range role.selectors {
		if err := u.apply("("+s.text(s.keysText(), s.rulesText())+")", false); err != nil {
			return Problem{Reason: fmt.Sprintf("No pattern of the role '%s' may end with ')'", name)}
		}
	}
	return Problem{}
}
