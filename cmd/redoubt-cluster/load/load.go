// Package load puts keys, functions and users into a running cluster, as a client. It has the
// commands import (import.go), for RDB files and the directories of stopped nodes, and restore
// (restore.go), for backups. Both come down to RDB files, which are loaded in passes.
//
// The first pass writes nothing: it finds damage, what the cluster could not take, and keys that
// the cluster has already. Any of these ends the command there, unless the user has said what to do
// (--replace, --keep, --salvage). All files get the first pass before any gets the second. They are
// not compared with each other: a key that two of them have is found by the second pass.
//
// The second pass sends each key with RESTORE, whose argument is the value as it is encoded in the
// file. Keys are gathered in pipelines, and several workers send them at a time (pass.go), each
// pipeline to the masters of its keys (send.go). Values that are too large for one command are
// built from parts under another name, and then renamed (large.go). So a key is there whole, or not
// at all, whatever ends the command.
//
// A third pass asks for each key (compare.go). A restore compares its value and its time to live.
// An import only looks whether it exists, and only in a cluster that evicts keys.
//
// Functions come before the keys, and users after them (users.go). A command that was interrupted
// is repeated with --keep, which loads what is missing, or with --replace.
package load

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidwall/resp"
	"github.com/urfave/cli/v3"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	largeWorkers = 3
	// oneCommandBytes is the largest value that is sent with one command, in the file or expanded.
	// A write that takes longer holds up the others of its group.
	oneCommandBytes = 8 << 20
	// streamBytes limits the payload of a stream. It is higher because only RESTORE preserves all
	// of a stream's state. The server limits a write command to 60 MiB.
	streamBytes = 59 << 20
	// expandedStreamBytes is what the server lets the payload of a RESTORE expand to. It counts
	// elementBytes for each element, besides its content (fsm/command/work.go).
	expandedStreamBytes = 1 << 30
	elementBytes        = 32
	// namedKeys is how many keys an error message lists.
	namedKeys = 10
)

