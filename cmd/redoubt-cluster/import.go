package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How the keys of an RDB file get into a running cluster.
//
// The file is read twice. The first pass writes nothing: it finds damage, what the cluster could
// not take, and keys that the cluster has already. Any of these ends the import there, unless the
// user has said what to do (--replace, --keep, --salvage).
//
// The second pass sends each key with RESTORE, whose argument is the value as it is encoded in the
// file. Keys are gathered in pipelines, and several workers send them at a time, each pipeline to
// the masters of its keys (import_send.go). Values that are too large for one command are built
// from parts under another name, and then renamed (import_large.go). So a key is there whole, or
// not at all, whatever ends the import.
//
// Of several files, all get the first pass before any gets the second. They are not compared with
// each other: a key that two of them have is found by the second pass.
//
// A cluster that evicts keys may not keep what it was sent. There a third pass asks for each key
// (import_verify.go).
//
// An import that was interrupted is repeated with --keep, which loads what is missing, or with
// --replace.

const (
	importWorkers    = 12
	largeWorkers     = 3
	pipelineBytes    = 256 << 10
	pipelineRequests = 256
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
	// namedKeys is how many already existing keys the error message lists.
	namedKeys = 10
	// quietProgress is the time between two lines about progress where there is no terminal.
	quietProgress = 10 * time.Second
)

// importOptions is the command line of import.
type importOptions struct {
	paths   []string // of RDB files, or of directories
	addrs   addresses
	access  access
	replace bool
	keep    bool
	salvage bool
	only    []slotmap.Range // the slots of --slots; nil: all
}

// addresses is the value of -addr, which may be repeated or hold a comma-separated list.
type addresses []string

func (a *addresses) String() string { return strings.Join(*a, ",") }

func (a *addresses) Set(text string) error {
	for addr := range strings.SplitSeq(text, ",") {
		// redis-cli and CLUSTER NODES write IPv6 addresses without brackets.
		if i := strings.LastIndex(addr, ":"); i > 0 && net.ParseIP(addr[:i]) != nil {
			addr = net.JoinHostPort(addr[:i], addr[i+1:])
		}
		*a = append(*a, addr)
	}
	return nil
}

// complete checks the addresses, and applies the default.
func (a *addresses) complete() error {
	for _, addr := range *a {
		if _, _, err := net.SplitHostPort(addr); err != nil {
			return fmt.Errorf("-addr: %q is not HOST:PORT", addr)
		}
	}
	if len(*a) == 0 {
		*a = addresses{fmt.Sprintf("127.0.0.1:%d", defaultPort)}
	}
	return nil
}

func (o *importOptions) addSlots(text string) error {
	if text == "" {
		return errors.New("no slots are named")
	}
	slots, err := slotmap.ParseRanges(text)
	o.only = slotmap.InOrder(append(o.only, slots...))
	return err
}

func parseImport(args []string) (o *importOptions, err error) {
	o = &importOptions{}
	f := flag.NewFlagSet("import FILE... | DIRECTORY...", flag.ContinueOnError)
	f.Var(&o.addrs, "addr", "HOST:PORT of a node; several may be given (default 127.0.0.1:7000)")
	f.BoolVar(&o.replace, "replace", false, "overwrite keys, functions and users that exist")
	f.BoolVar(&o.keep, "keep", false, "leave keys, functions and users that exist as they are")
	f.BoolVar(&o.salvage, "salvage", false, "load data that are damaged, or may lack writes")
	f.Func("slots", "load only the keys of these slots, such as 0-5460,6000", o.addSlots)
	o.access.flags(f)
	for { // flags may come before and after the files
		if err := parseFlags(f, args); err != nil {
			return nil, err
		}
		if args = f.Args(); len(args) == 0 {
			break
		}
		o.paths, args = append(o.paths, args[0]), args[1:]
	}
	switch {
	case len(o.paths) == 0:
		return nil, errors.New("import needs an RDB file, or the directories of stopped nodes: " +
			"import FILE... --addr HOST:PORT")
	case o.replace && o.keep:
		return nil, errors.New("--replace and --keep exclude each other")
	}
	if err := o.addrs.complete(); err != nil {
		return nil, err
	}
	return o, o.access.complete()
}

