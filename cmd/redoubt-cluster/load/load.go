// Package load puts keys, functions and users into a running cluster, as a client. It has the
// commands import (import.go), for Redis' files and the directories of stopped nodes, and restore
// (restore.go), for backups. Both come down to RDB files, which are loaded in passes.
//
// The first pass writes nothing: it finds damage, what the cluster could not take, and keys that
// the cluster has already. Any of these ends the command there, unless the user has said what to do
// (--replace, --keep, --salvage). All files get the first pass before any gets the second. It also
// finds keys that cannot be loaded, and those that two files have (unfit.go).
//
// The second pass sends the keys, with package target. A key is there whole, or not at all,
// whatever ends the command.
//
// A third pass asks for each key (compare.go). A restore compares its value and its time to live.
// An import only looks whether it exists, and only in a cluster that evicts keys.
//
// Functions come before the keys, and users after them (users.go). A command that was interrupted
// is repeated with --keep, which loads what is missing, or with --replace.
package load

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/target"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/slotmap"
)

// namedKeys is how many keys an error message lists.
const namedKeys = 10

// job is one run of import or restore: its command line, and the files that it loads.
type job struct {
	access  access.Access
	replace bool
	keep    bool
	salvage bool
	only    []slotmap.Range // the slots of --slots; nil: all

	skipUnsupported bool

	target   *target.Cluster
	progress *show.Progress
	files    []*importer
	size     int64 // of all files
}

// flags returns the flags that both commands have.
func (j *job) flags() []cli.Flag {
	return append(j.access.Flags(),
		&cli.BoolFlag{Name: "replace", Destination: &j.replace,
			Usage: "overwrite keys, functions and users that exist"},
		&cli.BoolFlag{Name: "keep", Destination: &j.keep,
			Usage: "leave keys, functions and users that exist as they are"},
		&cli.StringSliceFlag{Name: "slots",
			Usage: "load only the keys of these `SLOTS`, such as 0-5460,6000"})
}

// parse checks and completes the flags.
func (j *job) parse(cmd *cli.Command) error {
	j.progress = show.NewProgress()
	if j.replace && j.keep {
		return errors.New("--replace and --keep exclude each other")
	}
	for _, text := range cmd.StringSlice("slots") {
		slots, err := slotmap.ParseRanges(text)
		if err != nil {
			return fmt.Errorf("--slots: %w", err)
		}
		j.only = slotmap.InOrder(append(j.only, slots...))
	}
	if cmd.IsSet("slots") && len(j.only) == 0 {
		return errors.New("--slots: no slots are named")
	}
	return j.access.Complete()
}

func (j *job) connect(ctx context.Context) (err error) {
	j.target, err = target.Connect(ctx, &j.access)
	return err
}

// existing is what becomes of keys and functions that the cluster has.
func (j *job) existing() target.Existing {
	switch {
	case j.replace:
		return target.Replace
	case j.keep:
		return target.Keep
	}
	return target.Refuse
}

// importer loads one file.
type importer struct {
	*job
	limits target.Limits
	file   *io.SectionReader
	name   string          // of the file, in messages
	slots  []slotmap.Range // to load; nil: all
	before int64           // the size of the job's earlier files
	began  time.Time

	functions []string // the codes of the libraries
	found     int64    // unexpired keys that the first pass found
	damage    error    // the damage that the first pass found, with --salvage

	unsupported int64          // keys that cannot be loaded
	refused     map[int64]bool // those of them that a reader does not skip by itself, by their offsets

	counts  target.Counts
	leftOut atomic.Int64
}

// add adds a file, of which the keys in slots are to be loaded; nil means all.
func (j *job) add(file *io.SectionReader, name string, slots []slotmap.Range) *importer {
	im := &importer{
		job: j, file: file, name: name, slots: slots, before: j.size, began: time.Now(),
		refused: map[int64]bool{},
		limits:  target.DefaultLimits,
	}
	j.files, j.size = append(j.files, im), j.size+file.Size()
	return im
}

// leavesOut reports whether a key is outside the slots to load.
func (im *importer) leavesOut(v rdb.Value) bool {
	return im.slots != nil && !slotmap.Contains(im.slots, slotmap.KeySlot(v.Name))
}

// findings is what the first pass has found in one or more files.
type findings struct {
	empty  bool     // the cluster has no keys at all
	busy   keyCount // keys that the cluster has already
	lastDB int
	unfit  map[string]unfit         // by type
	names  *twins                   // of the keys; nil unless one that stands twice is an error
	memory [slotmap.SlotCount]int64 // the least that the keys of each slot will take, in bytes
}

// beginCheck makes sure that masters serve the slots of all files.
func (j *job) beginCheck(ctx context.Context) (*findings, error) {
	var slots []slotmap.Range
	for _, im := range j.files {
		if slots = append(slots, im.slots...); im.slots == nil {
			slots = append(slots, target.AllSlots...)
		}
	}
	if err := j.target.Serves(ctx, slots); err != nil {
		return nil, err
	}
	return &findings{empty: j.target.IsEmpty(ctx), unfit: map[string]unfit{}}, nil
}

