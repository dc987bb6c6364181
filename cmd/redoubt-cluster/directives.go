package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
)

// The arguments after "--" are passed to each redoubt-server that `up` or `add` starts from then
// on. They are saved in a file beside the ports file, so that the next `up` starts the same
// cluster. The file does not hold the password. It records only that there is one, and whether
// there is TLS, so that the nodes are not restarted unprotected by mistake.

// directivesPrefix begins the file's name; the first port of `up` follows.
const directivesPrefix = "directives-"

type directives struct {
	Arguments []string `json:"arguments"`
	Password  bool     `json:"password"`
	TLS       bool     `json:"tls"`
	Offset    int      `json:"standalone_offset"`
}

func (s *settings) directivesFile() string {
	return filepath.Join(s.dir, fmt.Sprint(directivesPrefix, s.base))
}

// loadDirectives reads the saved directives, and uses them unless new ones are given.
func (s *settings) loadDirectives(given bool) error {
	text, err := os.ReadFile(s.directivesFile())
	if errors.Is(err, os.ErrNotExist) {
		if _, err := os.Stat(s.portsFile()); err == nil && !s.offsetGiven {
			s.offset = 0
		}
		return nil
	}
	if err := errors.Join(err, json.Unmarshal(text, &s.before)); err != nil {
		return fmt.Errorf("%s does not say what the nodes are started with: %w", s.directivesFile(), err)
	}
	if s.before.Password && s.password == "" {
		return fmt.Errorf("the cluster of %s has a password: give it with -a, or in the environment as "+
			"REDISCLI_AUTH. To start it without one, delete %s", s.dir, s.directivesFile())
	}
	if s.before.TLS && !s.tls {
		return fmt.Errorf("the cluster of %s speaks TLS: give -tls and the certificates. "+
			"To start it without, delete %s", s.dir, s.directivesFile())
	}
	if !s.offsetGiven {
		s.offset = s.before.Offset
	}
	if !given {
		s.extra = s.before.Arguments
	}
	return nil
}

// saveDirectives saves the directives once the nodes are running. It updates whether there is a
// password only if this run has started a node.
func (s *settings) saveDirectives(started bool) error {
	now := directives{Arguments: s.extra, Password: s.before.Password, TLS: s.tls, Offset: s.offset}
	if started {
		now.Password = s.password != ""
	}
	text, err := json.Marshal(now)
	if err != nil {
		return err
	}
	return os.WriteFile(s.directivesFile(), append(text, '\n'), 0o600)
}

// takePassword moves --requirepass from the directives to s.password, so that the password does not
// appear on the servers' command lines.
func (s *settings) takePassword() {
	if i := slices.Index(s.extra, "--requirepass"); i >= 0 && i+1 < len(s.extra) {
		s.password = s.extra[i+1]
		s.extra = slices.Delete(s.extra, i, i+2)
	}
}
