package server

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp/server/acl"
	"github.com/redoubtdb/redoubt/resp/server/config"
)

// The lines of a configuration that only a table of commands can judge.

const errUsersTwice = "users are either in the aclfile or in the configuration, not in both"

// CheckCommands returns the wrong lines among those that name commands: of rename-command and of
// users, also in the ACL file. data are the state machine's commands.
func CheckCommands(
	data []*command.Spec, cfg *config.Config, readFile func(string) ([]byte, error),
) config.Faults {
	s := &Server{}
	if err := s.buildTable(data); err != nil {
		return config.Faults{err}
	}
	return append(RenameCommands(s.table, cfg), checkUsers(s.table, cfg, readFile)...)
}

// RenameCommands applies the lines of rename-command to a new table, and returns the wrong ones.
func RenameCommands(t *command.Table, cfg *config.Config) (faults config.Faults) {
	for _, e := range cfg.Lines("rename-command") {
		switch err := t.Rename(e.Words[1], e.Words[2]); {
		case err == nil:
		case !errors.Is(err, command.ErrNoSuchCommand), t.Lookup([]byte(e.Words[1])) != nil:
			faults = append(faults, e.Fault(err.Error(), ""))
		case !acl.IsForeign(e.Words[1]): // nobody can call a foreign one by any name
			faults = append(faults, e.Fault(err.Error(), acl.NewCommands(t).Nearest(e.Words[1])))
		}
	}
	return faults
}

// checkUsers returns the wrong lines about users, in the configuration and in the ACL file.
func checkUsers(
	t *command.Table, cfg *config.Config, readFile func(string) ([]byte, error),
) config.Faults {
	lines := cfg.Lines("user", "role")
	faults := checkUserLines(t, cfg, lines)
	file := cfg.Security.ACLFile
	if file == "" {
		return faults
	}
	if len(lines) > 0 {
		faults = append(faults, lines[0].Fault(errUsersTwice, ""))
	}
	if !filepath.IsAbs(file) {
		file = cfg.Storage.Dir + "/" + file // Join would cut ".." short
	}
	content, err := readFile(file)
	if err != nil {
		return append(faults, &config.FileError{Reason: cannotOpenUsers(file, err)})
	}
	if config.HasByteOrderMark(string(content)) {
		return append(faults, &config.FileError{Reason: file + ": " + config.ErrByteOrder.Error()})
	}
	lines = nil
	for i, words := range acl.SplitFile(content) {
		lines = append(lines, config.Extra{Words: words, File: file, Line: i + 1})
	}
	return append(faults, checkUserLines(t, cfg, lines)...)
}

func checkUserLines(t *command.Table, cfg *config.Config, lines []config.Extra) config.Faults {
	var faults config.Faults
	allChannels := cfg.Security.PubSubDefault == "allchannels"
	_, problems := acl.ParseLines(acl.NewCommands(t), wordsOf(lines), allChannels)
	for _, p := range problems {
		faults = append(faults, lines[p.Line-1].Fault(p.Reason, p.Nearest))
	}
	return faults
}

func wordsOf(lines []config.Extra) (words [][]string) {
	for _, e := range lines {
		words = append(words, e.Words)
	}
	return words
}

func cannotOpenUsers(file string, err error) string {
	return fmt.Sprintf("Error loading ACLs, opening file '%s': %s", file, config.ReasonOf(err))
}
