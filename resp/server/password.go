package server

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/acl"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The password in the configuration.
//
// Once the cluster has users, those of a configuration do not count (users.go). But a leaked
// password is replaced by editing the files and restarting the nodes, and that has to work. The
// configuration's password is the default user's as the files describe it: by a line
// "user default", in the aclfile, or else by requirepass. There may be several.
//
//   - A node remembers a salted hash of it: at each start, and when CONFIG REWRITE, ACL SAVE or
//     ACL LOAD has brought the files and the cluster into agreement.
//   - If a start finds another password, that acts once as CONFIG SET requirepass. This needs the
//     metadata group. Until then the change is pending: this node lets clients in as if it were
//     made, and makes it before any other change of users. The new hash is written last, so a
//     crash repeats the change.
//   - An unchanged password does nothing, or any restart could undo a change by command. Neither
//     does one of which nothing is remembered, nor the temporary one of acl-rescue.
//   - A password that is removed does not open the cluster: a secret may just be missing. The node
//     goes on remembering it, so that its return is no change.

// PasswordMemory keeps a hash of the configuration's password across restarts.
type PasswordMemory interface {
	// RememberedPassword returns the last hash, "" if there is none.
	RememberedPassword() string
	// RememberPassword writes a hash. If kept is not nil, it replaces Deps.KeptUsers in that write.
	RememberPassword(hash string, kept []*slotmap.User) error
}

// passwordRetryMilli is the pause between attempts at a pending change.
const passwordRetryMilli = 100

var errOldPasswordStays = errors.New("requirepass has changed, but the default user has the old " +
	"one in the aclfile or in a line \"user default\", which overrides requirepass: " +
	"change the password there too")

// filePassword is what a node knows of the password in its files.
type filePassword struct {
	memory     PasswordMemory               // nil: nothing is remembered
	writing    sync.Mutex                   // serializes remember
	remembered atomic.Pointer[passwordHash] // nil: none
	pending    atomic.Pointer[passwordHash] // of the start, until its change is made
}

// passwordHash is the passwords of a configuration, hashed with a salt.
type passwordHash struct {
	salt        string
	requirePass string   // whether or not it is the default user's
	passwords   []string // of the default user, sorted
}

// hashPasswords hashes the passwords of a configuration whose default user is own.
func hashPasswords(salt string, cfg *config.Config, own *acl.User) *passwordHash {
	h := &passwordHash{salt: salt}
	h.requirePass = h.salted(acl.Hash([]byte(cfg.Security.RequirePass)))
	for _, password := range own.Passwords() {
		h.passwords = append(h.passwords, h.salted(password))
	}
	slices.Sort(h.passwords)
	return h
}

// salted takes a password as acl.Hash returns it.
func (h *passwordHash) salted(password string) string { return acl.Hash([]byte(h.salt + password)) }

func (h *passwordHash) String() string {
	return strings.Join(append([]string{h.salt, h.requirePass}, h.passwords...), " ")
}

// recall reads the remembered hash.
func (p *filePassword) recall() {
	if words := strings.Fields(p.memory.RememberedPassword()); len(words) >= 2 {
		p.remembered.Store(&passwordHash{words[0], words[1], words[2:]})
	}
}

// hash is hashPasswords with the remembered salt, so that the two hashes can be compared.
func (p *filePassword) hash(cfg *config.Config, own *acl.User) *passwordHash {
	if last := p.remembered.Load(); last != nil {
		return hashPasswords(last.salt, cfg, own)
	}
	return hashPasswords(rand.Text(), cfg, own)
}

// remember writes a hash, with the kept users if they are not nil.
func (p *filePassword) remember(h *passwordHash, kept []*slotmap.User) error {
	p.writing.Lock()
	defer p.writing.Unlock()
	if kept != nil || h.String() != p.memory.RememberedPassword() {
		if err := p.memory.RememberPassword(h.String(), kept); err != nil {
			return err
		}
	}
	p.remembered.Store(h)
	return nil
}

// differs reports whether u lacks a password of own, the default user of a configuration, or still
// has one that the configuration has dropped. Passwords that commands have added do not matter.
func (p *filePassword) differs(u, own *acl.User) bool {
	has, wanted, last := u.Passwords(), own.Passwords(), p.remembered.Load()
	missing := func(password string) bool { return !slices.Contains(has, password) }
	dropped := func(password string) bool {
		return !slices.Contains(wanted, password) &&
			slices.Contains(last.passwords, last.salted(password))
	}
	return slices.ContainsFunc(wanted, missing) || last != nil && slices.ContainsFunc(has, dropped)
}

