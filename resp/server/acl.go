package server

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/acl"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	maxPasswordBits     = 4096
	defaultPasswordBits = 256
	defaultACLEntries   = 10 // how many entries ACL LOG shows by default

	errPasswordBits = "ERR ACL GENPASS argument must be the number of bits for the output " +
		"password, a positive number up to 4096"
	errDefaultStays = "ERR The 'default' user cannot be removed"
	errSavingUsers  = "ERR There was an error trying to save the ACLs. Please check the server " +
		"logs for more information"
)

// aclCommands is ACL.
func aclCommands() []front {
	const all = "O(N) for N users"
	sub := func(name string, arity int, flags command.Flag, since, summary, complexity string,
		run runner) front {
		return front{run: run, spec: &command.Spec{
			Name: name, Arity: arity,
			Flags: flags | command.NoScript | command.Loading | command.Stale,
			Since: since, Summary: summary, Complexity: complexity,
		}}
	}
	container := &command.Spec{
		Name: "acl", Arity: -2, Since: "6.0.0", Group: "server",
		Summary: "Commands about users", Complexity: "That of the subcommand",
	}
	setUser := sub("setuser", -3, command.Admin, "6.0.0", "Makes or changes a user",
		"O(N) for N rules", aclSetUser)
	setUser.secret = func(_ [][]byte, i int) bool { return i >= 2 }
	dryRun := sub("dryrun", -4, command.Admin, "7.0.0", "Tells whether a user may run a command",
		"O(1).", aclDryRun)
	dryRun.secret = func(_ [][]byte, i int) bool { return i >= 4 } // the command may be AUTH
	cat := sub("cat", -2, 0, "6.0.0", "Lists the categories of commands, or the commands of one",
		"O(1)", aclCat)
	cat.computes = true
	return family(container,
		cat,
		onAllNodes(sub("deluser", -3, command.Admin, "6.0.0",
			"Deletes users and closes their connections", all, aclDelUser)),
		dryRun,
		sub("genpass", -2, 0, "6.0.0", "Makes a random password", "O(1)", aclGenPass),
		sub("getuser", 3, command.Admin, "6.0.0", "Describes a user",
			"O(N) for N rules",
			aclGetUser),
		sub("list", 2, command.Admin, "6.0.0", "Describes all users, each in a line", all, aclList),
		sub("load", 2, command.Admin, "6.0.0",
			"Makes the users of the ACL file those of the cluster",
			all, aclLoad),
		sub("log", -2, command.Admin, "6.0.0", "Shows what was refused",
			"O(N) for N entries", aclLogCommand),
		onAllNodes(sub("save", 2, command.Admin, "6.0.0", "Writes the users into the ACL file",
			all, keepingMasterAuth(writingUsers(aclSave)))),
		onAllNodes(setUser),
		sub("users", 2, command.Admin, "6.0.0", "Lists the names of all users", all, aclUsers),
		sub("whoami", 2, 0, "6.0.0", "Tells which user this connection is", "O(1)", aclWhoAmI),
		helpFront("acl", "6.0.0",
			"CAT [<category>]", " The categories of commands, or the commands of one.",
			"DELUSER <username> [<username> ...]", " Delete users.",
			"DRYRUN <username> <command> [<arg> ...]", " Whether a user may run a command.",
			"GENPASS [<bits>]", " A random password, of 256 bits if no number is given.",
			"GETUSER <username>", " What is known of a user.",
			"LIST", " All users as lines of an ACL file.",
			"LOAD", " Make the users of the ACL file those of the cluster.",
			"LOG [<count> | RESET]", " What this node has refused, or forget it.",
			"SAVE", " Write the users into the ACL file.",
			"SETUSER <username> <rule> [<rule> ...]", " Make a user of the cluster, or change one.",
			"USERS", " The names of all users.",
			"WHOAMI", " The name of this connection's user.",
		),
	)
}

func aclWhoAmI(_ *Server, c *Conn, _ [][]byte, w *resp.Writer) {
	if c.session.user == nil { // an earlier command of this transaction deleted the user
		w.Null()
		return
	}
	w.BulkString(c.session.user.Name)
}

func aclUsers(s *Server, _ *Conn, _ [][]byte, w *resp.Writer) {
	all := s.users().all
	w.Array(len(all))
	for _, u := range all {
		w.BulkString(u.Name)
	}
}

