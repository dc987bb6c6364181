package local

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/urfave/cli/v3"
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

func (c *Cluster) directivesFile() string {
	return filepath.Join(c.dir, fmt.Sprint(directivesPrefix, c.base))
}

// loadDirectives reads the saved directives, and uses them unless new ones are given.
func (c *Cluster) loadDirectives(given bool) error {
	if c.access.TLS && c.access.Cert == "" {
		return errors.New("--tls needs --cert and --key: the nodes use them, too")
	}
	text, err := os.ReadFile(c.directivesFile())
	if errors.Is(err, os.ErrNotExist) {
		if _, err := os.Stat(c.portsFile()); err == nil && !c.offsetGiven {
			c.offset = 0
		}
		return nil
	}
	if err := errors.Join(err, json.Unmarshal(text, &c.before)); err != nil {
		return fmt.Errorf("%s does not say what the nodes are started with: %w", c.directivesFile(), err)
	}
	if c.before.Password && c.access.Password == "" {
		return fmt.Errorf("the cluster of %s has a password: give it with -a, or in the environment as "+
			"REDISCLI_AUTH. To start it without one, delete %s", c.dir, c.directivesFile())
	}
	if c.before.TLS && !c.access.TLS {
		return fmt.Errorf("the cluster of %s speaks TLS: give -tls and the certificates. "+
			"To start it without, delete %s", c.dir, c.directivesFile())
	}
	if !c.offsetGiven {
		c.offset = c.before.Offset
	}
	if !given {
		c.extra = c.before.Arguments
	}
	return nil
}

// saveDirectives saves the directives once the nodes are running. It updates whether there is a
// password only if this run has started a node.
func (c *Cluster) saveDirectives(started bool) error {
	now := directives{
		Arguments: c.extra, Password: c.before.Password, TLS: c.access.TLS, Offset: c.offset,
	}
	if started {
		now.Password = c.access.Password != ""
	}
	text, err := json.Marshal(now)
	if err != nil {
		return err
	}
	return os.WriteFile(c.directivesFile(), append(text, '\n'), 0o600)
}

// OpenToStart is Open for a command that may start nodes. It returns the arguments before "--".
func (c *Cluster) OpenToStart(cmd *cli.Command) (args []string, err error) {
	args, given := c.takeDirectives(cmd)
	switch err := c.Open(cmd); {
	case err != nil:
		return nil, err
	case c.meant:
		return args, c.loadDirectives(given)
	case given:
		return nil, errors.New("directives behind -- are for nodes of the local cluster only")
	}
	return args, nil
}

// takeDirectives reads what stands behind "--", and returns the arguments before it. --requirepass
// becomes the password, so that it does not appear on the servers' command lines.
func (c *Cluster) takeDirectives(cmd *cli.Command) (args []string, given bool) {
	args, line := cmd.Args().Slice(), cmd.Root().Args().Slice()
	for i, word := range line { // only the whole line still has the "--"
		if behind := len(line) - i - 1; word == "--" && behind <= len(args) {
			args, c.extra, given = args[:len(args)-behind], slices.Clone(line[i+1:]), true
			break
		}
	}
	if i := slices.Index(c.extra, "--requirepass"); i >= 0 && i+1 < len(c.extra) {
		c.access.Password = c.extra[i+1]
		c.extra = slices.Delete(c.extra, i, i+2)
	}
	return args, given
}