// job is one run of import or restore: its command line, and the files that it loads.
type job struct {
	access  access.Access
	replace bool
	keep    bool
	salvage bool
	only    []slotmap.Range // the slots of --slots; nil: all

	target    *target
	clusterMs int64 // the cluster's time at connect; 0 if it does not tell
	progress  *show.Progress
	files     []*importer
	size      int64 // of all files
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

// connect asks the cluster who has which slots, and what time it is.
func (j *job) connect(ctx context.Context) error {
	j.target = &target{access: &j.access, seeds: j.access.Addrs}
	err := j.target.refresh(ctx)
	if access.IsSilent(err) {
		return fmt.Errorf("%w: name a node of the cluster with --addr HOST:PORT", err)
	} else if err != nil {
		return err
	}
	if now, _ := j.access.Call(ctx, j.target.nodes()[0], "TIME"); len(now.Array()) == 2 {
		j.clusterMs = int64(now.Array()[0].Integer())*1000 + int64(now.Array()[1].Integer())/1000
	}
	return nil
}

// importLimits are the largest sizes, in bytes, that are sent with a single RESTORE.
type importLimits struct{ value, stream, expandedStream int }

// importer loads one file.
type importer struct {
	*job
	limits importLimits
	file   *io.SectionReader
	name   string          // of the file, in messages
	slots  []slotmap.Range // to load; nil: all
	before int64           // the size of the job's earlier files
	began  time.Time

	functions []string // the codes of the libraries
	found     int64    // unexpired keys that the first pass found
	damage    error    // the damage that the first pass found, with --salvage

	loaded, kept, expired, leftOut atomic.Int64
}

// add adds a file, of which the keys in slots are to be loaded; nil means all.
func (j *job) add(file *io.SectionReader, name string, slots []slotmap.Range) *importer {
	im := &importer{
		job: j, file: file, name: name, slots: slots, before: j.size, began: time.Now(),
		limits: importLimits{oneCommandBytes, streamBytes, expandedStreamBytes},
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
	memory [slotmap.SlotCount]int64 // the least that the keys of each slot will take, in bytes
}

// beginCheck makes sure that masters serve the slots of all files.
func (j *job) beginCheck(ctx context.Context) (*findings, error) {
	var slots []slotmap.Range
	for _, im := range j.files {
		if slots = append(slots, im.slots...); im.slots == nil {
			slots = append(slots, allSlots...)
		}
	}
	if err := j.target.serves(ctx, slots); err != nil {
		return nil, err
	}
	return &findings{empty: j.target.isEmpty(ctx)}, nil
}

// check is the first pass.
func (im *importer) check(ctx context.Context, f *findings) error {
	note := func(r *request, exists bool) {
		if exists {
			f.busy.add(r.key)
		}
	}
	return im.pass(ctx, "Checking", &checkPass{importer: im, findings: f}, onExists(note))
}

// refusal is the error for keys that exist; nil if there are none. whose says where they are from.
func (f *findings) refusal(whose string, keys int64) error {
	if f.busy.n == 0 {
		return nil
	}
	return fmt.Errorf("the cluster has %d of %s %d keys already: "+
		"--replace overwrites them, --keep leaves them as they are: %s", f.busy.n, whose, keys, &f.busy)
}

func existsRequest(v rdb.Value) *request {
	return newRequest(v.DB, v.Name, "EXISTS", v.Name)
}

// onExists returns a handler for the answers to EXISTS.
func onExists(f func(r *request, exists bool)) answered {
	return func(r *request, answer resp.Value) error {
		if answer.Type() == resp.Error {
			return fmt.Errorf("asking for key %q: %s", r.key, answer)
		}
		f(r, answer.Integer() != 0)
		return nil
	}
}

// checkPass is the handler of the first pass.
type checkPass struct {
	*importer
	*findings
	asking
}

func (*checkPass) payloadBytes() int { return 0 }

func (c *checkPass) Function(code []byte) error {
	c.functions = append(c.functions, string(code))
	return nil
}

func (c *checkPass) Value(v rdb.Value) error {
	if c.leavesOut(v) || c.isExpired(v) {
		return c.pipelines.ctx.Err()
	}
	c.found++
	c.memory[slotmap.KeySlot(v.Name)] += leastMemory(v)
	if v.DB > c.lastDB {
		c.lastDB = v.DB
		if err := c.target.hasDatabase(c.pipelines.ctx, v.DB); err != nil {
			return err
		}
	}
	if c.empty || c.replace || c.keep {
		return c.pipelines.ctx.Err()
	}
	return c.pipelines.add(existsRequest(v))
}

// isExpired reports whether a key's time has passed. Redis, too, leaves these out when it loads a
// file. This machine's clock may be ahead, so the cluster's has to agree.
func (im *importer) isExpired(v rdb.Value) bool {
	return v.ExpireMs != 0 && v.ExpireMs <= im.began.UnixMilli() &&
		(im.clusterMs == 0 || v.ExpireMs <= im.clusterMs)
}

// load is the second pass.
func (im *importer) load(ctx context.Context) error {
	l := &loadPass{importer: im}
	return im.pass(ctx, "Loading", l, l.restored)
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

// loadFunctions gives the cluster libraries: all of them, or none.
func (j *job) loadFunctions(ctx context.Context, functions []string) error {
	if len(functions) == 0 {
		return nil
	}
	policy := "APPEND"
	if j.replace {
		policy = "REPLACE"
	}
	if !j.keep {
		_, err := j.target.ask(ctx, "FUNCTION", "RESTORE", string(rdb.DumpFunctions(functions)), policy)
		if !j.replace && existsAlready(err) {
			return fmt.Errorf("%w: --replace overwrites it on all nodes, --keep leaves it as it is", err)
		}
		return err
	}
	for _, code := range functions {
		if _, err := j.target.ask(ctx, "FUNCTION", "LOAD", code); err != nil && !existsAlready(err) {
			return err
		}
	}
	return nil
}

func existsAlready(err error) bool {
	return err != nil && strings.Contains(err.Error(), "already exists")
}

// loadPass is the handler of the second pass.
type loadPass struct {
	*importer
	pipelines *pipelines
	large     chan rdb.Value // large values; Payload is set only if one RESTORE is to send it
	workers   sync.WaitGroup // the goroutines that load large values
}

func (l *loadPass) start(p *pipelines) {
	l.pipelines, l.large = p, make(chan rdb.Value)
	for range largeWorkers {
		l.workers.Go(func() {
			s := newSender(l.target)
			defer s.close()
			for v := range l.large {
				if err := l.loadLarge(p.ctx, s, v); err != nil {
					p.fail(err)
				}
			}
		})
	}
}

func (l *loadPass) end() {
	close(l.large)
	l.workers.Wait()
}

func (l *loadPass) payloadBytes() int { return l.limits.stream }

func (l *loadPass) Function([]byte) error { return nil }

func (l *loadPass) Value(v rdb.Value) error {
	if l.leavesOut(v) {
		l.leftOut.Add(1)
		return context.Cause(l.pipelines.ctx)
	}
	if l.isExpired(v) {
		l.expired.Add(1)
		return nil
	}
	expanded := v.Expanded + v.Elements*elementBytes
	if v.Payload == nil || max(v.Size, expanded) > int64(l.limits.value) {
		v.Name = bytes.Clone(v.Name)
		if v.Kind == rdb.Stream && expanded <= int64(l.limits.expandedStream) {
			v.Payload = bytes.Clone(v.Payload)
		} else {
			v.Payload = nil
		}
		select {
		case l.large <- v:
			return nil
		case <-l.pipelines.ctx.Done():
			return context.Cause(l.pipelines.ctx)
		}
	}
	return l.pipelines.add(l.restore(v))
}

// restore returns the RESTORE request for a key.
func (l *loadPass) restore(v rdb.Value) *request {
	words := []any{"RESTORE", v.Name, v.ExpireMs, v.Payload, "ABSTTL"}
	if l.replace {
		words = append(words, "REPLACE")
	}
	switch {
	case v.Idle >= 0:
		words = append(words, "IDLETIME", v.Idle)
	case v.Frequency >= 0:
		words = append(words, "FREQ", v.Frequency)
	}
	return newRequest(v.DB, v.Name, words...)
}

// restored handles the answer to RESTORE. BUSYKEY counts as success if an earlier attempt of the
// same request may have created the key.
func (l *loadPass) restored(r *request, answer resp.Value) error {
	switch {
	case isBusy(answer) && l.keep:
		l.kept.Add(1)
	case answer.Type() != resp.Error, r.unsure && isBusy(answer):
		l.loaded.Add(1)
	default:
		return fmt.Errorf("key %q: %s", r.key, answer)
	}
	return nil
}

func isBusy(answer resp.Value) bool { return strings.HasPrefix(answer.String(), "BUSYKEY") }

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
