package load

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/manifest"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/target"
	"github.com/redoubtdb/redoubt/slotmap"
)

// RestoreCommand returns the command restore.
func RestoreCommand() *cli.Command {
	r := &restore{}
	return &cli.Command{
		Name:      "restore",
		Usage:     "load a backup into a cluster of any shape, or into Redis",
		ArgsUsage: "DIRECTORY | FILE.tar | -",
		Description: `Loads the keys, functions and users of a backup, and then compares each key with
it. Nothing is written if a file is missing or changed, if the cluster lacks slots,
databases or memory, or if it has one of the keys already. If it is broken off,
repeat it with --keep. With --slots only keys are loaded. "-" reads a tar file from
standard input, and needs room for it in TMPDIR.

The user default is loaded only if it has no limits in the cluster, and no password
or the old one: a restore never opens a cluster, or changes its password.

Examples:
   redoubt-cluster restore --addr 192.0.2.11:7000 backup
   redoubt-cluster restore --addr 192.0.2.11:7000 --slots 0-5460 --replace backup
   zstd -dc backup.tar.zst | redoubt-cluster restore --addr 192.0.2.11:7000 -
   redoubt-cluster restore --check backup`,
		Flags: append(r.flags(),
			&cli.BoolFlag{Name: "no-users", Destination: &r.noUsers,
				Usage: "leave the backup's users out"},
			&cli.BoolFlag{Name: "check", Destination: &r.checkOnly,
				Usage: "only check the backup's files; needs no cluster"}),
		Action: func(ctx context.Context, cmd *cli.Command) error {
			if cmd.NArg() != 1 {
				return errors.New("restore needs one backup: restore --addr HOST:PORT DIRECTORY|FILE.tar|-")
			}
			if err := r.parse(cmd); err != nil {
				return err
			}
			return r.run(ctx, cmd.Args().First())
		},
	}
}

// restore is one run of that command.
type restore struct {
	job
	noUsers   bool
	checkOnly bool

	backup    *manifest.Backup
	functions []string // to load
	users     *UserPlan
	hadKeys   bool // the cluster may have had keys before
}

func (r *restore) run(ctx context.Context, path string) (err error) {
	if !r.checkOnly { // first, so that a wrong address is told before a long read
		if err := r.connect(ctx); err != nil {
			return err
		}
	}
	if r.backup, err = r.openBackup(ctx, path); err != nil {
		if r.checkOnly {
			return err
		}
		return fmt.Errorf("nothing was restored: %w", err)
	}
	defer r.backup.Close()
	r.describe()
	if r.checkOnly {
		return nil
	}
	if err = r.check(ctx); err == nil {
		err = r.loadFunctions(ctx, r.functions) // the first write; a refused one changes nothing
	}
	if err != nil {
		return fmt.Errorf("nothing was restored: %w", err)
	}
	found, err := r.loadKeys(ctx)
	if err != nil {
		return r.unfinished(ctx, "restore", err)
	}
	mismatch := r.judge(found)
	if err := r.loadUsers(ctx, r.users); err != nil {
		return errors.Join(mismatch, r.unfinished(ctx, "restore", err))
	}
	return mismatch
}

// openBackup opens a backup and verifies all its files.
func (r *restore) openBackup(ctx context.Context, path string) (b *manifest.Backup, err error) {
	defer r.progress.End()
	switch {
	case path != "-":
		b, err = manifest.Open(ctx, path)
	case show.IsTerminal(os.Stdin):
		err = errors.New("it is a terminal: pipe a backup's tar file into this command")
	default:
		r.progress.Say("Reading the backup")
		b, err = manifest.OpenStream(ctx, os.Stdin)
	}
	if err == nil {
		err = b.Verify(ctx, func(done int64) { r.progress.Set("Checking files", done, b.Size()) })
		if err != nil {
			b.Close()
		}
	}
	if path == "-" {
		path = "standard input"
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) { // that error has the path
		err = fmt.Errorf("%s: %w", path, err)
	}
	return b, err
}

func (r *restore) describe() {
	b := r.backup
	fmt.Printf("The backup is whole: %s of cluster %s at %s, by release %s (%s)\n",
		show.Number(b.Keys(), "key"), show.Plain(b.ClusterID), b.Time.UTC().Format(time.RFC3339),
		show.Plain(b.Release), show.Bytes(b.Size()))
	if r.checkOnly {
		for _, g := range b.Groups {
			fmt.Printf("  slots %v: %s, up to entry %d\n", g.Slots, show.Number(g.Keys, "key"), g.Index)
		}
		fmt.Printf("  databases: %d, users: %d, libraries of functions: %d\n",
			b.Databases, len(b.Users), len(b.Functions))
	}
}

