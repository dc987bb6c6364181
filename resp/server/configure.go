package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/certs"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	errNoConfigFile = "ERR The server is running without a config file"
	errRewritingF   = "ERR Rewriting config file: %s"
	errRescueIsOn   = "ERR CONFIG REWRITE is refused while acl-rescue is on: it would stay on"
)

// configCommands is CONFIG.
func configCommands() []front {
	container := &command.Spec{
		Name: "config", Arity: -2, Since: "2.0.0", Group: "server",
		Summary:    "Commands about directives",
		Complexity: "That of the subcommand",
	}
	return family(container,
		front{run: configGet, spec: &command.Spec{
			Name: "get", Arity: -3, Flags: flagsServer, Since: "2.0.0",
			Summary:    "Answers the directives that match patterns",
			Complexity: "O(N) for N arguments",
		}},
		front{run: configSet, secret: secretValue, spec: &command.Spec{
			Name: "set", Arity: -4, Flags: flagsServer, Since: "2.0.0",
			Summary:    "Changes directives of this node",
			Complexity: "O(N) for N arguments",
			Tips:       []string{"request_policy:all_nodes", "response_policy:all_succeeded"},
		}},
		onAllNodes(front{run: configResetStat, spec: &command.Spec{
			Name: "resetstat", Arity: 2, Flags: flagsServer, Since: "2.0.0",
			Summary: "Sets the counters of INFO to zero", Complexity: "O(1)",
		}}),
		onAllNodes(front{run: keepingMasterAuth(writingUsers(configRewrite)), spec: &command.Spec{
			Name: "rewrite", Arity: 2, Flags: flagsServer, Since: "2.8.0",
			Summary:    "Writes the present directives into the config file",
			Complexity: "O(1)",
		}}),
		helpFront("config", "5.0.0",
			"GET <pattern> [<pattern> ...]",
			" Show the directives that match glob-style patterns, and their values.",
			"SET <directive> <value> [<directive> <value> ...]",
			" Change directives: all of them, or none if one is refused.",
			"RESETSTAT", " Let the counters of INFO start from zero.",
			"REWRITE", " Write the present configuration into the configuration file.",
		),
	)
}

// secretValue reports whether the i-th argument of CONFIG SET may be a password.
func secretValue(args [][]byte, i int) bool {
	return i > 2 && i%2 == 1 && config.Default().Sensitive(string(args[i-1]))
}

func configGet(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	patterns := make([]string, 0, len(args)-2)
	for _, arg := range args[2:] {
		patterns = append(patterns, string(arg))
	}
	found := s.cfg.Load().Get(patterns...)
	w.Map(len(found))
	for _, f := range found {
		if c.standalone && strings.EqualFold(f[0], "cluster-enabled") {
			f[1] = "no"
		}
		if s.accounts.hidesMasterAuth && namesMasterAuth(f[0]) {
			f[1] = redacted
		}
		w.Pair(f[0], f[1])
	}
}

// configSet changes directives. New cluster-announce-... values go to the Announcer before they
// count: if it does not take them, nothing is set.
func configSet(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	if len(args)%2 != 0 {
		w.Error(resp.ErrSyntax)
		return
	}
	pairs := make([][2]string, 0, len(args)/2-1)
	for i := 2; i < len(args); i += 2 {
		pairs = append(pairs, [2]string{string(args[i]), string(args[i+1])})
	}
	o := config.SetOptions{Local: isLocal(c.nc.RemoteAddr())}
	former := s.cfg.Load()
	err := s.cfg.Set(pairs, o, func(before, next *config.Config) error {
		if text := c.lostPermission(); text != "" { // it has waited for other CONFIG SETs
			return errors.New(text)
		}
		if err := checkRescue(next); err != nil {
			return &config.SetError{Name: "requirepass", Reason: err}
		}
		if err := s.checkPlainPort(next, pairs); err != nil {
			return err
		}
		// Setting a TLS directive reloads the TLS files even if its value is unchanged: that is how a
		// certificate is renewed.
		about := firstWithPrefix(pairs, "tls-")
		if about != "" {
			if err := certs.Check(&next.TLS); err != nil {
				return &config.SetError{Name: about, Reason: err}
			}
		}
		if err := s.announce(c, before, next); err != nil {
			name := firstWithPrefix(pairs, "cluster-announce-", "availability-zone",
				"replica-announce", "slave-announce-", "sentinel-announce-")
			return &config.SetError{Name: name, Reason: err}
		}
		if slices.ContainsFunc(pairs, setsPassword) {
			if err := s.changePassword(c, before, next); err != nil {
				return err
			}
		}
		if about == "" {
			return nil
		}
		return s.certificates.Load(&next.TLS)
	})
	if err != nil {
		w.Error(err.Error())
		return
	}
	s.logConfigSet(former, pairs)
	if c.standalone {
		s.spreadConfig(c.ctx, pairs)
	}
	w.OK()
}

