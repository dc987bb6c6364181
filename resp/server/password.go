package server

import "github.com/redoubtdb/redoubt/slotmap"

// PasswordDiffers reports whether the configuration's password is not one that the cluster's
// default user has.
func (s *Server) PasswordDiffers() bool {
	known := s.users()
	password := known.config.Security.RequirePass
	return len(known.stored) > 0 && password != "" &&
		!known.named[slotmap.DefaultUser].HasPassword(password)
}
