package server

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/acl"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/resp/server/pubsub"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Users.
//
// ACL users are cluster-wide: they are stored in the map, with passwords only as SHA-256. Each node
// derives their permissions from the stored rules (package acl).
//
//   - Until a client changes users with ACL SETUSER, ACL DELUSER or ACL LOAD the map has none, and
//     each node has those of its own configuration, as in Redis: the lines "user ..." or the
//     aclfile, and the default user with requirepass as its password.
//   - The first such change puts the users of the node where it is made into the map. From then on
//     these count on all nodes, on those that join later too, whatever stands in configurations. A
//     node that joins brings its users along only if the cluster has none; ACL LOAD brings in what
//     was changed in a file, and CONFIG SET requirepass the password of the default user. So
//     does a start with a changed password (password.go).
//   - A node that leaves the cluster keeps its users, in place of those of the configuration and
//     across restarts, until its map has users again (Deps.KeptUsers).
//   - After a join, or another node's first change, a name may stand for somebody else. A client
//     then stays logged in only if the password that it gave is right for that user too (find).
//   - No lock-out is permanent: on a node that is started with "acl-rescue yes" the
//     default user may do everything, with requirepass as its password.
//
// A connection knows its user (session.user). Each command looks whether there is a newer map or
// configuration, and if so asks what has become of the user (Conn.user). A connection whose user is
// gone, or who may no longer use a channel that it has subscribed to, is closed: by the next
// command, or by watchUsers. revoked.go tells what becomes of commands that wait meanwhile.

// accounts is a node's ACL state.
type accounts struct {
	commands        *acl.Commands // the commands that rules may name
	known           atomic.Pointer[knownUsers]
	renewing        sync.Mutex  // serializes renewUsers
	changing        permits     // serializes commitUsers
	configured      []*acl.User // of the configuration's lines, or the aclfile
	firstPassword   string      // requirepass when configured was last set
	samePassword    bool        // CONFIG SET has repeated requirepass; guarded by renewing
	hidesMasterAuth bool        // see checkMasterAuth
	beganSingle     bool        // with no other node, and no users of a former cluster
	log             acl.Log
	kept            func() []*slotmap.User // Deps.KeptUsers
	password        filePassword

	proposed atomic.Pointer[[]*slotmap.User] // by this node, as the cluster's first users
}

// knownUsers are the users as one node sees them with one map and one configuration.
type knownUsers struct {
	m      *slotmap.Map
	config *config.Config
	*userList
}

// userList is immutable.
type userList struct {
	stored      []*slotmap.User // what it was made from, if the map has users
	all         []*acl.User     // sorted by name
	named       map[string]*acl.User
	defaultUser *acl.User // the user of new connections, and of AUTH default
	ownDefault  *acl.User // the default user of this node's configuration, whether or not it counts
	kept        bool      // they are those of the node's former cluster
}

const (
	errNoUserFile = "ERR This Redis instance is not configured to use an ACL file. You may want " +
		"to specify users via the ACL SETUSER command and then issue a CONFIG REWRITE (assuming you " +
		"have a Redis configuration file set) in order to store users in the Redis configuration."
	errUserDeleted = "NOPERM the user of this connection has been deleted"
	errKilled      = resp.ErrDismissed
	errUsersBusy   = "ERR users were not changed: earlier changes still wait for the metadata group"
)

// earlierChangesWait is how long a change of users waits for those before it on this node.
const earlierChangesWait = 10 * time.Second

// users returns the present users.
func (s *Server) users() *knownUsers {
	m, cfg := s.topology.Map(), s.cfg.Load()
	if k := s.accounts.known.Load(); k != nil && k.m == m && k.config == cfg {
		return k
	}
	return s.renewUsers()
}

// Openness is what a client can do without a password.
type Openness int

// The degrees of openness, from low to high.
const (
	Closed     Openness = iota // nothing
	Restricted                 // what the rules of the default user allow
	Open                       // everything: it may at least give itself the rights that it lacks
)