func aclList(s *Server, _ *Conn, _ [][]byte, w *resp.Writer) {
	all := s.users().all
	w.Array(len(all))
	for _, u := range all {
		w.BulkString(u.String())
	}
}

func aclGetUser(s *Server, _ *Conn, args [][]byte, w *resp.Writer) {
	if u := s.users().named[string(args[2])]; u != nil {
		u.Write(w)
	} else {
		w.Null()
	}
}

func aclSetUser(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	name := string(args[2])
	if problem := acl.CheckName(name); problem != "" {
		w.Error("ERR " + problem)
		return
	}
	given := make([]string, len(args)-3)
	for i, arg := range args[3:] {
		given[i] = string(arg)
	}
	rules, unmatched := acl.Join(given)
	if unmatched >= 0 {
		w.Errorf("ERR Unmatched parenthesis in acl selector starting at '%s'.", given[unmatched])
		return
	}
	answerText(w, s.changeUsers(c, func(now *knownUsers) userChange {
		before := now.named[name]
		u := before
		if u == nil {
			u = acl.NewUser(s.accounts.commands, name, s.allChannels())
		}
		u, wrong, err := u.Change(rules, s.allChannels())
		switch {
		case err != nil:
			return userChange{text: fmt.Sprintf("ERR Error in ACL SETUSER modifier '%s': %s", wrong,
				err)}
		case before != nil && before.Rules() == u.Rules():
			return userChange{}
		case isDefaultUser(u) && s.opensPlainPort(now.config, u):
			return userChange{text: "ERR " + errPlainPort.Error()}
		}
		return userChange{set: []*acl.User{u}}
	}))
}

// answerText answers an error, or OK if there is none.
func answerText(w *resp.Writer, text string) {
	if text != "" {
		w.Error(text)
		return
	}
	w.OK()
}

func aclDelUser(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	names := make([]string, 0, len(args)-2)
	for _, arg := range args[2:] {
		names = append(names, string(arg))
	}
	slices.Sort(names)
	names = slices.Compact(names)
	if slices.Contains(names, slotmap.DefaultUser) {
		w.Error(errDefaultStays)
		return
	}
	deleted := 0
	text := s.changeUsers(c, func(now *knownUsers) (change userChange) {
		for _, name := range names {
			if now.named[name] != nil {
				change.gone = append(change.gone, name)
			}
		}
		deleted = len(change.gone)
		change.partial = deleted < len(names)
		return change
	})
	if text != "" {
		w.Error(text)
		return
	}
	w.Int(int64(deleted))
}

const errLoadOpens = "ERR the ACL file would let clients do more without a password than they " +
	"may now, so it was not loaded. If that is meant, first send ACL SETUSER default on nopass +@all"

// aclLoad replaces the cluster's users with those in the ACL file. A file may be stale, or another
// node's, so it cannot open the cluster; if it lacks the default user, that stays as it is.
func aclLoad(s *Server, c *Conn, _ [][]byte, w *resp.Writer) {
	file := s.cfg.Load().Security.ACLFile
	if file == "" {
		w.Error(errNoUserFile)
		return
	}
	content, problem := s.readUserFile()
	if problem != "" {
		w.Error("ERR " + strings.TrimPrefix(problem, "ERR "))
		return
	}
	users, problems := acl.ParseFile(s.accounts.commands, file, content, s.allChannels())
	if problems != "" {
		w.Error("ERR " + problems)
		return
	}
	text := s.changeUsers(c, func(now *knownUsers) userChange {
		present := now.named[slotmap.DefaultUser]
		switch i := slices.IndexFunc(users, isDefaultUser); {
		case i < 0:
			return now.replacedBy(append(slices.Clip(users), present))
		case s.opennessOf(users[i]) > s.opennessOf(present):
			return userChange{text: errLoadOpens}
		}
		return now.replacedBy(users)
	})
	if text == "" {
		s.noteFiles()
	}
	answerText(w, text)
}

// replacedBy returns the change after which there are these users and no others.
func (k *knownUsers) replacedBy(users []*acl.User) (change userChange) {
	change.partial = true
	wanted := map[string]bool{}
	for _, u := range users {
		wanted[u.Name] = true
		if before := k.named[u.Name]; before == nil || before.Rules() != u.Rules() {
			change.set = append(change.set, u)
		}
	}
	for _, u := range k.all {
		if !wanted[u.Name] {
			change.gone = append(change.gone, u.Name)
		}
	}
	return change
}

