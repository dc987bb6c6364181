package follow

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/target"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// scanKeys is the COUNT with which the target's keys are listed.
const scanKeys = 10_000

// begin makes the target's keys of the shard's slots those of a history's snapshot.
func (a *applier) begin(ctx context.Context, h *history) error {
	addr, last := a.seen.Load().addr, a.history
	a.leftOut = newLeftOut()
	found, err := a.check(ctx, h.snapshot)
	if err != nil {
		return fmt.Errorf("the snapshot of %s: %w", addr, err)
	}
	if last != nil && *last.id.Load() != h.start.id &&
		2*(found.keys+int64(len(a.leftOut.types))) < last.keys.Load() {
		return fmt.Errorf("%s had %s, and has come back with %d. The cluster may have the only copy, "+
			"so none was deleted", addr, show.Number(last.keys.Load(), "key"), found.keys)
	}
	h.found.Store(found.keys)
	h.keys.CompareAndSwap(0, found.keys)
	a.history, a.id, a.offset, a.db = h, &h.start.id, h.start.offset, -1
	a.doubts = doubts{until: map[key]int64{}, functions: found.functions || a.libraries.has(a.shard)}
	a.batch = batch{from: h.start.offset}
	a.late = a.seen.Load().old
	if a.written.Store(true); last != nil {
		a.say("The stream cannot be continued: loading slots %s anew", slotmap.FormatRanges(a.slots))
	}
	if last != nil || a.replace {
		if err := a.clear(ctx, allDatabases); err != nil {
			return err
		}
	}
	if err := a.load(ctx, h.snapshot, &h.counts); err != nil {
		return err
	}
	h.snapshot.close()
	a.say("Loaded %s of %s", show.Number(h.counts.Loaded.Load(), "key"), addr)
	if list := listLeftOut(a.shard); list != "" {
		a.say("Left out, by type: %s", list)
	}
	h.settled.Store(&position{id: h.start.id}) // no offset counts before the functions are there
	return nil
}

// contents is what check finds in a file.
type contents struct {
	ctx       context.Context
	applier   *applier
	keys      int64
	functions bool
}

func (c *contents) Function([]byte) error {
	c.functions = true
	return nil
}

func (c *contents) Value(v rdb.Value) error {
	if !c.applier.wants(&v) {
		return nil
	}
	c.keys++
	return errors.Join(c.applier.needDatabase(c.ctx, v.DB), c.ctx.Err())
}

// wants reports whether a key is of the shard's slots. A node of Redis Cluster may have others,
// which no client sees.
func (s *shard) wants(v *rdb.Value) bool { return s.has[slotmap.KeySlot(v.Name)] }

// check reads a file, and returns an error if it is damaged or the target cannot take it.
func (a *applier) check(ctx context.Context, file *scratch) (*contents, error) {
	found := &contents{ctx: ctx, applier: a}
	r := rdb.NewReader(file.reader())
	r.Skip = func(k rdb.Lacking) error {
		if a.has[slotmap.KeySlot(k.Name)] {
			a.leftOut.add(k)
		}
		return ctx.Err()
	}
	err := r.ReadRaw(found, 0)
	if err == nil && len(a.leftOut.types) > 0 && !a.skipUnsupported {
		err = fmt.Errorf("there are keys of types that Redoubt lacks (%s): "+
			"--skip-unsupported leaves them out", listLeftOut(a.shard))
	}
	return found, err
}

func (a *applier) load(ctx context.Context, file *scratch, counts *target.Counts) error {
	r := rdb.NewReader(file.reader())
	r.Skip = func(rdb.Lacking) error { return nil } // check has noted them
	return a.target.Load(ctx, r,
		target.Options{Existing: target.Replace, File: file.file, Want: a.wants, Counts: counts})
}

// overwrite gives keys the values that a file has. Those that it lacks are removed.
func (a *applier) overwrite(ctx context.Context, keys []key, file *scratch) error {
	for _, k := range keys {
		a.leftOut.remove(k)
	}
	if file.size > 0 {
		if _, err := a.check(ctx, file); err != nil {
			return err
		}
	}
	deletes := a.target.NewPipelines(ctx, target.Succeeded)
	for _, k := range keys {
		if deletes.Add(target.NewRequest(k.db, []byte(k.name), "DEL", k.name)) != nil {
			break
		}
	}
	if err := deletes.Wait(nil); err != nil || file.size == 0 {
		return err
	}
	return a.load(ctx, file, nil)
}