// Openness tells how open this node is now.
func (s *Server) Openness() Openness { return s.opennessOf(s.users().defaultUser) }

// OpennessWith tells how open this node would be with these users of a map.
func (s *Server) OpennessWith(users []*slotmap.User) Openness {
	for _, u := range users {
		if u != nil && u.Name == slotmap.DefaultUser {
			return s.opennessOf(acl.Parse(s.accounts.commands, u.Name, u.Rules))
		}
	}
	return Closed
}

func (s *Server) opennessOf(defaultUser *acl.User) Openness {
	setUser := [][]byte{[]byte("acl"), []byte("setuser")}
	switch why, _ := defaultUser.Check(s.table.Named(setUser), setUser); {
	case !defaultUser.Open():
		return Closed
	case why != acl.Allowed:
		return Restricted
	}
	return Open
}

// renewUsers rebuilds the users for the current map and configuration, reusing unchanged ones.
// After a change all connections call it at once; the lock lets only one of them parse the rules.
func (s *Server) renewUsers() *knownUsers {
	s.accounts.renewing.Lock()
	defer s.accounts.renewing.Unlock()
	m, cfg, before := s.topology.Map(), s.cfg.Load(), s.accounts.known.Load()
	k := &knownUsers{m: m, config: cfg}
	switch {
	case before != nil && before.m == m && before.config == cfg:
		return before
	case before != nil && before.config.Security == cfg.Security && !s.accounts.samePassword &&
		before.m.ClusterID == m.ClusterID && slices.Equal(before.stored, m.Users()):
		k.userList = before.userList
	default:
		k.userList = s.listUsers(before, m, cfg)
	}
	s.accounts.samePassword = false
	s.accounts.known.Store(k)
	return k
}

// rebuildUsers calls change, which alters what else the users are made from, and makes them anew.
func (s *Server) rebuildUsers(change func()) {
	s.accounts.renewing.Lock()
	defer s.accounts.renewing.Unlock()
	change()
	m, cfg := s.topology.Map(), s.cfg.Load()
	s.accounts.known.Store(&knownUsers{m, cfg, s.listUsers(s.accounts.known.Load(), m, cfg)})
}

// listUsers makes the users for a map and a configuration. The caller holds renewing.
func (s *Server) listUsers(before *knownUsers, m *slotmap.Map, cfg *config.Config) *userList {
	l := newUserList(s.ownUsers(cfg), m.ClusterID)
	own := l.defaultUser
	switch {
	case len(m.Users()) > 0:
		l = s.storedUsers(before, m)
	case len(s.accounts.kept()) > 0:
		l = newUserList(s.keptUsers(cfg), m.ClusterID)
		l.kept = true
	}
	l.ownDefault, l.defaultUser = own, s.accounts.password.afterPending(l.defaultUser, own)
	if cfg.Security.Rescue {
		l.defaultUser = acl.NewDefault(s.accounts.commands, cfg.Security.RequirePass)
	}
	return l
}

func isDefaultUser(u *acl.User) bool { return u.Name == slotmap.DefaultUser }

func newUserList(all []*acl.User, cluster string) *userList {
	l := &userList{all: all, named: make(map[string]*acl.User, len(all))}
	slices.SortFunc(l.all, func(a, b *acl.User) int { return strings.Compare(a.Name, b.Name) })
	for i, u := range all {
		if u.Cluster != cluster {
			here := *u
			here.Cluster, all[i] = cluster, &here
		}
		l.named[u.Name] = all[i]
	}
	l.defaultUser = l.named[slotmap.DefaultUser]
	return l
}

// storedUsers parses the users of the map. Unchanged users are reused from before.
func (s *Server) storedUsers(before *knownUsers, m *slotmap.Map) *userList {
	stored, made := m.Users(), map[*slotmap.User]*acl.User{}
	if before != nil {
		for i, u := range before.stored {
			made[u] = before.all[i]
		}
	}
	all := make([]*acl.User, len(stored))
	for i, u := range stored {
		if all[i] = made[u]; all[i] == nil {
			all[i] = acl.Parse(s.accounts.commands, u.Name, u.Rules)
			all[i].Since, all[i].Namesake = u.Since, s.isNamesake(before, all[i], u)
		}
	}
	l := newUserList(all, m.ClusterID)
	l.stored = stored
	return l
}