func aclSave(s *Server, c *Conn, _ [][]byte, w *resp.Writer) {
	if s.cfg.Load().Security.ACLFile == "" {
		w.Error(errNoUserFile)
		return
	}
	if !s.rewriting.take(c.ctx) { // as in configRewrite
		w.Error(errKilled)
		return
	}
	defer s.rewriting.free()
	var content strings.Builder
	for _, u := range s.users().all {
		content.WriteString("user " + u.Name + " " + u.Rules() + "\n")
	}
	if err := s.admin.WriteUserFile([]byte(content.String())); err != nil {
		s.log.Error("ACL SAVE failed", "error", err)
		w.Error(errSavingUsers)
		return
	}
	s.noteFiles()
	w.OK()
}

func aclCat(s *Server, _ *Conn, args [][]byte, w *resp.Writer) {
	var names []string
	switch len(args) {
	case 2:
		names = acl.Categories()
	case 3:
		category := string(args[2])
		if !slices.Contains(acl.Categories(), strings.ToLower(category)) {
			w.Errorf("ERR Unknown category '%.128s'", category)
			return
		}
		names = s.commandsOf(category)
	default:
		subSyntax(w, "ACL", args)
		return
	}
	w.Array(len(names))
	for _, name := range names {
		w.BulkString(name)
	}
}

// commandsOf returns the commands of a category, subcommands after their container.
func (s *Server) commandsOf(category string) (names []string) {
	for _, spec := range s.table.All() {
		for _, spec := range append([]*command.Spec{spec}, spec.Subs...) {
			if spec.InCategory(category) {
				names = append(names, spec.Name)
			}
		}
	}
	return names
}

func aclGenPass(_ *Server, _ *Conn, args [][]byte, w *resp.Writer) {
	bits := int64(defaultPasswordBits)
	if len(args) > 3 {
		subSyntax(w, "ACL", args)
		return
	}
	if len(args) == 3 {
		n, ok := command.ParseInt(args[2])
		switch {
		case !ok:
			w.Error(resp.ErrNotInteger)
			return
		case n <= 0 || n > maxPasswordBits:
			w.Error(errPasswordBits)
			return
		}
		bits = n
	}
	digits := (bits + 3) / 4
	b := make([]byte, (digits+1)/2)
	_, _ = rand.Read(b) // it does not fail
	w.BulkString(hex.EncodeToString(b)[:digits])
}

func aclLogCommand(s *Server, _ *Conn, args [][]byte, w *resp.Writer) {
	count := int64(defaultACLEntries)
	switch {
	case len(args) > 3:
		subSyntax(w, "ACL", args)
		return
	case len(args) == 3 && command.EqualFold(args[2], "RESET"):
		s.accounts.log.Reset()
		w.OK()
		return
	case len(args) == 3:
		n, ok := command.ParseInt(args[2])
		if !ok {
			w.Error(resp.ErrNotInteger)
			return
		}
		count = n
	}
	s.accounts.log.Write(w, count)
}

const deniedObjectF = "User %s has no permissions to access the '%s' %s"

func aclDryRun(s *Server, _ *Conn, args [][]byte, w *resp.Writer) {
	u, request := s.users().named[string(args[2])], args[3:]
	if u == nil {
		w.Errorf("ERR User '%s' not found", args[2])
		return
	}
	spec, text := s.table.Offered().Resolve(request)
	switch {
	case spec == nil && s.table.Offered().Named(request) != nil: // the number of arguments is wrong
		w.Error(text)
		return
	case spec == nil:
		w.Errorf("ERR Command '%s' not found", request[0])
		return
	}
	switch why, at := u.Check(spec, request); why {
	case acl.Allowed:
		w.OK()
	case acl.DeniedCommand:
		w.BulkString(denialText(why, u, spec))
	case acl.DeniedKey:
		w.BulkString(fmt.Sprintf(deniedObjectF, u.Name, request[at], "key"))
	default:
		w.BulkString(fmt.Sprintf(deniedObjectF, u.Name, request[at], "channel"))
	}
}