// clear removes the target's keys of the shard's slots from a database, or from all. Slots may
// change hands there meanwhile, so it goes on until a whole pass finds none.
func (a *applier) clear(ctx context.Context, db int) error {
	for found := 1; found > 0; {
		found = 0
		before := a.target.Masters(a.slots)
		for addr := range before {
			n, err := a.clearNode(ctx, addr, db)
			if errors.Is(err, errNoMaster) && pause(ctx, tick) {
				n, err = 1, a.target.Serves(ctx, a.slots)
			}
			if err != nil {
				return fmt.Errorf("deleting keys: %w", err)
			}
			found += n
		}
		if a.target.Refresh(ctx) == nil && !maps.Equal(before, a.target.Masters(a.slots)) {
			found++
		}
	}
	return nil
}

var errNoMaster = errors.New("the node does not answer as a master")

// clearNode is one pass of clear over one master. It returns how many keys it has found.
func (a *applier) clearNode(ctx context.Context, addr string, only int) (found int, err error) {
	c, err := a.to.Dial(ctx, addr)
	if err != nil {
		return 0, errors.Join(err, errNoMaster)
	}
	defer c.Close()
	defer context.AfterFunc(ctx, c.Close)()
	ask := func(words ...string) client.Reply {
		reply := c.Do(words...)
		if again, _ := target.Judge(reply.Value); again || client.Broken(reply) {
			reply.Err = errNoMaster
		}
		if err == nil {
			err = reply.Err
		}
		return reply
	}
	deletes := a.target.NewPipelines(ctx, target.Succeeded)
	for line := range strings.Lines(ask("INFO", "keyspace").Value.String()) {
		number, _, _ := strings.Cut(strings.TrimPrefix(line, "db"), ":")
		db, noNumber := strconv.Atoi(number)
		if noNumber != nil || only != allDatabases && db != only || ask("SELECT", number).Err != nil {
			continue
		}
		for cursor := ""; cursor != "0" && err == nil; {
			page := ask("SCAN", max(cursor, "0"), "COUNT", strconv.Itoa(scanKeys)).Value.Array()
			if len(page) != 2 {
				break
			}
			cursor = page[0].String()
			for _, name := range page[1].Array() {
				if key := name.Bytes(); err == nil && a.has[slotmap.KeySlot(key)] {
					found++
					err = deletes.Add(target.NewRequest(db, key, "DEL", key))
				}
			}
		}
	}
	return found, deletes.Wait(err)
}

// libraries are those of functions. Each master of the source has its own, and the target gets all.
type libraries struct {
	mu sync.Mutex                   // guards of, and is held while the target is changed
	of map[*shard]map[string]string // the codes, by name
}

// has reports whether a shard has ever had libraries.
func (l *libraries) has(s *shard) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.of[s] != nil
}

// set gives the target a shard's libraries, and deletes those that no shard has any more.
func (l *libraries) set(ctx context.Context, s *shard, codes map[string]string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.of == nil {
		l.of = map[*shard]map[string]string{}
	}
	before, all := l.of[s], map[string]string{}
	l.of[s] = codes
	for _, other := range s.shards {
		maps.Copy(all, l.of[other])
	}
	maps.Copy(all, codes)
	for name := range before {
		if _, stays := all[name]; stays {
			continue
		}
		_, err := s.target.Ask(ctx, "FUNCTION", "DELETE", name)
		if err != nil && !strings.Contains(err.Error(), "not found") {
			return err
		}
	}
	return s.target.LoadFunctions(ctx, slices.Sorted(maps.Values(all)), target.Replace)
}

// fetchLibraries returns the codes of the master's libraries, by name.
func (a *applier) fetchLibraries(ctx context.Context) (map[string]string, error) {
	c, err := a.send(ctx, appendFetch(nil, [][]string{{"FUNCTION", "LIST", "WITHCODE"}}))
	if err != nil {
		return nil, err
	}
	answers, _, err := receiveFetch(c, 1, *a.id)
	if err != nil {
		return nil, err
	}
	codes := map[string]string{}
	for _, library := range answers[0].Array() {
		fields := map[string]string{}
		for pair := range slices.Chunk(library.Array(), 2) {
			fields[pair[0].String()] = pair[len(pair)-1].String()
		}
		codes[fields["library_name"]] = fields["library_code"]
	}
	return codes, nil
}