// runImport implements the import command.
func runImport(args []string) error {
	o, err := parseImport(args)
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	directories, err := areDirectories(o.paths)
	if err != nil {
		return err
	}
	to := &target{access: &o.access, seeds: o.addrs}
	err = to.refresh(ctx)
	if dial := (*net.OpError)(nil); errors.As(err, &dial) && dial.Op == "dial" {
		return fmt.Errorf("%w: name a node of the cluster with --addr HOST:PORT", err)
	}
	if err != nil {
		return err
	}
	if directories {
		return importDirectories(ctx, o, to)
	}
	var importers []*importer
	for _, path := range o.paths {
		im, err := newImporter(o, to, path, path)
		if err != nil {
			return err
		}
		defer im.file.Close()
		importers = append(importers, im)
	}
	return o.importAll(ctx, to, importers, nil)
}

// areDirectories reports whether the paths are directories, or else regular files.
func areDirectories(paths []string) (directories bool, err error) {
	for i, path := range paths {
		info, err := os.Stat(path)
		switch {
		case err != nil:
			return false, err
		case !info.IsDir() && !info.Mode().IsRegular():
			return false, fmt.Errorf("%s is no regular file: it has to be read twice", path)
		case i > 0 && info.IsDir() != directories:
			return false, fmt.Errorf("%s, %s: import takes either files or directories", paths[0], path)
		}
		directories = info.IsDir()
	}
	return directories, nil
}

// importAll checks all files, and then loads them, with the given libraries of functions and their
// own. The files of one cluster have the same libraries, so each is loaded once.
func (o *importOptions) importAll(
	ctx context.Context, to *target, importers []*importer, functions []string,
) error {
	for _, im := range importers {
		if err := im.check(ctx); err != nil {
			return fmt.Errorf("nothing was loaded: %w", err)
		}
		for _, code := range im.functions {
			if !slices.Contains(functions, code) {
				functions = append(functions, code)
			}
		}
		im.functions, im.named = nil, len(importers) > 1 || im.name != im.file.Name()
	}
	if err := o.loadFunctions(ctx, to, functions); err != nil {
		return fmt.Errorf("nothing was loaded: %w", err)
	}
	for i, im := range importers {
		if i == 0 {
			im.functions = functions // for its report
		}
		if err := im.load(ctx); err != nil {
			return err
		}
	}
	return verifyAll(ctx, to, importers)
}

// importLimits are the largest sizes, in bytes, that are sent with a single RESTORE.
type importLimits struct{ value, stream, expandedStream int }

// importer is the import of one file.
type importer struct {
	*importOptions
	limits importLimits
	file   *os.File
	name   string          // of the file, in messages
	named  bool            // the report begins with the name
	slots  []slotmap.Range // to load; nil: all
	size   int64
	target *target
	began  time.Time

	functions []string // the codes of the libraries
	found     int64    // unexpired keys that the first pass found
	damage    error    // the damage that the first pass found, with --salvage

	loaded, kept, expired, leftOut atomic.Int64
}

// newImporter opens a file; the caller closes it.
func newImporter(o *importOptions, to *target, path, name string) (*importer, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return &importer{
		importOptions: o, file: file, name: name, slots: o.only, size: info.Size(), target: to,
		began: time.Now(), limits: importLimits{oneCommandBytes, streamBytes, expandedStreamBytes},
	}, nil
}

// leavesOut reports whether a key is outside the slots to load.
func (im *importer) leavesOut(v rdb.Value) bool {
	return im.slots != nil && !slotmap.Contains(im.slots, slotmap.KeySlot(v.Name))
}