// isNamesake decides User.Namesake for u, which was parsed from stored. The cluster's first users
// may come from another node's configuration, where the same name may stand for somebody else.
// Other passwords alone, or other permissions alone, count as an ordinary change of the user.
func (s *Server) isNamesake(before *knownUsers, u *acl.User, stored *slotmap.User) bool {
	if before == nil || before.named[u.Name] == nil {
		return false
	}
	old, proposed := before.named[u.Name], s.accounts.proposed.Load()
	same := func(p *slotmap.User) bool { return *p == *stored }
	if len(before.stored) > 0 || proposed != nil && slices.ContainsFunc(*proposed, same) {
		return old.Namesake
	}
	return u.DiffersFrom(old)
}

// keptUsers are those of the cluster that this node has left. Its configuration may have no
// password, or a revoked one. If it has one, an open default user gets it: with that password the
// node can join a cluster that asks for it.
func (s *Server) keptUsers(cfg *config.Config) (all []*acl.User) {
	for _, stored := range s.accounts.kept() {
		u := acl.Parse(s.accounts.commands, stored.Name, stored.Rules)
		if u.Name == slotmap.DefaultUser && u.Open() {
			u = u.WithPassword(cfg.Security.RequirePass)
		}
		all = append(all, u)
	}
	return all
}

// ownUsers are those of this node's configuration. Where that does not describe the default user,
// and after CONFIG SET requirepass, requirepass is its password.
func (s *Server) ownUsers(cfg *config.Config) []*acl.User {
	all := slices.Clone(s.accounts.configured)
	i := slices.IndexFunc(all, isDefaultUser)
	switch password := cfg.Security.RequirePass; {
	case i < 0:
		all = append(all, acl.NewDefault(s.accounts.commands, password))
	case password != s.accounts.firstPassword,
		s.accounts.samePassword && !all[i].HasPassword(password):
		all[i] = all[i].WithPassword(password)
		// Store the change: going back to the first requirepass must not restore, say, nopass.
		s.accounts.configured, s.accounts.firstPassword = slices.Clone(all), password
	}
	return all
}

// loadUsers reads the users of the configuration when the server is made.
func (s *Server) loadUsers() (err error) {
	cfg := s.cfg.Load()
	s.accounts.firstPassword = cfg.Security.RequirePass
	if err := checkRescue(cfg); err != nil {
		return err
	}
	users, problems := s.parseUsers(cfg)
	if problems != "" {
		return errors.New(problems)
	}
	s.accounts.configured = users
	if err := s.comparePassword(); err != nil {
		return err
	}
	if s.plainPortIsShut() {
		return errPlainPort
	}
	s.warnOfUsers()
	return s.checkMasterAuth(cfg)
}

// parseUsers returns the users of the lines "user ..." or of the aclfile.
func (s *Server) parseUsers(cfg *config.Config) (users []*acl.User, problems string) {
	switch lines := cfg.Lines("user", "role"); {
	case cfg.Security.ACLFile == "":
		users, wrong := acl.ParseLines(s.accounts.commands, wordsOf(lines), s.allChannels())
		return users, acl.Describe("configuration", wrong)
	case len(lines) > 0:
		return nil, errUsersTwice
	}
	content, problem := s.readUserFile()
	if problem != "" {
		return nil, problem
	}
	return acl.ParseFile(s.accounts.commands, cfg.Security.ACLFile, content, s.allChannels())
}

// checkRescue refuses a configuration in which acl-rescue would let anybody do everything.
func checkRescue(cfg *config.Config) error {
	if cfg.Security.Rescue && cfg.Security.RequirePass == "" {
		return errors.New("acl-rescue needs requirepass: " +
			"it becomes the password of the default user")
	}
	return nil
}

