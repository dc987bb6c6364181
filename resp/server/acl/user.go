// Package acl says what users may do: it reads the rules of ACL SETUSER and of ACL files, prints
// them, and checks commands against them.
//
// Not its job: where users are kept (in the cluster's map), and who a client is.
//
// A User is immutable once others can see it: Change makes a new one.
package acl

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"maps"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/long"
)

// User is an ACL user: a name, passwords and permissions.
type User struct {
	Name    string
	Since   uint64 // see slotmap.User
	Cluster string // id of the cluster in which this node knows the user
	// Namesake: the user has taken the place of a different one of this node's configuration.
	Namesake bool

	commands    *Commands
	on          bool
	nopass      bool
	sanitize    sanitizing
	passwords   []string        // SHA-256 in hex
	hasPassword map[string]bool // passwords as a set
	selectors   []*selector     // the first is the root; what one of them allows is allowed
}

// sanitizing is the sanitize-payload flag. It is kept only for compatibility with Redis.
type sanitizing uint8

const (
	sanitizeUnset sanitizing = iota
	sanitizeSkip
	sanitizeAlways
)

// NewUser returns a user that may run no command. allChannels is acl-pubsub-default.
func NewUser(c *Commands, name string, allChannels bool) *User {
	return &User{Name: name, commands: c, hasPassword: map[string]bool{},
		selectors: []*selector{newSelector(c, allChannels)}}
}

// NewDefault returns the user that may do everything, with a password or, if that is empty, none.
func NewDefault(c *Commands, password string) *User {
	u := NewUser(c, "default", true)
	u.on, u.nopass = true, true
	root := u.selectors[0]
	root.allKeys = true
	root.applyAll(true)
	if password != "" {
		u.setPassword(password)
	}
	return u
}

func (u *User) clone() *User {
	c := *u
	c.passwords, c.hasPassword = slices.Clone(u.passwords), maps.Clone(u.hasPassword)
	c.selectors = make([]*selector, len(u.selectors))
	for i, s := range u.selectors {
		c.selectors[i] = s.clone()
	}
	return &c
}

// WithPassword returns the user with this password alone; "" means nopass.
func (u *User) WithPassword(password string) *User {
	c := u.clone()
	c.setPasswords(true)
	if password != "" {
		c.setPassword(password)
	}
	return c
}

// WithPasswordsOf returns the user with the passwords of other, and no others.
func (u *User) WithPasswordsOf(other *User) *User {
	c := u.clone()
	c.setPasswords(other.nopass, other.Passwords()...)
	return c
}

// Passwords returns the Hash of each password.
func (u *User) Passwords() []string { return slices.Clone(u.passwords) }

// DiffersFrom reports whether the user has other permissions than other, and also lacks one of the
// passwords of other.
func (u *User) DiffersFrom(other *User) bool {
	unknown := func(hash string) bool { return !u.hasPassword[hash] }
	return !u.SamePermissions(other) &&
		!u.nopass && (other.nopass || slices.ContainsFunc(other.passwords, unknown))
}

// SamePermissions reports whether two users have the same rules for commands, keys and channels.
func (u *User) SamePermissions(other *User) bool {
	return slices.EqualFunc(u.selectors, other.selectors, func(a, b *selector) bool {
		return a.text(a.keysText(), a.rulesText()) == b.text(b.keysText(), b.rulesText())
	})
}

// HasPassword reports whether this is one of the user's passwords; for "", whether it has nopass.
func (u *User) HasPassword(password string) bool {
	if password == "" {
		return u.nopass
	}
	return u.hasPassword[Hash([]byte(password))]
}

func (u *User) setPassword(password string) {
	u.setPasswords(false, Hash([]byte(password)))
}

// setPasswords gives the user these passwords, and no others. nopass: it needs none.
func (u *User) setPasswords(nopass bool, hashes ...string) {
	u.passwords, u.hasPassword, u.nopass = hashes, map[string]bool{}, nopass
	for _, hash := range hashes {
		u.hasPassword[hash] = true
	}
}

// Change returns the user after rules, in which selectors are whole (see Join). allChannels is
// acl-pubsub-default. If a rule is wrong it returns that rule and why.
func (u *User) Change(rules []string, allChannels bool) (changed *User, wrong string, err error) {
	c := u.clone()
	for _, rule := range rules {
		if err := c.apply(rule, allChannels); err != nil {
			return nil, rule, err
		}
	}
	return c, "", nil
}