// check is the first pass.
func (im *importer) check(ctx context.Context) error {
	empty, err := im.target.isEmpty(ctx)
	if err != nil {
		return err
	}
	c := &checkPass{importer: im, asks: !im.replace && !im.keep && !empty}
	busy := &keyCount{}
	err = im.pass(ctx, "Checking", c, onExists(func(r *request, exists bool) {
		if exists {
			busy.add(r.key)
		}
	}))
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
	case busy.n > 0:
		return fmt.Errorf("%s: the cluster has %d of the file's %d keys already: "+
			"--replace overwrites them, --keep leaves them as they are: %s",
			im.name, busy.n, im.found, busy)
	}
	return nil
}

// existsPass asks for each key that is to be loaded. It is the handler of the third pass.
type existsPass struct {
	*importer
	pipelines *pipelines
}

func (e *existsPass) start(p *pipelines)  { e.pipelines = p }
func (*existsPass) end()                  {}
func (*existsPass) Function([]byte) error { return nil }

func (e *existsPass) Value(v rdb.Value) error {
	if e.leavesOut(v) {
		return e.pipelines.ctx.Err()
	}
	return e.pipelines.add(existsRequest(v))
}

func existsRequest(v rdb.Value) *request {
	r := newRequest(v.DB, v.Name, "EXISTS", v.Name)
	r.lastMs = v.LastMs
	return r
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
	existsPass
	asks   bool // send EXISTS for each key
	lastDB int
}

func (c *checkPass) Function(code []byte) error {
	c.functions = append(c.functions, string(code))
	return nil
}

func (c *checkPass) Value(v rdb.Value) error {
	if c.leavesOut(v) || c.isExpired(v) {
		return c.pipelines.ctx.Err()
	}
	c.found++
	if v.DB > c.lastDB {
		c.lastDB = v.DB
		if err := c.target.hasDatabase(c.pipelines.ctx, v.DB); err != nil {
			return err
		}
	}
	if !c.asks {
		return c.pipelines.ctx.Err()
	}
	return c.pipelines.add(existsRequest(v))
}

// isExpired reports whether a key's time has passed. Redis, too, leaves these out when it loads a
// file.
func (im *importer) isExpired(v rdb.Value) bool {
	return v.ExpireMs != 0 && v.ExpireMs <= im.began.UnixMilli()
}

// load is the second pass.
func (im *importer) load(ctx context.Context) error {
	l := &loadPass{importer: im}
	err := im.pass(ctx, "Loading", l, l.restored)
	if damaged := (*rdb.Error)(nil); im.damage != nil && errors.As(err, &damaged) {
		fmt.Printf("%s: %v. What stands before that was loaded, and may be damaged or outdated\n",
			im.name, im.damage)
		err = nil
	}
	took := time.Since(im.began).Round(10 * time.Millisecond)
	if im.named {
		fmt.Printf("%s: ", im.name)
	}
	fmt.Printf("Loaded %d of %d keys in %v", im.loaded.Load(), im.found, took)
	for _, more := range []struct {
		n    int64
		text string
	}{{im.kept.Load(), "keys there already"}, {im.expired.Load(), "expired keys"},
		{im.leftOut.Load(), "keys of other slots"},
		{int64(len(im.functions)), "libraries of functions"}} {
		if more.n > 0 {
			fmt.Printf(", %s: %d", more.text, more.n)
		}
	}
	fmt.Println()
	switch {
	case ctx.Err() != nil:
		return errors.New("the import was broken off: repeat it with --keep, and it loads the rest")
	case err != nil:
		return fmt.Errorf("the import has ended early: %w. "+
			"Repeat it with --keep, and it loads the rest", err)
	}
	return nil
}