// warnOfUsers logs a warning if acl-rescue or the cluster's users override the configured users.
func (s *Server) warnOfUsers() {
	known, password := s.users(), []byte(s.accounts.firstPassword)
	if known.config.Security.Rescue {
		s.log.Warn("acl-rescue is on: the default user may do everything on this node; " +
			"restart without it when the users are mended")
		return
	}
	if known.kept {
		s.log.Warn("this node keeps the users of its former cluster, in place of those of its " +
			"configuration. ACL SETUSER changes them, and acl-rescue lets you in")
	}
	if len(known.stored) == 0 {
		return
	}
	if len(password) > 0 && known.defaultUser.Open() {
		s.log.Warn("clients get in WITHOUT A PASSWORD despite requirepass: the cluster has users of " +
			"its own, and its default user needs none. CONFIG SET requirepass changes that")
	} else if len(s.accounts.configured) > 0 ||
		len(password) > 0 && !known.defaultUser.Authenticates(password) {
		s.log.Warn("the cluster has users of its own: those of this node's configuration, " +
			"and its requirepass, do not count for clients")
	}
}

// checkMasterAuth objects to a configuration that has a password for nodes, and none for clients:
// while the node lacks the cluster's users, any client can read masterauth, or send MEET. A new
// node does not start so, unless the configuration describes the default user; or in protected
// mode, which admits only clients of this machine, and then they can neither see masterauth nor
// join by it. Others warn.
func (s *Server) checkMasterAuth(cfg *config.Config) error {
	known := s.users()
	if !known.ownDefault.Open() || cfg.Security.MasterAuth == "" || cfg.NeedsCertificates() {
		return nil
	}
	isNew := len(known.m.Nodes()) < 2 && known.m.Assigned() == 0 && len(known.stored) == 0 &&
		!known.kept
	switch unmeant := !slices.ContainsFunc(s.accounts.configured, isDefaultUser); {
	case unmeant && cfg.Network.ProtectedMode:
		s.accounts.hidesMasterAuth = true
		s.accounts.beganSingle = len(known.m.Nodes()) < 2 && !known.kept
		s.log.Warn("masterauth is set and requirepass is not: it is hidden, and a single node " +
			"refuses CLUSTER MEET, CONFIG REWRITE and ACL SAVE. Give the default user a password")
		return nil
	case unmeant && isNew:
		return errors.New("masterauth is set and requirepass is not, so any client could read " +
			"masterauth and join the cluster: set requirepass too. If clients are to need no " +
			"password, say so with: user default on nopass ~* &* +@all")
	}
	s.log.Warn("any client may read masterauth and join the cluster whenever this node lacks " +
		"the cluster's users: give the default user a password in the configuration")
	return nil
}

const errMasterAuthOpen = "ERR this node has masterauth and no password for clients, so anybody " +
	"could use it to join a cluster. Put requirepass into its configuration and restart it. If " +
	"clients are to need no password, say so with: user default on nopass ~* &* +@all"

// keepingMasterAuth makes a single node that hides masterauth refuse a command: one that joins by
// it, or writes the files by which the next start would show it.
func keepingMasterAuth(run runner) runner {
	return func(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
		if s.accounts.hidesMasterAuth && s.accounts.beganSingle && len(s.topology.Map().Nodes()) < 2 {
			w.Error(errMasterAuthOpen)
			return
		}
		run(s, c, args, w)
	}
}

// readUserFile reads the aclfile; problem is why it cannot.
func (s *Server) readUserFile() (content []byte, problem string) {
	content, err := s.admin.ReadUserFile()
	if err != nil {
		return nil, cannotOpenUsers(s.cfg.Load().Security.ACLFile, err)
	}
	return content, ""
}

// allChannels reports whether new users may use all channels (acl-pubsub-default).
func (s *Server) allChannels() bool { return s.cfg.Load().Security.PubSubDefault == "allchannels" }

