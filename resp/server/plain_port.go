package server

import (
	"errors"
	"slices"

	"github.com/redoubtdb/redoubt/resp/server/acl"
	"github.com/redoubtdb/redoubt/resp/server/config"
)

// A plain port beside certificates.
//
// With "port 0" and certificates demanded, the operator means to let nobody in without one. If
// there is no password and no protected mode either, a plain standalone-port that was left over
// gives everybody all keys. A node does not start so, and refuses the commands that lead there.
// Another node can still open the default user; then the port turns its clients away.
//
// sentinel-port is plain only beside a plain standalone-port, and http-port never beside a TLS
// port. A plain "port" is how clients move to TLS one by one, so status only notes it.

var errPlainPort = errors.New("standalone-port would let in anybody, without the certificate " +
	"that the TLS ports demand: set standalone-port 0 and use standalone-tls-port, " +
	"or give the default user a password")

// bypassesCertificates reports whether the plain standalone port would be open in that way.
func bypassesCertificates(cfg *config.Config, defaultUser *acl.User) bool {
	return cfg.Network.Port == 0 && cfg.Standalone.Port != 0 && cfg.TLS.Serves &&
		cfg.TLS.AuthClients == "yes" && !cfg.Network.ProtectedMode && defaultUser.Open()
}

// plainPortIsShut reports whether the plain standalone port has to turn its clients away.
func (s *Server) plainPortIsShut() bool {
	known := s.users()
	return bypassesCertificates(known.config, known.defaultUser)
}

// opensPlainPort reports whether a change to this configuration and default user is to be refused.
func (s *Server) opensPlainPort(cfg *config.Config, defaultUser *acl.User) bool {
	return bypassesCertificates(cfg, defaultUser) && !s.plainPortIsShut()
}

// checkPlainPort refuses a CONFIG SET of pairs, which leads to next, if it opens the port.
func (s *Server) checkPlainPort(next *config.Config, pairs [][2]string) error {
	u := s.users().defaultUser
	if slices.ContainsFunc(pairs, setsPassword) {
		u = u.WithPassword(next.Security.RequirePass)
	}
	if !s.opensPlainPort(next, u) {
		return nil
	}
	name := firstWithPrefix(pairs, "requirepass", "protected-mode", "tls-auth-clients")
	return &config.SetError{Name: name, Reason: errPlainPort}
}