// afterPending returns the default user u as it will be after a pending change.
func (p *filePassword) afterPending(u, own *acl.User) *acl.User {
	if p.pending.Load() == nil || len(own.Passwords()) == 0 || !p.differs(u, own) {
		return u
	}
	return u.WithPasswordsOf(own)
}

// keepsOldRequirePass reports whether requirepass has changed in vain: the files, whose hash is
// now, still give the default user the old one, and u has that and not the new one.
func (p *filePassword) keepsOldRequirePass(now *passwordHash, u *acl.User) bool {
	last := p.remembered.Load()
	isOld := func(password string) bool { return last.salted(password) == last.requirePass }
	isNew := func(password string) bool { return last.salted(password) == now.requirePass }
	return last != nil && now.requirePass != last.requirePass &&
		!slices.ContainsFunc(u.Passwords(), isNew) &&
		now.requirePass != last.salted(acl.Hash(nil)) &&
		slices.Contains(now.passwords, last.requirePass) && slices.ContainsFunc(u.Passwords(), isOld)
}

// PasswordDiffers reports whether a user of the cluster lacks a password that the configuration
// gives it, or the default user still has one that was taken out of the configuration.
func (s *Server) PasswordDiffers() bool {
	known := s.users()
	if len(known.stored) == 0 && !known.kept || known.config.Security.Rescue {
		return false
	}
	if u := known.named[slotmap.DefaultUser]; u.On() &&
		s.accounts.password.differs(u, known.ownDefault) {
		return true
	}
	s.accounts.renewing.Lock()
	defer s.accounts.renewing.Unlock()
	return slices.ContainsFunc(s.accounts.configured, func(own *acl.User) bool {
		u := known.named[own.Name]
		return u != nil && u.On() && !isDefaultUser(u) &&
			slices.ContainsFunc(own.Passwords(), func(hash string) bool { return !u.Accepts(hash) })
	})
}

// PasswordTag returns a text that is equal on two nodes if their default users have the same
// passwords; "" if the cluster has users, which all nodes share. Without the key it tells nothing.
func (s *Server) PasswordTag(key string) string {
	known := s.users()
	if len(known.stored) > 0 {
		return ""
	}
	mac := hmac.New(sha256.New, []byte(key))
	fmt.Fprint(mac, "password tag ", slices.Sorted(slices.Values(known.defaultUser.Passwords())))
	return hex.EncodeToString(mac.Sum(nil))
}

var errStaleRequirePass = errors.New("this node's requirepass has been replaced by a later " +
	"command, and a start would bring it back: first set the present one with CONFIG SET requirepass")

// checkRequirePass refuses a rewrite that would put a replaced password into the file.
func (s *Server) checkRequirePass(cfg *config.Config) error {
	password := cfg.Security.RequirePass
	if password == "" || s.users().defaultUser.Accepts(acl.Hash([]byte(password))) {
		return nil
	}
	if files, err := cfg.Reread(); err == nil && files.Security.RequirePass == password {
		return nil
	}
	return errStaleRequirePass
}

// comparePassword compares the configuration's password with the remembered one, at the start.
func (s *Server) comparePassword() error {
	p, known := &s.accounts.password, s.users()
	if p.memory == nil || known.config.Security.Rescue {
		return nil
	}
	p.recall()
	last, now := p.remembered.Load(), p.hash(known.config, known.ownDefault)
	switch {
	case p.keepsOldRequirePass(now, known.defaultUser):
		return errOldPasswordStays
	case last == nil || slices.Equal(last.passwords, now.passwords):
		s.rememberPassword(now)
	case len(now.passwords) > 0:
		s.rebuildUsers(func() { p.pending.Store(now) })
	case known.defaultUser.Open():
		s.rememberPassword(now)
	case known.defaultUser.On() && p.differs(known.defaultUser, known.ownDefault):
		s.log.Warn("the password was removed from the configuration, and STILL HOLDS: the cluster " +
			"has users of its own. ACL SETUSER default changes that")
	}
	return nil
}

// rememberPassword writes a hash. A full disk must not stop a start or a command for that.
func (s *Server) rememberPassword(h *passwordHash) {
	if err := s.accounts.password.remember(h, nil); err != nil {
		s.log.Warn("the hash of the configuration's password cannot be written", "error", err)
	}
}