// userChange lists users to set and to delete, or holds an error reply in text.
type userChange struct {
	set  []*acl.User
	gone []string
	text string

	// partial: users are left out that seem to need no change. On a stale map that may be wrong, and
	// the log does not notice it if the rest has no effect.
	partial bool
}

// changeUsers changes the users of the cluster. decide may be called again, if another client has
// changed them meanwhile. A client that deletes itself gets its reply before the connection closes.
func (s *Server) changeUsers(
	c *Conn, decide func(now *knownUsers) userChange,
) (text string) {
	// One at a time: of all changes made from the same map, the log takes all and applies only one.
	waiting, cancel := context.WithTimeout(c.ctx, earlierChangesWait)
	defer cancel()
	if !s.accounts.changing.take(waiting) {
		return errUsersBusy
	}
	defer func() {
		s.accounts.changing.free()
		if u := c.user(); u == nil || !s.mayListen(c, u) {
			c.closing = true
		}
		c.shared.spared.Store(c.closing)
		stays := func(c *Conn, u *acl.User) bool { return s.mayWait(c, u) && s.mayListen(c, u) }
		s.withdrawAll(s.ctx, s.closeGone(stays))
	}()
	if s.finishPendingLocked(c.ctx) != nil {
		return errPasswordPending
	}
	return s.commitUsers(c, decide)
}

// commitUsers proposes what decide returns, until it has decided on the newest users.
func (s *Server) commitUsers(c *Conn, decide func(now *knownUsers) userChange) (text string) {
	for caughtUp := false; ; {
		newer := s.topology.Changed()
		now := s.users()
		if text := c.lostPermission(); text != "" {
			return text
		}
		c.shared.spared.Store(true)
		change := decide(now)
		none := len(change.set)+len(change.gone) == 0
		switch {
		case (none || change.partial) && !caughtUp: // the local map may be stale
			if err := s.catchUp(c.ctx); err != nil {
				return resp.ErrorText(err)
			}
			caughtUp = true
			continue
		case change.text != "":
			return change.text
		case none && !now.mustBeStored():
			return ""
		}
		stored := now.toStored(change)
		if len(now.stored) == 0 {
			s.accounts.proposed.Store(&stored.Users)
		}
		err := s.admin.ChangeUsers(c.ctx, stored)
		switch {
		case err == nil:
			c.noteOwnChange(change)
			return ""
		case !errors.Is(err, slotmap.ErrVersion):
			return resp.ErrorText(err)
		}
		waiting, cancel := context.WithTimeout(c.ctx, newMapWait)
		closesWithin(waiting, newer) // a change from the same map would be refused again
		cancel()
	}
}

// noteOwnChange notes that the client has deleted its own user, or has made it anew. It then is the
// new user, so that others can take its rights away again.
func (c *Conn) noteOwnChange(change userChange) {
	name := c.session.deletedSelf
	if u := c.session.user; u != nil && slices.Contains(change.gone, u.Name) {
		c.session.deletedSelf = u.Name
	} else if slices.ContainsFunc(change.set, func(u *acl.User) bool { return u.Name == name }) {
		known := c.srv.users()
		c.session.deletedSelf = ""
		c.become(known, known.named[name])
	}
}

// mustBeStored reports whether a command that changes nothing here must still write the users to
// the map: they are to be the next cluster's, or other nodes may be configured with different ones.
func (k *knownUsers) mustBeStored() bool {
	if k.kept {
		return true
	}
	return len(k.stored) == 0 && len(k.m.Nodes()) > 1
}

// catchUp returns when this node knows all changes of users that were answered before, on whichever
// node: an empty change brings the newest map. Unlike AwaitLatestMap it also waits for the other
// nodes, since the client may be repeating a change whose answer was lost.
func (s *Server) catchUp(ctx context.Context) error {
	if len(s.topology.Map().Nodes()) < 2 {
		return nil
	}
	return s.admin.ChangeUsers(ctx, slotmap.ChangeUsers(nil, nil, 0))
}

