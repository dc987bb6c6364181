package load

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/datadir"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/manifest"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/aof"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/slotmap"
)

// ImportCommand returns the command import.
func ImportCommand() *cli.Command {
	j := &job{}
	return &cli.Command{
		Name:      "import",
		Usage:     "load Redis' files, or the directories of stopped nodes",
		ArgsUsage: "FILE... | DIRECTORY...",
		Description: `Loads RDB files, append-only files or whole directories of Redis or Valkey into a
running cluster, or the keys, functions and users in the data directories of
stopped Redoubt nodes. Nothing is written if a file is damaged, or has a key that
the cluster has already. If it is broken off, repeat it with --keep.

Examples:
   redoubt-cluster import dump.rdb --addr 192.0.2.11:7000
   redoubt-cluster import old/7000 old/7001 old/7002 --addr 192.0.2.11:7000`,
		Flags: append(j.flags(), &cli.BoolFlag{Name: "salvage", Destination: &j.salvage,
			Usage: "load data that are damaged, or may lack writes"},
			&cli.BoolFlag{Name: "skip-unsupported", Destination: &j.skipUnsupported,
				Usage: "leave out keys whose types or commands Redoubt lacks"}),
		Action: func(ctx context.Context, cmd *cli.Command) error {
			if !cmd.Args().Present() {
				return errors.New("import needs Redis' files, or the directories of stopped nodes: " +
					"import FILE... --addr HOST:PORT")
			}
			if err := j.parse(cmd); err != nil {
				return err
			}
			return j.runImport(ctx, cmd.Args().Slice())
		},
	}
}

func (j *job) runImport(ctx context.Context, paths []string) error {
	sources, err := findSources(paths)
	if err != nil {
		return err
	}
	if err := j.connect(ctx); err != nil {
		return err
	}
	if sources == nil {
		return j.importDirectories(ctx, paths)
	}
	return j.importRedis(ctx, paths, sources)
}

// findSources returns the data of a server for each path, or nil if all are directories of nodes.
func findSources(paths []string) (sources []source, err error) {
	for i, path := range paths {
		info, err := os.Stat(path)
		switch {
		case err != nil && strings.Contains(path, "://"): // not quoted: it may have a password
			return nil, errors.New("a URL is no file: import --follow URL copies a running Redis")
		case err != nil:
			return nil, err
		case !info.IsDir() && !info.Mode().IsRegular():
			return nil, fmt.Errorf("%s is no regular file: it has to be read twice", path)
		case manifest.IsBackup(path):
			return nil, fmt.Errorf("%s is a backup: redoubt-cluster restore loads it", path)
		}
		if !info.IsDir() || !isOfNodes(path) {
			s, err := findSource(path, info.IsDir())
			if err != nil {
				return nil, err
			}
			sources = append(sources, s)
		}
		if len(sources) != 0 && len(sources) != i+1 {
			return nil, fmt.Errorf("%s, %s: import takes either files or directories of Redoubt nodes",
				paths[0], path)
		}
	}
	return sources, nil
}

// isOfNodes reports whether a directory is to be read as that of stopped nodes. A node that has
// refused to start beside Redis' data leaves a data directory without keys.
func isOfNodes(dir string) bool {
	found, err := persistence.FindStopped(dir)
	if err != nil || len(found) == 0 {
		return err != nil
	}
	dump, appendOnly, err := aof.InDirectory(dir)
	return err == nil && dump+appendOnly == "" || slices.ContainsFunc(found, datadir.HasData)
}

// adviseScratch says what to do if there is no room for temporary files.
func adviseScratch(err error) error {
	if persistence.IsDiskFull(err) {
		return fmt.Errorf("%w: set TMPDIR to a directory with room for copies of the data", err)
	}
	return err
}

// open is add for the file at path, which the caller closes.
func (j *job) open(path, name string, slots []slotmap.Range) (*os.File, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	j.add(io.NewSectionReader(file, 0, info.Size()), name, slots)
	return file, nil
}

