package web

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/resp/server"
	"github.com/redoubtdb/redoubt/resp/server/config"
)

// Who may read what.
//
// A request passes the guards of the client ports, in their order: protected mode, the client's
// certificate, the login, and the user's right to the command that tells the same as the route.
// Each request is checked anew, so a changed password or rule holds at once.
//
// Browsers need one guard more. A foreign page can point its own name at the node's address (DNS
// rebinding), and then read from it through the browser of an operator who is near the node. TLS
// or a password stops that. Without either, the request must use a name that no stranger controls.
//
// A browser repeats a login until it is answered with 401 and a challenge, and only then asks for
// another. So a user who may not see a page is challenged, and ChangeUser challenges on demand. The
// console's own requests are never challenged: a dialog would hold them until they time out.

// Why a request is refused.
const (
	errProtected = "protected mode is on and the default user has no password, so only this " +
		"machine is answered: set requirepass, or protected-mode no"
	errCertificate = "tls-auth-clients is yes: present a client certificate"
	errLogin       = "log in with the name and password of an ACL user; " +
		"the name for requirepass is default"
	errForeignName = "without a password or TLS this node does not answer to that name: " +
		"use its IP address or its cluster-announce-hostname"
	errNoRightF = "this user may not run %s"
	errSameUser = "log in as another user, or go back"
)

// admit returns the visitor of a request. If it refuses the request, it answers it and returns nil.
func (s *Server) admit(
	w http.ResponseWriter, r *http.Request, frontend *server.Server,
) *server.Visitor {
	cfg, conn := s.Config.Load(), connOf(r)
	if frontend.ProtectsFrom(conn.RemoteAddr()) {
		say(w, http.StatusForbidden, errProtected)
		return nil
	}
	if r.TLS != nil && cfg.TLS.AuthClients == "yes" && len(r.TLS.VerifiedChains) == 0 {
		say(w, http.StatusForbidden, errCertificate)
		return nil
	}
	v := frontend.Visit(conn.RemoteAddr(), conn.LocalAddr())
	if name, password, ok := r.BasicAuth(); ok {
		v.LogIn(r.Context(), name, password)
	}
	if _, ok := v.User(); !ok {
		askForLogin(w, r, errLogin)
		return nil
	}
	if r.TLS == nil && !v.KnowsPassword() && !isOwnName(r.Host, conn.LocalAddr(), cfg) {
		say(w, http.StatusForbidden, errForeignName)
		return nil
	}
	return v
}

func askForLogin(w http.ResponseWriter, r *http.Request, why string) {
	if byScript := r.Header.Get("X-Requested-With") != ""; !byScript {
		w.Header().Set("WWW-Authenticate", `Basic realm="Redoubt", charset="UTF-8"`)
	}
	say(w, http.StatusUnauthorized, why)
}

// ChangeUser asks for a login while the user is the one that the parameter "from" names. It sends
// any other user to the page beside it.
func ChangeUser(w http.ResponseWriter, r *http.Request) {
	if User(r) == r.URL.Query().Get("from") {
		askForLogin(w, r, errSameUser)
		return
	}
	w.Header().Set("Location", "./") // http.Redirect would drop the path that a proxy puts in front
	w.WriteHeader(http.StatusSeeOther)
}

// guarded returns the route's handler behind the check of its command.
func (route Route) guarded() http.Handler {
	refusal := fmt.Sprintf(errNoRightF, strings.ToUpper(strings.Join(route.Command, " ")))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch v := visitorOf(r); {
		case v.Demand(route.Command...):
			route.Handler.ServeHTTP(w, r)
		case !v.KnowsPassword() || strings.Contains(r.Header.Get("Accept"), "text/html"):
			askForLogin(w, r, refusal)
		default:
			say(w, http.StatusForbidden, refusal)
		}
	})
}

// isOwnName reports whether the Host of a request, which has come to the address local, is a name
// that no foreign page can have.
func isOwnName(host string, local net.Addr, cfg *config.Config) bool {
	name := strings.ToLower(strings.TrimSuffix((&url.URL{Host: host}).Hostname(), "."))
	if _, err := netip.ParseAddr(name); err == nil || name == "localhost" {
		return true
	}
	machine, _ := os.Hostname()
	announced := cfg.Cluster.Announce
	own := append([]string{machine, announced.Host, announced.Hostname}, cfg.Network.Bind...)
	is := func(o string) bool {
		return o != "" && strings.EqualFold(strings.TrimPrefix(o, "-"), name)
	}
	if slices.ContainsFunc(own, is) {
		return true
	}
	// Containers have names that cannot be registered in the public DNS. A neighbour on the network
	// can claim one, but gains by that only where it cannot connect itself.
	tcp, _ := local.(*net.TCPAddr)
	private := !strings.Contains(name, ".") ||
		strings.HasSuffix(name, ".local") || strings.HasSuffix(name, ".internal")
	return private && tcp != nil && !tcp.IP.IsLoopback()
}

// restrictBrowsers keeps other sites from embedding an answer, and a page from loading anything
// from other sites.
func restrictBrowsers(h http.Header) {
	h.Set("Content-Security-Policy", "default-src 'self'; base-uri 'none'; frame-ancestors 'none'")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-store")
}

type visitorKey struct{}

func withVisitor(r *http.Request, v *server.Visitor) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), visitorKey{}, v))
}

func visitorOf(r *http.Request) *server.Visitor {
	return r.Context().Value(visitorKey{}).(*server.Visitor)
}

// May reports whether the user of a route's request may run a command, such as "slowlog", "get".
func May(r *http.Request, command ...string) bool { return visitorOf(r).May(command...) }

// User returns the name of the user of a route's request.
func User(r *http.Request) string {
	name, _ := visitorOf(r).User()
	return name
}