// toStored converts change to a change of the map. If the map has no users yet, it includes all.
func (k *knownUsers) toStored(change userChange) slotmap.Change {
	users := change.set
	if len(k.stored) == 0 {
		for _, u := range k.all {
			same := func(o *acl.User) bool { return o.Name == u.Name }
			if !slices.ContainsFunc(change.set, same) && !slices.Contains(change.gone, u.Name) {
				users = append(users, u)
			}
		}
	}
	stored := make([]*slotmap.User, len(users))
	for i, u := range users {
		if !k.m.Allows(slotmap.LevelThird) {
			u = u.ForLevelSecond()
		}
		stored[i] = &slotmap.User{Name: u.Name, Rules: u.Rules()}
	}
	c := slotmap.ChangeUsers(stored, change.gone, k.m.Version)
	c.Cluster = k.m.ClusterID
	return c
}

// changePassword applies CONFIG SET requirepass to the default user in the map, or leaves that to
// ownUsers if the configuration's users count. The user may need the change even if requirepass
// already has this value.
func (s *Server) changePassword(c *Conn, before, next *config.Config) error {
	password := next.Security.RequirePass
	if len(s.users().stored) == 0 { // another node may just have stored the first users
		ctx, cancel := context.WithTimeout(c.ctx, newMapWait)
		defer cancel()
		_ = s.catchUp(ctx) // ignored: a partitioned node must still accept a password
	}
	if now := s.users(); len(now.stored) == 0 && !now.kept || next.Security.Rescue {
		s.accounts.renewing.Lock()
		defer s.accounts.renewing.Unlock()
		s.accounts.samePassword = password != "" && password == before.Security.RequirePass
		return nil
	}
	text := s.changeUsers(c, func(now *knownUsers) userChange {
		u := now.named[slotmap.DefaultUser]
		if before.Security.RequirePass == password && u.HasPassword(password) {
			return userChange{}
		}
		return userChange{set: []*acl.User{u.WithPassword(password)}}
	})
	if text != "" {
		return errors.New(text)
	}
	return nil
}

// find returns the current version of a connection's user, nil if the user was deleted. In a
// cluster that this node has joined since, or in the place of a configured user, a namesake is
// somebody else, unless it accepts the password that the client has given. A client of a plain port
// that is shut has no user (plain_port.go).
func (k *knownUsers) find(c *Conn, u *acl.User) *acl.User {
	if u == nil || c.standalone && c.tls == nil && bypassesCertificates(k.config, k.defaultUser) {
		return nil
	}
	if u.Name == slotmap.DefaultUser {
		return k.defaultUser
	}
	now := k.named[u.Name]
	if now == nil || now.Since != u.Since {
		return nil
	}
	same := now.Cluster == u.Cluster && now.Namesake == u.Namesake
	if same || now.Accepts(*c.shared.password.Load()) {
		return now
	}
	return nil
}

// userCheck reports whether a client may stay connected as the user u.
type userCheck func(c *Conn, u *acl.User) bool

// closeGone closes the connections whose user was deleted or fails the check. The caller passes the
// result to withdrawAll.
func (s *Server) closeGone(allowed userCheck) withdrawals {
	stays := func(c *Conn) bool { return s.mayStay(c, allowed) }
	return dismissAll(slices.DeleteFunc(s.allClients(), stays))
}

// mayStay reports whether a client's user still exists, and passes the check. It says no only by
// users that are at least as new as the client's login and subscriptions.
func (s *Server) mayStay(c *Conn, allowed userCheck) bool {
	for {
		known, before := s.users(), c.shared.user.Load()
		if c.shared.spared.Load() {
			return true
		}
		if now := known.find(c, before); now != nil && allowed(c, now) {
			return true
		}
		if s.users() == known {
			return false
		}
	}
}

// mayListen reports whether a client's user may use all channels that it has subscribed to.
func (s *Server) mayListen(c *Conn, u *acl.User) bool {
	for _, k := range []pubsub.Kind{pubsub.Channel, pubsub.Pattern, pubsub.Sharded} {
		for _, name := range s.hub.Names(c, k) {
			if !u.AllowsChannel([]byte(name), k == pubsub.Pattern) {
				return false
			}
		}
	}
	return true
}

