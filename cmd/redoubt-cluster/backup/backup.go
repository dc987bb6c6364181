// Package backup is the command backup. One node freezes the cluster and passes on the files of all
// groups (shardgroup/backup), and package manifest writes them. So the command needs one
// connection, and the freezes end with it.
package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/manifest"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/resp/server/config"
	frozen "github.com/redoubtdb/redoubt/shardgroup/backup"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	maxTries = 3
	// replyTimeout is longer than the node waits for a moment, or for a master's piece.
	replyTimeout = 3 * frozen.Patience
)

// Command returns the command backup.
func Command() *cli.Command {
	j := &job{}
	return &cli.Command{
		Name:      "backup",
		Usage:     "save one moment of a cluster or a single server, while it serves",
		ArgsUsage: "DIRECTORY | -",
		Description: `Saves the keys of all masters, the users and the functions as they were at one
moment. Writes are paused for some milliseconds; reads go on, and slots may be moving.
The directory must be new or empty. If a master is lost, the backup starts again.
A backup that fails leaves nothing behind. "-" writes a tar file to standard output,
and needs room for it in TMPDIR.

The user needs the rights to CLUSTER BACKUP, SYNC and ACL LIST.

Examples:
   redoubt-cluster backup --addr 192.0.2.11:7000 backup
   redoubt-cluster backup --addr 192.0.2.11:7000 - | zstd > backup.tar.zst`,
		Flags: append(j.access.Flags(), &cli.DurationFlag{
			Name: "max-pause", Value: frozen.DefaultPause, Destination: &j.maxPause,
			Usage: "pause writes for this `TIME` at most; far nodes and slow disks need more",
		}),
		Action: func(ctx context.Context, cmd *cli.Command) error {
			if err := j.parse(cmd); err != nil {
				return err
			}
			if err := j.run(ctx); err != nil {
				return fmt.Errorf("no backup was made: %w", err)
			}
			return nil
		},
	}
}

// job is one run of the command.
type job struct {
	access   access.Access
	maxPause time.Duration
	path     string    // "-": a tar file
	stdout   io.Writer // takes that file, or else the report
	stderr   io.Writer

	cluster string // the id that the first try has seen
}

func (j *job) parse(cmd *cli.Command) error {
	j.path, j.stdout, j.stderr = cmd.Args().First(), cmd.Root().Writer, cmd.Root().ErrWriter
	file, isFile := j.stdout.(*os.File)
	switch {
	case cmd.NArg() != 1 || j.path == "":
		return errors.New("backup needs one directory: backup --addr HOST:PORT DIRECTORY|-")
	case j.maxPause < time.Millisecond || j.maxPause > frozen.MaxPause:
		return fmt.Errorf("--max-pause must be from 1ms to %v", frozen.MaxPause)
	case j.path == "-" && isFile && show.IsTerminal(file):
		return errors.New("a tar file is not for a terminal: send it to a file or a pipe")
	}
	return j.access.Complete()
}

// lostError is the loss of a node or a connection, after which another try may succeed.
type lostError struct{ error }

func (e lostError) Unwrap() error { return e.error }

func (j *job) run(ctx context.Context) error {
	for try := 1; ; try++ {
		err := j.try(ctx)
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		case try == maxTries || !errors.As(err, new(lostError)):
			return err
		}
		fmt.Fprintf(j.stderr, "Starting again: %s\n", show.Plain(err.Error()))
	}
}

// try makes the whole backup, or removes what it has written.
func (j *job) try(ctx context.Context) (err error) {
	var w *manifest.Writer
	if j.path == "-" {
		w = manifest.CreateTar(j.stdout)
	} else if w, err = manifest.CreateDirectory(j.path); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.Close()) }()
	moment, err := j.fetch(ctx, w)
	if err != nil {
		return err
	}
	c := manifest.Cluster{
		Time: moment.Time, ID: moment.Cluster, Release: config.Version, Users: moment.Users,
	}
	for _, library := range moment.Libraries {
		c.Functions = append(c.Functions, string(library.Code))
	}
	m, err := w.Finish(c)
	if err == nil {
		j.report(moment, m)
	}
	return err
}

// fetch has the cluster frozen, and gives w the groups' files in turn.
func (j *job) fetch(ctx context.Context, w *manifest.Writer) (*frozen.Moment, error) {
	conn, addr, err := j.access.First(ctx)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, conn.Close)()
	progress := show.NewProgress()
	defer progress.End()
	progress.Say("Freezing the cluster")
	j.learnNodes(conn, addr)
	moment, err := j.begin(conn, addr)
	if err != nil {
		return nil, err
	}
	var total int64
	for i, g := range moment.Groups {
		file := &fileReader{conn: conn, addr: addr,
			ask: client.AppendCommand(nil, "CLUSTER", "BACKUP", "READ", moment.ID, strconv.Itoa(i)),
			got: func(bytes int) {
				total += int64(bytes)
				progress.Say(fmt.Sprintf("Fetching the keys of master %d of %d: %s so far", i+1,
					len(moment.Groups), show.Bytes(total)))
			}}
		_, err := w.AddGroup(manifest.Group{ID: string(g.ID), Slots: g.Slots, Index: g.Index}, file)
		if errors.As(file.err, new(lostError)) {
			return nil, file.err
		} else if err != nil {
			return nil, err
		}
	}
	return moment, nil
}