// check decides what to load, and finds all that speaks against it. It writes nothing.
func (r *restore) check(ctx context.Context) error {
	for _, g := range r.backup.Groups {
		if slots := within(g.Slots, r.only); len(slots) > 0 {
			r.add(r.backup.Reader(g.File), g.File, slots)
		}
	}
	if r.only != nil && len(r.files) == 0 {
		return errors.New("the backup has none of these slots: restore --check lists those it has")
	}
	if err := r.checkShared(ctx); err != nil {
		return err
	}
	found, err := r.beginCheck(ctx)
	if err != nil {
		return err
	}
	if r.only == nil && r.backup.Databases > 1 { // the first pass would name the first that is missing
		if err := r.target.HasDatabase(ctx, r.backup.Databases-1); err != nil {
			return err
		}
	}
	r.hadKeys = !found.empty
	var keys int64
	for _, im := range r.files {
		if err := im.check(ctx, found); err != nil {
			return err
		}
		keys += im.found
	}
	if len(found.unfit) > 0 {
		return fmt.Errorf("the backup has keys that cannot be loaded there:%s", found.unfitText())
	}
	if err := found.refusal("the backup's", keys); err != nil {
		return err
	}
	return r.checkRoom(ctx, found)
}

// within returns those of the slots that are in only; all, if that is nil.
func within(slots, only []slotmap.Range) []slotmap.Range {
	return slotmap.RangesOf(slices.DeleteFunc(slices.Collect(slotmap.SlotsOf(slots)),
		func(slot uint16) bool { return only != nil && !slotmap.Contains(only, slot) }))
}

// checkShared decides about users and functions, and checks the rights for all that will be sent.
// With --slots both are left out: who mends a part of a living cluster does not expect users back
// that were deleted since.
func (r *restore) checkShared(ctx context.Context) (err error) {
	var users []*slotmap.User
	if r.only == nil {
		r.functions = r.backup.Functions
		if !r.noUsers {
			users = r.backup.Users
		}
	}
	if r.users, err = r.planUsers(ctx, users); target.IsRefused(err) {
		return fmt.Errorf("%w: --no-users leaves the users out", err)
	} else if err != nil {
		return err
	}
	var commands []string
	if len(r.users.Load) > 0 {
		commands = append(commands, "ACL SETUSER name")
	}
	if r.backup.Databases > 1 {
		commands = append(commands, "SELECT 0")
	}
	if len(r.functions) > 0 {
		commands = append(commands, "FUNCTION RESTORE payload", "FUNCTION LOAD code")
	}
	return r.target.CheckRights(ctx, commands...)
}

// loadKeys runs the second and the third pass.
func (r *restore) loadKeys(ctx context.Context) (*comparison, error) {
	began := time.Now()
	var loaded, expired int64
	for _, im := range r.files {
		if err := im.load(ctx); err != nil {
			return nil, err
		}
		loaded, expired = loaded+im.counts.Loaded.Load(), expired+im.counts.Expired.Load()
	}
	fmt.Printf("Loaded %s in %v%s\n", show.Number(loaded, "key"),
		time.Since(began).Round(10*time.Millisecond), counts(
			count{r.keptKeys(), "there already"}, count{expired, "expired since the backup"},
			count{int64(len(r.functions)), "libraries of functions"}))
	found := &comparison{values: true}
	for _, im := range r.files {
		if err := im.compare(ctx, found); err != nil {
			return nil, err
		}
	}
	return found, nil
}

func (r *restore) keptKeys() (n int64) {
	for _, im := range r.files {
		n += im.counts.Kept.Load()
	}
	return n
}

// judge prints the result of the third pass, and returns an error unless the cluster has what the
// manifest lists. Keys that were kept may differ.
func (r *restore) judge(c *comparison) error {
	listed := int64(0) // in the manifest, for the slots that were restored
	for _, g := range r.backup.Groups {
		if i := slices.IndexFunc(r.files, func(im *importer) bool { return im.name == g.File }); i >= 0 {
			listed += g.Keys - r.files[i].leftOut.Load()
		}
	}
	missing, different := int64(c.missing.n), int64(c.different.n)
	fmt.Printf("Compared with the backup: %d of %s are the same%s\n", c.same.Load(),
		show.Number(listed, "key"), counts(
			count{c.unread.Load(), "too large, so only their length was checked"},
			count{c.expired.Load(), "expired"}, count{different, "different"}, count{missing, "missing"}))
	if r.only != nil {
		fmt.Println("Note: with --slots, users and functions are left out")
	}
	if r.hadKeys {
		fmt.Println("Note: keys that are not in the backup were left as they are")
	}
	err := c.evicted("restore")
	if different > r.keptKeys() {
		err = errors.Join(err, fmt.Errorf("%d keys differ from the backup, as when clients write "+
			"during the restore: stop them, and repeat it with --replace: %s", different, &c.different))
	}
	if n := c.same.Load() + c.unread.Load() + c.expired.Load() + different + missing; n != listed {
		err = errors.Join(err, fmt.Errorf("%d keys were compared, and the manifest lists %d", n, listed))
	}
	return err
}