// watchUsers calls closeGone whenever a new map changes the users. This covers changes made on
// other nodes, and connections that send no commands.
func (s *Server) watchUsers(allowed userCheck) {
	for last := s.users().userList; ; {
		newer := s.topology.Changed()
		if now := s.users().userList; now != last {
			// The group may be held up by a script. The next change must not wait for that.
			withdrawals := s.closeGone(allowed)
			s.wg.Go(func() { s.withdrawAll(s.ctx, withdrawals) })
			last = now
		}
		select {
		case <-newer:
		case <-s.ended:
			return
		}
	}
}

// user returns the client's user with its current rules, nil if the user was deleted.
func (c *Conn) user() *acl.User {
	k := c.session.known
	if k.m != c.srv.topology.Map() || k.config != c.srv.cfg.Load() {
		k = c.srv.users()
		c.become(k, k.find(c, c.session.user))
	}
	return c.session.user
}

// become sets the client's user.
func (c *Conn) become(known *knownUsers, u *acl.User) {
	c.session.known, c.session.user = known, u
	c.session.free = u != nil && u.Unrestricted()
	c.shared.user.Store(u)
}

// beginSession gives the client the default user, as on a new connection.
func (c *Conn) beginSession() {
	known := c.srv.users()
	c.session.init(known.defaultUser.Open())
	c.become(known, known.defaultUser)
}

// Permissions are checked before a command runs: by passPermitted when it arrives, once more when
// EXEC begins, after scripts are compiled, before each queued command of the frontend, and for each
// command that a script calls (caller). The script runs on the leader alone, so it is the leader
// that decides, with the map that it has then. A command of the frontend is also checked again
// after the writes before it (mustFollow), and after a queue of its own (lostPermission).

const errNoPermAtExec = "NOPERM ACLs rules changed between the moment the transaction was " +
	"accumulated and the EXEC call. " +
	"This command is no longer allowed for the following reason: "

// passPermitted asks whether the client's user may run the command.
func passPermitted(c *Conn, q *call) string {
	if c.session.free {
		return ""
	}
	why, at := c.session.user.Check(q.spec, q.args)
	if why == acl.Allowed {
		return ""
	}
	if !c.pipeline.mayWait() { // else the command is put back, and checked again
		c.shared.last.Store(q.spec) // ACL LOG shows the client's last command
		context := "toplevel"
		if c.tx.open {
			context = "multi"
		}
		c.srv.noteDenied(c, why, context, deniedObject(why, at, q.spec, q.args), c.session.user.Name)
	}
	return "NOPERM " + denialText(why, c.session.user, q.spec)
}

// denialText says why a user may not run a command. It names no key or channel.
func denialText(why acl.Denial, u *acl.User, spec *command.Spec) string {
	switch why {
	case acl.DeniedKey:
		return "No permissions to access a key"
	case acl.DeniedChannel:
		return "No permissions to access a channel"
	}
	return "User " + head(u.Name) + " has no permissions to run the '" + spec.Name + "' command"
}

// forbiddenAtExec returns the error for a queued command that the user may not run any more, or "".
func (q *call) forbiddenAtExec(c *Conn) string {
	if c.session.free {
		return ""
	}
	why, at := c.session.user.Check(q.spec, q.args)
	reason := "no permission to execute the command or subcommand"
	switch why {
	case acl.Allowed:
		return ""
	case acl.DeniedKey:
		reason = "no permission to touch the specified keys"
	case acl.DeniedChannel:
		reason = "no permission to access one of the channels used as arguments"
	}
	c.srv.noteDenied(c, why, "multi", deniedObject(why, at, q.spec, q.args), c.session.user.Name)
	return errNoPermAtExec + reason
}