// learnNodes lets the next try ask the other nodes first: this one may be the one that is lost.
func (j *job) learnNodes(conn *client.Conn, addr string) {
	text, _ := conn.Text("CLUSTER", "NODES") // a user without this right has only the named nodes
	members, _ := access.ParseMembers(text)
	addrs := j.access.Addrs
	for _, m := range members {
		if !m.Myself && !m.Failed && !slices.Contains(addrs, m.Addr) {
			addrs = append(addrs, m.Addr)
		}
	}
	j.access.Addrs = append(slices.DeleteFunc(addrs, func(a string) bool { return a == addr }), addr)
}

func (j *job) begin(conn *client.Conn, addr string) (*frozen.Moment, error) {
	reply := conn.Send(
		client.AppendCommand[any](nil, "CLUSTER", "BACKUP", "BEGIN", j.maxPause.Milliseconds()),
		replyTimeout)
	if reply.Err == nil {
		reply = conn.Receive()
	}
	if reply.Err != nil {
		return nil, explain(reply, addr)
	}
	moment := &frozen.Moment{}
	if err := json.Unmarshal(reply.Value.Bytes(), moment); err != nil {
		return nil, fmt.Errorf("the node at %s: CLUSTER BACKUP: %w", addr, err)
	}
	if j.cluster != "" && j.cluster != moment.Cluster {
		return nil, fmt.Errorf("the node at %s is in another cluster by now", addr)
	}
	j.cluster = moment.Cluster
	return moment, nil
}

// explain words the error of BEGIN.
func explain(reply client.Reply, addr string) error {
	switch text := strings.TrimPrefix(reply.Err.Error(), "ERR "); {
	case client.Broken(reply):
		return lostError{fmt.Errorf("the node at %s: %w", addr, reply.Err)}
	case access.FromStandalonePort(reply.Err):
		return access.StandaloneError(addr)
	case strings.HasPrefix(text, "NOPERM"):
		return fmt.Errorf("%s: give --user with a user who has +cluster|backup +sync +acl|list", text)
	case strings.Contains(strings.ToLower(text), "unknown subcommand"):
		return fmt.Errorf("the node at %s runs a release before 0.3.0: upgrade all nodes first", addr)
	case strings.Contains(text, "longest pause"):
		return fmt.Errorf("%s. If nodes are far apart or disks are slow, raise --max-pause", text)
	default:
		return errors.New(text)
	}
}

// fileReader reads one file of a backup. It asks for a piece before the last is used up, so that
// the nodes work while this program writes.
type fileReader struct {
	conn *client.Conn
	addr string
	ask  []byte // the command
	got  func(bytes int)

	asked bool
	piece []byte
	err   error // io.EOF, or a lostError
}

func (f *fileReader) Read(b []byte) (int, error) {
	if len(f.piece) == 0 && f.err == nil {
		f.piece, f.err = f.next()
	}
	if len(f.piece) == 0 {
		return 0, f.err
	}
	n := copy(b, f.piece)
	f.piece = f.piece[n:]
	return n, nil
}

func (f *fileReader) next() ([]byte, error) {
	if !f.asked {
		f.asked = true
		f.conn.Send(f.ask, replyTimeout) // if it fails, so does Next
	}
	reply := f.conn.Next(replyTimeout)
	if reply.Err != nil {
		return nil, lostError{fmt.Errorf("the node at %s: %w", f.addr, reply.Err)}
	}
	piece := reply.Value.Bytes()
	if len(piece) == 0 {
		return nil, io.EOF
	}
	f.conn.Send(f.ask, replyTimeout)
	f.got(len(piece))
	return piece, nil
}

// report says what was saved. It keeps out of the tar file.
func (j *job) report(moment *frozen.Moment, m *manifest.Manifest) {
	out, where := j.stdout, show.Plain(j.path)
	if j.path == "-" {
		out, where = j.stderr, "standard output"
	}
	fmt.Fprintf(out, "Backed up the cluster as of %s to %s: %s of %s, %s.\n",
		m.Time.Format(time.RFC3339), where, show.Number(m.Keys(), "key"),
		show.Number(len(m.Groups), "master"), show.Bytes(m.Size()))
	paused := fmt.Sprintf("%.1f ms", moment.Paused.Seconds()*1000)
	if moment.Pauses > 1 {
		paused += fmt.Sprintf(" at most, %d times", moment.Pauses)
	}
	fmt.Fprintf(out, "Writes were paused for %s.\n", paused)
	if len(moment.Unassigned) > 0 {
		fmt.Fprintf(out, "No master has the slots %s, so the backup lacks them too.\n",
			slotmap.FormatRanges(moment.Unassigned))
	}
}
