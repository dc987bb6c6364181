package acl

import (
	"maps"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/resp"
)

// Rules may name what only Redis 6.2 to 8.12 and Valkey 8 to 9.2 have. Such a rule allows and
// forbids nothing. It is kept, so that it counts when we get the command, or on the way back.

// foreignNames are those commands, subcommands and categories.
const foreignNames = `
@array @bloom @cms @cuckoo @json @pathhash @search @tdigest @timeseries @topk

host: post stralgo sentinel

acl|delrole acl|digest acl|getrole acl|roles acl|setrole arcount ardel ardelrange arget argetrange
argrep arinfo arinsert arlastitems arlen armget armset arnext arop arring arscan arseek arset
backup blmovem bzmove client|import-source clusterscan cluster|flushslot cluster|syncslots
config|info himport lmovem phdel phexists phget phgetall phlen phlongest phmget phmset phpathcount
phpathdel phpathexists phpathscan phprefixes phscan phset script|show sdiffcard sflush sunioncard
trimslots vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr
vsim xcfgset xidmprecord xnack zmove zmovemember`

// modulePrefixes begin the commands of the modules that come with those servers.
const modulePrefixes = "bf. cf. cms. ft. _ft. json. search. tdigest. timeseries. topk. ts."

// IsForeign reports whether a name, in any case, is that of a foreign command, subcommand or
// category (with its @), or of a foreign command with a first argument.
func IsForeign(name string) bool {
	name = string(resp.Lower(name))
	whole, _, _ := strings.Cut(name, "|")
	begins := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
	is := func(known string) bool { return known == name || known == whole && known[0] != '@' }
	return checkPattern(name) == nil && !strings.HasSuffix(name, ")") &&
		(slices.ContainsFunc(strings.Fields(foreignNames), is) ||
			slices.ContainsFunc(strings.Fields(modulePrefixes), begins))
}

// keepForeign records a rule about something that we lack, if other servers have it.
func (s *selector) keepForeign(rule string) error {
	if !IsForeign(rule[1:]) {
		return errUnknown
	}
	s.noteRule(rule, true)
	return nil
}

// foreignRules returns the rules that keepForeign has recorded.
func (s *selector) foreignRules() []string {
	foreign := words{}
	for _, some := range s.rules {
		for about, w := range some {
			if w.foreign {
				foreign[about] = w
			}
		}
	}
	return inOrder(foreign)
}

// ForLevelSecond returns the user without the foreign rules of its further selectors. A node that
// knows only that level skips such a rule in the root, but would drop a whole selector for it.
func (u *User) ForLevelSecond() *User {
	c := u.clone()
	for _, s := range c.selectors[1:] {
		for _, some := range s.rules {
			maps.DeleteFunc(some, func(_ string, w word) bool { return w.foreign })
		}
	}
	return c
}

// keywords are the rules that are a fixed word.
const keywords = `on off nopass resetpass reset clearselectors sanitize-payload alldbs allkeys
skip-sanitize-payload resetkeys allchannels resetchannels allcommands nocommands`

// Nearest returns the known command that most resembles name, or "".
func (c *Commands) Nearest(name string) string {
	known := slices.AppendSeq(strings.Fields(foreignNames+" @all"), maps.Keys(c.ids))
	for _, category := range Categories() {
		known = append(known, "@"+category)
	}
	return resp.Nearest(name, slices.Values(known))
}

// nearestRule returns the rule that most resembles a wrong one, or "". In a selector that is the
// first wrong rule.
func (c *Commands) nearestRule(rule string) string {
	for _, inner := range strings.FieldsFunc(strings.Trim(rule, "()"), isSpace) {
		switch newSelector(c, false).apply(inner) {
		case errUnknown:
			if name := c.Nearest(inner[1:]); name != "" {
				return inner[:1] + name
			}
			return ""
		case errSyntax:
			return resp.Nearest(inner, strings.FieldsSeq(keywords))
		}
	}
	return ""
}