// Parse builds a user from stored rules. Another build may have written them, so rules that this
// build does not understand are ignored.
func Parse(c *Commands, name, rules string) *User {
	u := NewUser(c, name, false)
	words, _ := Join(strings.Split(rules, " "))
	for _, rule := range words {
		_ = u.apply(rule, false)
	}
	return u
}

// Join puts selectors together that stand in several arguments, "(+get" and "~x)". unmatched is the
// index of a parenthesis that does not end, or -1.
func Join(args []string) (rules []string, unmatched int) {
	unmatched = -1
	for i, arg := range args {
		switch ends := strings.HasSuffix(arg, ")"); {
		case unmatched >= 0 && ends:
			rules = append(rules, strings.Join(args[unmatched:i+1], " "))
			unmatched = -1
		case unmatched >= 0:
		case strings.HasPrefix(arg, "(") && !ends:
			unmatched = i
		default:
			rules = append(rules, arg)
		}
	}
	if unmatched >= 0 {
		rules = append(rules, strings.Join(args[unmatched:], " "))
	}
	return rules, unmatched
}

// apply carries out one rule; an empty one is none.
func (u *User) apply(rule string, allChannels bool) error {
	if rule == "" {
		return nil
	}
	switch strings.ToLower(rule) {
	case "on", "off":
		u.on = strings.EqualFold(rule, "on")
	case "skip-sanitize-payload":
		u.sanitize = sanitizeSkip
	case "sanitize-payload":
		u.sanitize = sanitizeAlways
	case "nopass":
		u.setPasswords(true)
	case "resetpass":
		u.setPasswords(false)
	case "clearselectors":
		u.selectors = u.selectors[:1:1]
	case "reset":
		u.setPasswords(false)
		u.on, u.sanitize = false, sanitizeAlways
		u.selectors = []*selector{newSelector(u.commands, allChannels)}
	default:
		return u.applyOther(rule, allChannels)
	}
	return nil
}

func (u *User) applyOther(rule string, allChannels bool) error {
	switch {
	case strings.ContainsRune("><#!", rune(rule[0])):
		return u.applyPassword(rule)
	case rule[0] == '(' && strings.HasSuffix(rule, ")"):
		s := newSelector(u.commands, allChannels)
		for _, inner := range strings.FieldsFunc(rule[1:len(rule)-1], isSpace) {
			if strings.HasSuffix(inner, ")") { // in the stored line it would end the selector
				return errSyntax
			}
			if err := s.apply(inner); err != nil {
				return err
			}
		}
		u.selectors = append(u.selectors, s)
		return nil
	}
	return u.selectors[0].apply(rule)
}

// isSpace reports whether r separates rules. Unicode's other spaces may stand in a pattern.
func isSpace(r rune) bool { return strings.ContainsRune(" \t\n\v\f\r", r) }

// applyPassword reads ">password", "<password", "#hash" and "!hash".
func (u *User) applyPassword(rule string) error {
	hash := rule[1:]
	if rule[0] == '>' || rule[0] == '<' {
		hash = Hash([]byte(hash))
	} else if len(hash) != 2*sha256.Size || strings.Trim(hash, "0123456789abcdef") != "" {
		return errHash
	}
	has := u.hasPassword[hash]
	switch adds := rule[0] == '>' || rule[0] == '#'; {
	case adds && !has:
		u.passwords, u.hasPassword[hash], u.nopass = append(u.passwords, hash), true, false
	case adds:
		u.nopass = false
	case !has:
		return errNoPassword
	default:
		i := slices.Index(u.passwords, hash)
		u.passwords = slices.Delete(u.passwords, i, i+1)
		delete(u.hasPassword, hash)
	}
	return nil
}

// Hash returns a password in the form in which it is kept.
func Hash(password []byte) string {
	h := sha256.New()
	long.Write(h, password)
	return hex.EncodeToString(h.Sum(nil))
}

// Authenticates reports whether a client with this password may log in as the user.
func (u *User) Authenticates(password []byte) bool { return u.Accepts(Hash(password)) }

// Accepts is Authenticates for the Hash of a password.
func (u *User) Accepts(hashed string) bool {
	if !u.on || u.nopass {
		return u.on
	}
	given, fits := []byte(hashed), 0
	for _, hash := range u.passwords {
		fits |= subtle.ConstantTimeCompare(given, []byte(hash))
	}
	return fits == 1
}

// On reports whether the user is enabled.
func (u *User) On() bool { return u.on }

// Open reports whether the user is enabled and needs no password.
func (u *User) Open() bool { return u.on && u.nopass }

// NeedsNoPassword reports whether any password is right.
func (u *User) NeedsNoPassword() bool { return u.nopass }

