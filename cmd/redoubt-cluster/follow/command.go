package follow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"strings"

	"github.com/urfave/cli/v3"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
)

// passwordVariable has the source's password, which ps would show in the address.
const passwordVariable = "REDOUBT_SOURCE_AUTH"

const description = `

With --follow it copies a running Redis or Valkey, standalone or cluster, and then
its writes. Its users are copied as restore does, so a user default that has
another password here keeps it. The cluster must have no keys; --replace deletes
all that it has. Once it has caught up, pause the writers and press Ctrl-C. The
status is 0 if the keys and the other users equal the source's, 3 if the source
is still written to, and else 1, as after SIGHUP or if it has a second master.
The source counts the command as a replica, as in WAIT. TMPDIR needs room for the
source's snapshots. Its password may stand in $` + passwordVariable + `.

   redoubt-cluster import --follow redis://192.0.2.5:6379 --addr 192.0.2.11:7000`

// Extend gives the command import the flag --follow.
func Extend(c *cli.Command) *cli.Command {
	const category = "A running source:"
	o := &options{}
	file := func(name string, to *string, usage string) cli.Flag {
		return &cli.StringFlag{Name: name, Destination: to, Usage: usage, TakesFile: true,
			Category: category}
	}
	c.Description += description
	c.Flags = append(c.Flags,
		&cli.StringFlag{Name: "follow", Category: category,
			Usage: "its `URL`: redis://[USER:PASSWORD@]HOST:PORT, or rediss://"},
		&cli.BoolFlag{Name: "no-users", Destination: &o.noUsers, Category: category,
			Usage: "leave its users out"},
		file("source-cacert", &o.from.CACert, "`FILE` with those who sign its certificates"),
		file("source-cert", &o.from.Cert, "`FILE` with a certificate to show it"),
		file("source-key", &o.from.Key, "`FILE` with that certificate's key"),
		&cli.StringFlag{Name: "source-sni", Destination: &o.from.SNI, Category: category,
			Usage: "`NAME` in its certificates", DefaultText: "each node's host"},
		&cli.BoolFlag{Name: "source-insecure", Destination: &o.from.Insecure, Category: category,
			Usage: "do not check its certificates"})
	files := c.Action
	c.Action = func(ctx context.Context, cmd *cli.Command) error {
		if o.noUsers && !cmd.IsSet("follow") {
			return show.WithStatus(errors.New("--no-users needs --follow"), show.UsageStatus)
		}
		if !cmd.IsSet("follow") {
			return files(ctx, cmd)
		}
		if err := o.parse(cmd); err != nil {
			return show.WithStatus(err, show.UsageStatus)
		}
		return run(ctx, o)
	}
	return c
}

// parse checks and completes the flags, also those that import has by itself.
func (o *options) parse(cmd *cli.Command) error {
	if cmd.Args().Present() {
		return errors.New("--follow takes one address, and no files")
	}
	for _, flag := range []string{"keep", "slots", "salvage"} {
		if cmd.IsSet(flag) {
			return fmt.Errorf("--follow and --%s exclude each other", flag)
		}
	}
	o.replace, o.skipUnsupported = cmd.Bool("replace"), cmd.Bool("skip-unsupported")
	o.to = access.Access{
		Addrs: cmd.StringSlice("addr"), User: cmd.String("user"), Password: cmd.String("pass"),
		TLS: cmd.Bool("tls"), Insecure: cmd.Bool("insecure"), SNI: cmd.String("sni"),
		CACert: cmd.String("cacert"), Cert: cmd.String("cert"), Key: cmd.String("key"),
	}
	if err := o.to.Complete(); err != nil {
		return err
	}
	return parseSource(cmd.String("follow"), &o.from)
}

// parseSource completes a from a URL. Its errors do not quote that, since it may have a password.
func parseSource(text string, a *access.Access) error {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "redis" && u.Scheme != "rediss" || u.Hostname() == "" {
		return errors.New("--follow wants redis://[USER:PASSWORD@]HOST:PORT, or rediss:// for TLS. " +
			"A password with special characters may stand in $" + passwordVariable)
	}
	if strings.Trim(u.Path, "/") != "" || u.RawQuery != "" || u.Fragment != "" {
		return errors.New("--follow copies all databases: leave out what follows HOST:PORT. " +
			"A password with special characters may stand in $" + passwordVariable)
	}
	addr, err := access.ParseAddr(net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "6379")))
	if err != nil {
		return fmt.Errorf("--follow: %w", err)
	}
	a.Addrs, a.TLS = []string{addr}, u.Scheme == "rediss"
	if !a.TLS && (a.CACert+a.Cert+a.Key+a.SNI != "" || a.Insecure) {
		return errors.New("the flags for the source's certificates need rediss://")
	}
	if err := a.CompleteLogin(); err != nil {
		return inSourceTerms(err)
	}
	// This replaces the target's password, which CompleteLogin may have taken from the environment.
	password, given := u.User.Password()
	a.User, a.Password = u.User.Username(), cmp.Or(password, os.Getenv(passwordVariable))
	if !given && a.Password == "" { // redis-cli reads a single word as the password
		a.User, a.Password = "", a.User
	}
	return nil
}

// inSourceTerms makes the advice in an error of package access name the source's flags.
func inSourceTerms(err error) error {
	return errors.New(strings.NewReplacer(
		"with -a", "in the URL", access.PasswordVariable, passwordVariable,
		"leave out --tls", "write redis://", "give --tls", "give rediss://",
		"--cacert", "--source-cacert", "--cert", "--source-cert", "--key", "--source-key",
		"--sni", "--source-sni", "--insecure", "--source-insecure",
		access.ErrNotANode.Error(), "name a Redis server",
	).Replace(err.Error()))
}