// changePasswordSoon makes the pending change, once the start has succeeded and the metadata group
// answers. It returns earlier only when ctx ends.
func (s *Server) changePasswordSoon(ctx context.Context) {
	for logged := false; ctx.Err() == nil; {
		if s.loading() != Starting {
			err := s.finishPending(ctx)
			if err == nil {
				return
			}
			if !logged && ctx.Err() == nil {
				logged = true
				s.log.Warn("the configuration's password has changed, and the other nodes do not "+
					"know yet; this node keeps trying", "error", err)
			}
		}
		select {
		case <-time.After(passwordRetryMilli * time.Millisecond):
		case <-ctx.Done():
		}
	}
}

// finishPending is finishPendingLocked in its turn among the changes of users.
func (s *Server) finishPending(ctx context.Context) error {
	if !s.accounts.changing.take(ctx) {
		return ctx.Err()
	}
	defer s.accounts.changing.free()
	return s.finishPendingLocked(ctx)
}

// finishPendingLocked makes the pending change, if there is one. The caller holds changing.
func (s *Server) finishPendingLocked(ctx context.Context) error {
	p := &s.accounts.password
	hash := p.pending.Load()
	if hash == nil {
		return nil
	}
	for stale := true; stale; {
		if err := s.catchUp(ctx); err != nil { // the cluster may have got users meanwhile
			return err
		}
		known := s.users()
		if !known.awaitsPassword() {
			break
		}
		err := s.storePassword(ctx, known, hash)
		if stale = errors.Is(err, slotmap.ErrVersion); err == nil {
			s.log.Info("the configuration's password has changed: it is now that of the default user")
		} else if !stale {
			return err
		}
	}
	s.rememberPassword(hash)
	s.rebuildUsers(func() { p.pending.Store(nil) })
	return nil
}

// awaitsPassword reports whether a pending change has an effect on these users.
func (k *knownUsers) awaitsPassword() bool {
	return !k.config.Security.Rescue && k.defaultUser != k.named[slotmap.DefaultUser]
}

// storePassword makes known.defaultUser the cluster's. Kept users stay out of the map, where they
// would hinder the node's next join.
func (s *Server) storePassword(ctx context.Context, known *knownUsers, hash *passwordHash) error {
	if !known.kept {
		change := userChange{set: []*acl.User{known.defaultUser}}
		return s.admin.ChangeUsers(ctx, known.toStored(change))
	}
	kept := slices.Clone(s.accounts.kept())
	for i, u := range kept {
		if u.Name == slotmap.DefaultUser {
			kept[i] = &slotmap.User{Name: u.Name, Rules: known.defaultUser.Rules(), Since: u.Since}
		}
	}
	return s.accounts.password.remember(hash, kept)
}

// writingUsers wraps a command that writes the default user into a file. It must not put the old
// password back while the new one is pending.
func writingUsers(run runner) runner {
	return func(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
		if s.users().awaitsPassword() {
			ctx, cancel := context.WithTimeout(c.ctx, earlierChangesWait)
			defer cancel()
			if s.finishPending(ctx) != nil {
				w.Error(errPasswordPending)
				return
			}
		}
		run(s, c, args, w)
	}
}

const errPasswordPending = "ERR the changed password of this node's configuration still waits " +
	"for the metadata group"

// noteFiles runs after a command has written or loaded the files. If their password is now the
// default user's, the next start must not take it for a change: commands may have replaced it by
// then.
func (s *Server) noteFiles() {
	p, known := &s.accounts.password, s.users()
	if p.memory == nil || p.pending.Load() != nil || known.config.Security.Rescue {
		return
	}
	files, err := known.config.Reread()
	if err != nil {
		return
	}
	users, problems := s.parseUsers(files)
	own := acl.NewDefault(s.accounts.commands, files.Security.RequirePass)
	if i := slices.IndexFunc(users, isDefaultUser); i >= 0 {
		own = users[i]
	}
	u, now := known.defaultUser, p.hash(files, own)
	removed := len(now.passwords) == 0 && !u.Open()
	if problems != "" || removed || p.differs(u, own) || p.keepsOldRequirePass(now, u) {
		return
	}
	s.rememberPassword(now)
	if len(known.stored) > 0 { // then configured serves only for PasswordDiffers
		s.rebuildUsers(func() {
			s.accounts.configured = users
			s.accounts.firstPassword = known.config.Security.RequirePass
		})
	}
}
