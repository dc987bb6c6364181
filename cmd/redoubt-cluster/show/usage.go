package show

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v3"
)

// UsageStatus is the exit status for a command line that cannot be read. It is not 1, with which
// status says that a cluster serves.
const UsageStatus = 2

// WithStatus returns err as a cli.ExitCoder that errors.Is can look into.
func WithStatus(err error, status int) error { return withStatus{err, status} }

type withStatus struct {
	error
	status int
}

func (e withStatus) ExitCode() int { return e.status }
func (e withStatus) Unwrap() error { return e.error }

// UsageError adds to an error in a command line what may have been meant, or where to find help.
func UsageError(cmd *cli.Command, err error) error {
	hint := cmd.FullName() + " -h lists the flags"
	if name, ok := strings.CutPrefix(err.Error(), "flag provided but not defined: -"); ok {
		like := cli.SuggestFlag(cmd.Flags, name, true)
		if Resembles(name, strings.TrimLeft(like, "-")) {
			hint = "did you mean " + like + "? " + hint
		}
	}
	return WithStatus(fmt.Errorf("%w: %s", err, hint), UsageStatus)
}

// Resembles reports whether a mistyped word is close enough to a known one to suggest that: they
// begin alike, and few letters of the word are foreign. The library suggests one for any word.
func Resembles(word, known string) bool {
	foreign := 0
	for _, r := range word {
		if !strings.ContainsRune(known, r) {
			foreign++
		}
	}
	return len(word) > 1 && len(known) > 1 && word[0] == known[0] && foreign <= len(word)/3 ||
		len(known) > 2 && strings.HasPrefix(word, known)
}

// NoArguments is the ArgValidator of a command that takes only flags.
func NoArguments(_ context.Context, cmd *cli.Command) error {
	if !cmd.Args().Present() {
		return nil
	}
	word, hint := cmd.Args().First(), cmd.FullName()+" -h lists its flags"
	if strings.Contains(word, ":") && slices.ContainsFunc(cmd.Flags, isAddr) { // as in redis-cli
		hint = "name a node with --addr " + Quote(word)
	}
	return WithStatus(fmt.Errorf("%s has no use for %q: %s", cmd.Name, word, hint), UsageStatus)
}

func isAddr(f cli.Flag) bool {
	return slices.Contains(f.Names(), "addr")
}