// forbiddenByNow is forbiddenAtExec at the moment when a command of the frontend runs, which may be
// long after EXEC began.
func (q *call) forbiddenByNow(c *Conn) string {
	if text, decided := q.decideWithoutRules(c); decided {
		return text
	}
	return q.forbiddenAtExec(c)
}

// lostPermission returns an error if the command that runs is no longer allowed. Otherwise a change
// of users that had to wait could give back what an earlier one has just taken away.
func (c *Conn) lostPermission() (text string) {
	q := cmp.Or(c.tx.running, &c.call)
	if text, decided := q.decideWithoutRules(c); decided {
		return text
	}
	return passPermitted(c, q)
}

// decideWithoutRules handles a client that was killed, or lost its user, while q waited. One that
// was killed changes nothing more, but still publishes what goes with its committed writes. One
// that has deleted its own user goes on with its transaction, as in Redis.
func (q *call) decideWithoutRules(c *Conn) (text string, decided bool) {
	deletedSelf := c.session.deletedSelf != ""
	switch {
	case c.user() == nil && !deletedSelf:
		c.closing = true
		return errUserDeleted, true
	case c.dismissed() && (q.spec.Flags.Has(command.Admin) || q.spec.Flags.Has(command.Write)):
		return errKilled, true
	case c.shared.evicted.Load() && !q.front.sends && !q.front.selects:
		// End EXEC soon, which frees its queue. SELECT has already applied to the writes after it.
		return errKilled, true
	}
	return "", deletedSelf
}

// deniedObject is what the log names as refused.
func deniedObject(why acl.Denial, at int, spec *command.Spec, args [][]byte) string {
	if why == acl.DeniedCommand {
		return spec.Name
	}
	return string(args[at])
}

// caller checks the commands of a script against the client's user. It is used on the goroutine
// that runs the script.
type caller struct {
	c    *Conn
	user *acl.User
}

// notes returns the Notes of an op: its caller, unless the user is unrestricted, and whether it is
// timed.
func (q *call) notes(c *Conn) *fsm.Notes {
	if c.session.free && q.share == 0 {
		return nil
	}
	n := &fsm.Notes{
		Timed: q.share > 0, Share: q.share, Spec: q.sent, Args: q.sentArgs, RequestBytes: q.bytes,
	}
	if !c.session.free {
		n.Caller = caller{c, c.session.user}
	}
	return n
}

// Name implements command.Caller.
func (u caller) Name() string { return u.user.Name }

// May implements command.Caller.
func (u caller) May(spec *command.Spec, args [][]byte) bool {
	why, _ := u.user.Check(spec, args)
	return why == acl.Allowed
}

// Refuse implements command.Caller.
func (u caller) Refuse(spec *command.Spec, args [][]byte) (text string) {
	why, at := u.user.Check(spec, args)
	if why == acl.Allowed {
		return ""
	}
	if u.c != nil { // see ForwardedCaller
		u.c.srv.noteDenied(u.c, why, "lua", deniedObject(why, at, spec, args), u.user.Name)
	}
	return "ERR ACL failure in script: " + denialText(why, u.user, spec)
}

// noteDenied notes for ACL LOG that something was refused.
func (s *Server) noteDenied(c *Conn, why acl.Denial, context, object, user string) {
	s.logDenied(c.line(nil), acl.Event{Why: why, Context: context, Object: object, User: user})
}

// logDenied adds an event to ACL LOG. client describes the connection, as CLIENT LIST does.
func (s *Server) logDenied(client string, e acl.Event) {
	e.Object, e.User = head(e.Object), head(e.User)
	s.stats.Denied[e.Why].Add(1)
	s.accounts.log.Add(e, head(client), int(s.cfg.Load().Security.ACLLogMax))
}

// maxNotedBytes limits the length of client-supplied keys and names in logs and CLIENT LIST.
const maxNotedBytes = 4 << 10

// head truncates s to maxNotedBytes. It copies the prefix, so that a long string can be freed.
func head(s string) string {
	if len(s) <= maxNotedBytes {
		return s
	}
	return strings.Clone(s[:maxNotedBytes])
}
