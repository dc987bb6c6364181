package server

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"

	"github.com/redoubtdb/redoubt/resp/server/acl"
)

// Visitor is a client of http-port, for one request. It runs no commands, but has a user like any
// other client, and is shown what that user could ask for by commands.
type Visitor struct {
	srv         *Server
	addr, laddr net.Addr
	user        *acl.User // nil: it has to log in
}

// visitorContext is the context of a visitor's entries in ACL LOG.
const visitorContext = "http"

// Visit returns a visitor that has the default user, if a new connection would have it.
func (s *Server) Visit(addr, laddr net.Addr) *Visitor {
	v := &Visitor{srv: s, addr: addr, laddr: laddr}
	if u := s.users().defaultUser; u.Open() {
		v.user = u
	}
	return v
}

// LogIn is AUTH, but a visitor that fails is left without a user.
func (v *Visitor) LogIn(ctx context.Context, name, password string) {
	ctx, cancel := context.WithTimeout(ctx, newMapWait)
	defer cancel()
	await := func(newer <-chan struct{}) bool { return ctx.Err() == nil && closesWithin(ctx, newer) }
	if _, v.user = v.srv.findUser(name, acl.Hash([]byte(password)), await); v.user == nil {
		v.noteDenied(acl.DeniedLogin, "AUTH", name)
	}
}

// User returns the name of the visitor's user, and whether it has one.
func (v *Visitor) User() (name string, ok bool) {
	if v.user == nil {
		return "", false
	}
	return v.user.Name, true
}

// KnowsPassword reports whether the visitor has a user that not everybody can log in as.
func (v *Visitor) KnowsPassword() bool { return v.user != nil && !v.user.NeedsNoPassword() }

// May reports whether the visitor's user may run a command, such as "slowlog", "get".
func (v *Visitor) May(command ...string) bool {
	_, allowed := v.check(command)
	return allowed
}

// Demand is May, with a refusal noted in ACL LOG.
func (v *Visitor) Demand(command ...string) bool {
	name, allowed := v.check(command)
	if !allowed && v.user != nil {
		v.noteDenied(acl.DeniedCommand, name, v.user.Name)
	}
	return allowed
}

// check returns the name of a command as ACL rules spell it, and whether the user may run it.
func (v *Visitor) check(command []string) (name string, allowed bool) {
	args := make([][]byte, len(command))
	for i, word := range command {
		args[i] = []byte(word)
	}
	spec := v.srv.table.Named(args)
	renamed := v.srv.table.Offered().Named(args) != spec // a visitor does not know the new name
	if spec == nil || renamed || v.user == nil {
		return command[0], false
	}
	why, _ := v.user.Check(spec, args)
	return spec.Name, why == acl.Allowed
}

func (v *Visitor) noteDenied(why acl.Denial, object, user string) {
	// Client libraries parse these fields, and expect an id.
	client := fmt.Sprintf("id=0 addr=%v laddr=%v", v.addr, v.laddr)
	v.srv.logDenied(client, acl.Event{Why: why, Context: visitorContext, Object: object, User: user})
}

// TLSForProbes is certs.Store.ServerForProbes of the certificates that CONFIG SET renews.
func (s *Server) TLSForProbes() *tls.Config { return s.certificates.ServerForProbes() }