const callConfig nodeCall[[][2]string, nothing] = "config.set"

// spreadConfig sets those of the directives that concern keys on the other nodes too. A client of
// a standalone port does not know which nodes are the masters, or will be.
func (s *Server) spreadConfig(ctx context.Context, pairs [][2]string) {
	cfg := s.cfg.Load()
	pairs = slices.DeleteFunc(pairs, func(p [2]string) bool { return !cfg.ConcernsKeys(p[0]) })
	if len(pairs) == 0 {
		return
	}
	if missed := len(s.topology.Map().Nodes()) - 1 - len(callConfig.ask(ctx, s, pairs)); missed > 0 {
		s.log.Warn("CONFIG SET has not reached all nodes: send it again when they are back",
			"directive", pairs[0][0], "missed", missed)
	}
}

func (s *Server) answerConfig(_ context.Context, pairs [][2]string) (nothing, error) {
	former := s.cfg.Load()
	err := s.cfg.Set(pairs, config.SetOptions{}, nil)
	if err == nil {
		s.logConfigSet(former, pairs)
	}
	return nothing{}, err
}

// namesMasterAuth reads the name as Config.Get does.
func namesMasterAuth(name string) bool {
	return slices.Contains([]string{"masterauth", "primaryauth"}, strings.ToLower(name))
}

// setsPassword reads the name as Config.Set does. EqualFold would miss a dotted capital I.
func setsPassword(pair [2]string) bool { return strings.ToLower(pair[0]) == "requirepass" }

// firstWithPrefix returns the first directive in pairs that has one of the prefixes, or "".
func firstWithPrefix(pairs [][2]string, prefixes ...string) string {
	for _, p := range pairs {
		for _, prefix := range prefixes {
			if strings.HasPrefix(strings.ToLower(p[0]), prefix) {
				return p[0]
			}
		}
	}
	return ""
}

func (s *Server) announce(c *Conn, before, next *config.Config) error {
	if before.Cluster.Announce == next.Cluster.Announce {
		return nil
	}
	return s.admin.Announce(c.Context(), next.Cluster.Announce)
}

func (s *Server) logConfigSet(before *config.Config, pairs [][2]string) {
	cfg := s.cfg.Load()
	if cfg.Storage.AppendFsync != before.Storage.AppendFsync {
		s.log.Warn("this changes how the log is synced, but only after CONFIG REWRITE and a restart",
			"appendfsync", cfg.Storage.AppendFsync)
	}
	for _, p := range pairs {
		value := p[1]
		if cfg.Sensitive(p[0]) {
			value = redacted
		}
		s.log.Info("configuration changed", "directive", p[0], "value", value)
		if note := cfg.Note(p[0]); note != "" {
			s.log.Warn("directive "+note, "directive", p[0])
		}
	}
}

func configResetStat(s *Server, _ *Conn, _ [][]byte, w *resp.Writer) {
	s.history.Reset(s.counters())
	w.OK()
}

func configRewrite(s *Server, c *Conn, _ [][]byte, w *resp.Writer) {
	if !s.rewriting.take(c.ctx) { // before the content is made, or an older one could be written last
		w.Error(errKilled)
		return
	}
	defer s.rewriting.free()
	if text := s.rewriteConfig(); text != "" {
		w.Error(text)
		return
	}
	w.OK()
}

func (s *Server) rewriteConfig() string {
	cfg := s.cfg.Load()
	if cfg.Security.Rescue {
		return errRescueIsOn
	}
	if cfg.File == "" {
		return errNoConfigFile
	}
	if err := s.writeConfig(cfg); err != nil {
		s.log.Error("CONFIG REWRITE failed", "file", cfg.File, "error", err)
		return fmt.Sprintf(errRewritingF, err)
	}
	s.log.Info("configuration file rewritten", "file", cfg.File)
	s.noteFiles()
	return ""
}

func (s *Server) writeConfig(cfg *config.Config) error {
	if err := s.checkRequirePass(cfg); err != nil {
		return err
	}
	old, err := s.admin.ReadConfigFile()
	if err != nil {
		return err
	}
	if cfg, err = cfg.ForRewrite(old); err != nil {
		return err
	}
	// A "user default" line overrides requirepass, which may have changed, so update it too.
	u := s.users().named[slotmap.DefaultUser]
	return s.admin.WriteConfigFile(cfg.Rewrite(config.RewriteUser(old, u.Name, u.Rules())))
}