// Unrestricted reports whether the user may do everything.
func (u *User) Unrestricted() bool {
	root := u.selectors[0]
	return root.all && root.allKeys && root.allChannels
}

// flags are those of ACL GETUSER.
func (u *User) flags() []string {
	flags := []string{"off"}
	if u.on {
		flags[0] = "on"
	}
	if u.nopass {
		flags = append(flags, "nopass")
	}
	switch u.sanitize {
	case sanitizeSkip:
		flags = append(flags, "skip-sanitize-payload")
	case sanitizeAlways:
		flags = append(flags, "sanitize-payload")
	}
	return flags
}

// Rules returns rules that recreate the user. Command rules are kept as they were given, so the
// result does not depend on which commands this build has.
func (u *User) Rules() string { return u.text((*selector).keysText, (*selector).rulesText) }

// String describes the user as ACL LIST does.
func (u *User) String() string {
	return "user " + u.Name + " " + u.text((*selector).describeKeys, (*selector).describeCommands)
}

func (u *User) text(keys, commands func(*selector) string) string {
	words := u.flags()
	for _, hash := range u.passwords {
		words = append(words, "#"+hash)
	}
	for i, s := range u.selectors {
		text := s.text(keys(s), commands(s))
		if i > 0 {
			text = "(" + text + ")"
		}
		words = append(words, text)
	}
	return strings.Join(words, " ")
}

// Write writes the reply of ACL GETUSER.
func (u *User) Write(w *resp.Writer) {
	w.Map(6)
	w.BulkString("flags")
	flags := u.flags()
	w.Set(len(flags))
	for _, f := range flags {
		w.BulkString(f)
	}
	w.BulkString("passwords")
	w.Array(len(u.passwords))
	for _, hash := range u.passwords {
		w.BulkString(hash)
	}
	u.selectors[0].write(w)
	w.BulkString("selectors")
	w.Array(len(u.selectors) - 1)
	for _, s := range u.selectors[1:] {
		w.Map(3)
		s.write(w)
	}
}

func (s *selector) write(w *resp.Writer) {
	for _, pair := range [][2]string{
		{"commands", s.describeCommands()}, {"keys", s.describeKeys()},
		{"channels", s.describeChannels()},
	} {
		w.BulkString(pair[0])
		w.BulkString(pair[1])
	}
}

// CheckName returns what is wrong with a user's name, or "".
func CheckName(name string) (problem string) {
	switch {
	case HasSpaces(name):
		return "Usernames can't contain spaces or null characters"
	case name == "" || checkPattern(name) != nil:
		return "Usernames must be UTF-8, and not empty"
	}
	return ""
}

// Denial is why a command is refused. Where several selectors refuse it for different reasons the
// greatest one counts.
type Denial uint8

// The reasons.
const (
	Allowed Denial = iota
	DeniedCommand
	DeniedKey
	DeniedChannel
	DeniedLogin // a wrong name or password
)

// query is a command that is being checked.
type query struct {
	spec *command.Spec
	args [][]byte
	keys []command.KeyUse // cached by keyUses
	read bool             // keys is valid
}

func (q *query) keyUses() []command.KeyUse {
	if !q.read {
		q.keys, q.read = q.spec.KeyUses(q.args), true
	}
	return q.keys
}

// Check decides whether the user may run a command. at is the argument with the key or channel that
// is refused.
func (u *User) Check(spec *command.Spec, args [][]byte) (why Denial, at int) {
	if u.Unrestricted() {
		return Allowed, 0
	}
	q := &query{spec: spec, args: args}
	why = DeniedCommand
	for _, s := range u.selectors {
		denial, where := s.check(q)
		if denial == Allowed {
			return Allowed, 0
		}
		if denial > why || denial == why && where > at {
			why, at = denial, where
		}
	}
	return why, at
}

// AllowsChannel reports whether the user may use a channel, or, in PSUBSCRIBE, a pattern.
func (u *User) AllowsChannel(name []byte, pattern bool) bool {
	return slices.ContainsFunc(u.selectors, func(s *selector) bool {
		return s.allowsChannel(name, pattern)
	})
}

// channelUse is an argument that names a channel, or a pattern of them.
type channelUse struct {
	at      int
	pattern bool
}

// channelUses returns the channels that a command publishes to or listens to.
func channelUses(which command.ChannelArgs, args [][]byte) (uses []channelUse) {
	last := len(args) - 1
	switch which {
	case command.NoChannel:
		return nil
	case command.OneChannel:
		last = min(last, 1)
	}
	for at := 1; at <= last; at++ {
		uses = append(uses, channelUse{at, which == command.AllPatterns})
	}
	return uses
}