// check is the first pass.
func (im *importer) check(ctx context.Context, f *findings) error {
	note := func(r *target.Request, exists bool) {
		if exists {
			f.busy.add(r.Key)
		}
	}
	return im.pass(ctx, "Checking", &checkPass{importer: im, findings: f}, target.OnExists(note))
}

// refusal is the error for keys that exist; nil if there are none. whose says where they are from.
func (f *findings) refusal(whose string, keys int64) error {
	if f.busy.n == 0 {
		return nil
	}
	return fmt.Errorf("the cluster has %d of %s %d keys already: "+
		"--replace overwrites them, --keep leaves them as they are: %s", f.busy.n, whose, keys, &f.busy)
}

// checkPass is the handler of the first pass.
type checkPass struct {
	*importer
	*findings
	asking
	elements elementCheck
}

func (c *checkPass) start(ctx context.Context, p *target.Pipelines, r *rdb.Reader) {
	c.asking.start(ctx, p, r)
	r.Skip, r.Elements = c.lacks, &c.elements
}

func (*checkPass) payloadBytes() int { return 0 }

func (c *checkPass) Function(code []byte) error {
	c.functions = append(c.functions, string(code))
	return nil
}

func (c *checkPass) Value(v rdb.Value) error {
	if c.leavesOut(v) || c.isExpired(v) {
		return c.pipelines.Err()
	}
	if problem, err := c.problem(&v); err != nil {
		return err
	} else if problem != "" {
		c.refused[v.Offset] = true
		return c.lacks(rdb.Lacking{DB: v.DB, Name: v.Name, Type: problem, Offset: v.Offset})
	}
	if c.names != nil {
		c.names.add(nameHash(&v))
	}
	c.found++
	c.memory[slotmap.KeySlot(v.Name)] += leastMemory(v)
	if v.DB > c.lastDB {
		c.lastDB = v.DB
		if err := c.target.HasDatabase(c.ctx, v.DB); err != nil {
			return err
		}
	}
	if c.empty || c.replace || c.keep {
		return c.pipelines.Err()
	}
	return c.pipelines.Add(target.Exists(v))
}

// isExpired reports whether a key's time has passed. Redis, too, leaves these out when it loads a
// file. This machine's clock may be ahead, so the cluster's has to agree.
func (im *importer) isExpired(v rdb.Value) bool {
	return v.ExpireMs != 0 && v.ExpireMs <= im.began.UnixMilli() &&
		(im.target.ConnectedMs == 0 || v.ExpireMs <= im.target.ConnectedMs)
}

// load is the second pass.
func (im *importer) load(ctx context.Context) error {
	defer im.progress.End()
	return im.target.Load(ctx, im.reader("Loading"), target.Options{
		Existing: im.existing(), File: im.file, Limits: &im.limits, Counts: &im.counts, Want: im.wants,
	})
}

// wants reports whether a key is to be loaded, and counts it otherwise.
func (im *importer) wants(v *rdb.Value) bool {
	switch {
	case im.refused[v.Offset]:
	case im.leavesOut(*v):
		im.leftOut.Add(1)
	case im.isExpired(*v):
		im.counts.Expired.Add(1)
	default:
		return true
	}
	return false
}

// unfinished is the error of a command that has ended after its first write.
func (j *job) unfinished(ctx context.Context, command string, err error) error {
	flag := "--keep"
	if j.replace {
		flag = "--replace"
	}
	if ctx.Err() != nil {
		return fmt.Errorf("the %s was broken off: repeat it with %s, and it loads the rest",
			command, flag)
	}
	return fmt.Errorf("the %s has ended early: %w. Repeat it with %s, and it loads the rest",
		command, err, flag)
}

func (j *job) loadFunctions(ctx context.Context, functions []string) error {
	return j.target.LoadFunctions(ctx, functions, j.existing())
}

// keyCount counts keys, and names the first ones.
type keyCount struct {
	mu    sync.Mutex // guards what is below
	n     int
	names []string
}

func (k *keyCount) add(key string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.n++; k.n <= namedKeys {
		k.names = append(k.names, fmt.Sprintf("%q", key))
	} else if k.n == namedKeys+1 {
		k.names = append(k.names, "…")
	}
}

func (k *keyCount) String() string { return strings.Join(k.names, " ") }

// count is a number in a report, and what it counts.
type count struct {
	n    int64
	what string
}

// counts lists those that are not 0, each after a comma.
func counts(all ...count) (text string) {
	for _, c := range all {
		if c.n > 0 {
			text += fmt.Sprintf(", %s: %d", c.what, c.n)
		}
	}
	return text
}