// importDirectories imports the data directories of stopped nodes. Package datadir makes an RDB
// file of each group, and those are loaded like any others.
func (j *job) importDirectories(ctx context.Context, paths []string) error {
	scratch, err := os.MkdirTemp("", "redoubt-import-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch)
	from, err := datadir.Read(ctx, paths,
		datadir.Options{Scratch: scratch, Slots: j.only, Salvage: j.salvage})
	if err != nil {
		return fmt.Errorf("nothing was loaded: %w", adviseScratch(err))
	}
	for _, note := range from.Notes {
		fmt.Println("Note:", note)
	}
	users, err := j.planUsers(ctx, from.Users)
	if err != nil {
		return fmt.Errorf("nothing was loaded: %w", err)
	}
	for _, g := range from.Groups {
		name := fmt.Sprintf("slots %s (%s, entry %d)", slotmap.FormatRanges(g.Slots), g.Source, g.Entry)
		file, err := j.open(g.File, name, g.Slots)
		if err != nil {
			return err
		}
		defer file.Close()
	}
	var functions []string
	for _, library := range from.Libraries {
		functions = append(functions, string(library.Code))
	}
	if err := j.importAll(ctx, functions, true); err != nil {
		return err
	}
	if len(from.Groups) == 0 {
		fmt.Println("The directories have no slots, and so no keys")
	}
	return j.loadUsers(ctx, users)
}

// importAll checks all files, and then loads them, with the given libraries of functions and their
// own. The files of one cluster have the same libraries, so each is loaded once. If named is set,
// the report of each file begins with its name.
func (j *job) importAll(ctx context.Context, functions []string, named bool) error {
	found, err := j.beginCheck(ctx)
	if err != nil {
		return fmt.Errorf("nothing was loaded: %w", err)
	}
	if !j.replace && !j.keep {
		found.names = &twins{}
		defer found.names.reset()
	}
	for _, im := range j.files {
		if err := im.checkImport(ctx, found); err != nil {
			return fmt.Errorf("nothing was loaded: %w", err)
		}
		functions = union(functions, im.functions)
	}
	if err := j.endCheck(ctx, found); err != nil {
		return fmt.Errorf("nothing was loaded: %w", err)
	}
	if err := j.loadFunctions(ctx, functions); err != nil {
		return fmt.Errorf("nothing was loaded: %w", err)
	}
	for _, im := range j.files {
		err := im.load(ctx)
		if im.isKnownDamage(err) {
			fmt.Printf("%s: %v. What stands before that was loaded, and may be damaged or outdated\n",
				im.name, im.damage)
			err = nil
		}
		if named {
			fmt.Printf("%s: ", im.name)
		}
		im.report(len(functions))
		functions = nil // they are reported once
		if err != nil {
			return j.unfinished(ctx, "import", err)
		}
	}
	return j.findEvicted(ctx)
}

// checkImport is the first pass over a file that may be damaged.
func (im *importer) checkImport(ctx context.Context, found *findings) error {
	err := im.check(ctx, found)
	var damaged *rdb.Error
	if im.salvage && errors.As(err, &damaged) {
		im.damage, err = err, nil
	}
	switch {
	case errors.As(err, &damaged) && im.found == 0:
		return fmt.Errorf("%s: %w", im.name, err)
	case errors.Is(err, rdb.ErrChecksum):
		return fmt.Errorf("%s: %w. Any of its %d keys may be wrong: --salvage loads them all the same",
			im.name, err, im.found)
	case errors.As(err, &damaged) && !errors.Is(err, rdb.ErrUnsupported):
		return fmt.Errorf("%s: %w. Before that stand %d keys: --salvage loads them",
			im.name, err, im.found)
	case err != nil:
		return err
	}
	if err := found.refusal("the file's", im.found); err != nil {
		return fmt.Errorf("%s: %w", im.name, err)
	}
	return nil
}

// isKnownDamage reports whether a later pass has ended at the damage that --salvage accepts.
func (im *importer) isKnownDamage(err error) bool {
	return im.damage != nil && errors.As(err, new(*rdb.Error))
}

// report prints what the second pass has done.
func (im *importer) report(libraries int) {
	took := time.Since(im.began).Round(10 * time.Millisecond)
	fmt.Printf("Loaded %d of %d keys in %v%s\n", im.counts.Loaded.Load(), im.found, took, counts(
		count{im.counts.Kept.Load(), "keys there already"},
		count{im.counts.Expired.Load(), "expired keys"},
		count{im.leftOut.Load(), "keys of other slots"}, count{im.unsupported, "unsupported keys"},
		count{int64(libraries), "libraries of functions"}))
}

// findEvicted is the third pass, for a cluster that may have evicted keys while they were loaded.
// It fails unless all of them are still there.
func (j *job) findEvicted(ctx context.Context) error {
	if !j.target.MayEvict(ctx) {
		return nil
	}
	found := &comparison{}
	for _, im := range j.files {
		if err := im.compare(ctx, found); err != nil && !im.isKnownDamage(err) {
			return fmt.Errorf("the keys were loaded, but some may have been evicted: %w", err)
		}
	}
	return found.evicted("import")
}