// loadFunctions gives the cluster libraries: all of them, or none.
func (o *importOptions) loadFunctions(ctx context.Context, to *target, functions []string) error {
	if len(functions) == 0 {
		return nil
	}
	policy := "APPEND"
	if o.replace {
		policy = "REPLACE"
	}
	if !o.keep {
		_, err := to.ask(ctx, "FUNCTION", "RESTORE", string(rdb.DumpFunctions(functions)), policy)
		if !o.replace && existsAlready(err) {
			return fmt.Errorf("%w: --replace overwrites it on all nodes, --keep leaves it as it is", err)
		}
		return err
	}
	for _, code := range functions {
		if _, err := to.ask(ctx, "FUNCTION", "LOAD", code); err != nil && !existsAlready(err) {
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
	case answer.Type() != resp.Error, r.unsure && isBusy(answer):
		l.loaded.Add(1)
	case isBusy(answer) && l.keep:
		l.kept.Add(1)
	default:
		return fmt.Errorf("key %q: %s", r.key, answer)
	}
	return nil
}

func isBusy(answer resp.Value) bool { return strings.HasPrefix(answer.String(), "BUSYKEY") }

// pass reads the file once, while workers send the requests that h makes.
func (im *importer) pass(
	ctx context.Context, doing string, h passHandler, answered answered,
) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	p := &pipelines{ctx: ctx, fail: cancel, full: make(chan []*request)}
	h.start(p)
	var workers sync.WaitGroup
	for range importWorkers {
		workers.Go(func() {
			s := newSender(im.target)
			defer s.close()
			for pipeline := range p.full {
				if err := s.send(ctx, pipeline, answered); err != nil {
					cancel(err)
				}
			}
		})
	}
	var at atomic.Int64
	shown := im.showProgress(doing, &at)
	file := &counted{io.NewSectionReader(im.file, 0, im.size), &at}
	err := rdb.NewReader(file).ReadRaw(h, im.limits.stream)
	sent := p.flush()
	close(p.full)
	workers.Wait()
	h.end()
	shown()
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return errors.Join(err, sent)
}

// passHandler turns the contents of the file into requests.
type passHandler interface {
	rdb.RawHandler
	start(*pipelines)
	end() // waits for the handler's own goroutines
}

// pipelines gathers requests for the workers.
type pipelines struct {
	ctx   context.Context
	fail  context.CancelCauseFunc // aborts the pass
	full  chan []*request
	next  []*request
	bytes int
}

func (p *pipelines) add(r *request) error {
	p.next = append(p.next, r)
	p.bytes += len(r.text)
	if len(p.next) < pipelineRequests && p.bytes < pipelineBytes {
		return nil
	}
	return p.flush()
}

func (p *pipelines) flush() error {
	if len(p.next) == 0 {
		return nil
	}
	pipeline := p.next
	p.next, p.bytes = nil, 0
	select {
	case p.full <- pipeline:
		return nil
	case <-p.ctx.Done():
		return context.Cause(p.ctx)
	}
}

// counted notes how much was read.
type counted struct {
	io.Reader
	n *atomic.Int64
}

func (c *counted) Read(b []byte) (int, error) {
	n, err := c.Reader.Read(b)
	c.n.Add(int64(n))
	return n, err
}

// showProgress draws a bar on a terminal, and prints a line now and then elsewhere, until the
// function that it returns is called.
func (im *importer) showProgress(doing string, at *atomic.Int64) (end func()) {
	const percent = 100
	b := bar{total: percent, shows: isTerminal(os.Stdout)}
	every := quietProgress
	if b.shows {
		fmt.Println(doing, im.name)
		every = 2 * pollInterval
	}
	done, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		tick := time.NewTicker(every)
		defer tick.Stop()
		for {
			select {
			case <-done:
				b.draw(int(percent * at.Load() / max(im.size, 1)))
				b.end()
				return
			case <-tick.C:
				now := int(percent * at.Load() / max(im.size, 1))
				if b.draw(now); !b.shows {
					fmt.Printf("%s %s: %d%%\n", doing, im.name, now)
				}
			}
		}
	}()
	return func() { close(done); <-ended }
}
