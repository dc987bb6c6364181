package follow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/target"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/resp/client"
)

const (
	// inDoubt is the offset up to which the commands for a key in doubt are skipped.
	inDoubt = math.MaxInt64
	// fetchKeys is how many keys are asked for in one pipeline.
	fetchKeys = 128
	// After a fetch the source is left alone for restFactor times as long, within these bounds,
	// unless dueKeys are in doubt. The lower bound does not hold while a client is in WAIT.
	restFactor       = 4
	minRest, maxRest = 100 * time.Millisecond, 5 * time.Second
	dueKeys          = 50_000
	// maxDoubts bounds the keys of a shard that are in doubt or ahead.
	maxDoubts = 4_000_000
)

// errNoAnswer is returned when the source cannot be asked now.
var errNoAnswer = errors.New("the source does not answer")

// key is a key and its database.
type key struct {
	db   int
	name string
}

// doubts are the keys that are in doubt, or ahead.
type doubts struct {
	until     map[key]int64 // the offset up to which a key's commands are skipped
	open      []key         // those in doubt
	functions bool          // the libraries are in doubt
	due       time.Time     // of the next fetch
	dueAsked  time.Time     // the same, if the master waits for an acknowledgement
	furthest  int64         // no key is ahead beyond this offset
	kept      int           // how many keys forget has last left
}

func (d *doubts) any() bool { return len(d.open) > 0 || d.functions }

func (d *doubts) areDue(hurry, asked bool) bool {
	return d.any() && (hurry || len(d.open) >= dueKeys || d.idleTime(asked) <= 0)
}

// idleTime returns how long the applier may wait for the stream.
func (d *doubts) idleTime(asked bool) time.Duration {
	switch {
	case !d.any():
		return tick
	case asked:
		return min(tick, time.Until(d.dueAsked))
	}
	return min(tick, time.Until(d.due))
}

// skip reports whether one of the keys must not get the command that ends at offset.
func (d *doubts) skip(keys []keyOf, offset int64) bool {
	return len(d.until) > 0 && slices.ContainsFunc(keys, func(k keyOf) bool {
		return d.until[key{k.db, string(k.name)}] >= offset
	})
}

func (d *doubts) add(k keyOf) {
	if d.until[key{k.db, string(k.name)}] != inDoubt {
		k := key{k.db, string(k.name)}
		d.until[k], d.open = inDoubt, append(d.open, k)
	}
}

// reopen puts the keys in doubt that are ahead of offset.
func (d *doubts) reopen(offset int64) {
	for k, until := range d.until {
		if until >= offset && until != inDoubt {
			d.until[k], d.open = inDoubt, append(d.open, k)
		}
	}
}

// forget drops keys that the stream has reached.
func (d *doubts) forget(offset int64) error {
	if len(d.until) > 2*d.kept || len(d.until) > maxDoubts ||
		len(d.until) > len(d.open) && offset > d.furthest {
		left := map[key]int64{} // a map keeps the memory of what is deleted
		for k, until := range d.until {
			if until > offset {
				left[k] = until
			}
		}
		d.until, d.kept = left, len(left)
	}
	if len(d.until) > maxDoubts {
		return fmt.Errorf("over %d keys had to be fetched anew before the stream had caught up: "+
			"follow at a time with fewer writes", maxDoubts)
	}
	return nil
}

// doubtWritten puts the keys in doubt that a command writes which ends at offset and does not run,
// unless they are ahead of it. a.keys are its keys.
func (a *applier) doubtWritten(spec *command.Spec, args [][]byte, offset int64) {
	keys := a.keys
	if len(keys) > 1 && otherDatabase(args) == nil {
		var written []keyOf
		for _, use := range spec.KeyUses(args) {
			if use.Write {
				written = append(written, keyOf{keys[0].db, args[use.At]})
			}
		}
		if written != nil {
			keys = written
		}
	}
	for i := range keys {
		if !a.doubts.skip(keys[i:i+1], offset) {
			a.doubts.add(keys[i])
		}
	}
}

// checkID acts on a new replication id: what was fetched may never have reached the new master.
func (a *applier) checkID() {
	id := a.history.id.Load()
	if id != a.id && *id != *a.id {
		a.doubts.reopen(a.offset)
		a.doubts.functions = a.doubts.functions || a.libraries.has(a.shard)
	}
	a.id = id
}

// mend fetches what is in doubt. If the source cannot give it now, it stays in doubt.
func (a *applier) mend(ctx context.Context) error {
	d, began := &a.doubts, time.Now()
	file, err := newScratch()
	if err != nil {
		return err
	}
	defer file.close()
	offsets, err := a.fetchAll(ctx, d.open, file)
	var libraries map[string]string
	if err == nil && d.functions {
		libraries, err = a.fetchLibraries(ctx)
	}
	rest := min(maxRest, restFactor*time.Since(began))
	d.due, d.dueAsked = time.Now().Add(max(minRest, rest)), time.Now().Add(rest)
	if err != nil {
		d.dueAsked = d.due
		if a.source.close(); isFinal(err) {
			return fmt.Errorf("the source: %w", err)
		}
		if ctx.Err() == nil { // else the end has closed the connection
			a.complain(fmt.Errorf("fetching keys: %w", err))
		}
		return nil
	}
	if d.functions {
		if err := a.libraries.set(ctx, a.shard, libraries); err != nil {
			return err
		}
	}
	if err := a.overwrite(ctx, d.open, file); err != nil {
		return err
	}
	for i, k := range d.open {
		d.until[k], d.furthest = offsets[i], max(d.furthest, offsets[i])
	}
	a.fetched.Add(int64(len(d.open)))
	d.open, d.functions = nil, false
	return nil
}

// fetchAll writes those of the keys that the source has into an RDB file, and returns for each key
// the offset at which it was read.
//
// DUMP hides a key that has expired at the source, and so that key is removed here. That is right
// only because the commands up to that offset are skipped; later ones can only delete it.
func (a *applier) fetchAll(ctx context.Context, keys []key, file *scratch) ([]int64, error) {
	old, w := a.seen.Load().old, rdb.NewWriter(file)
	var offsets []int64
	for part := range slices.Chunk(keys, fetchKeys) {
		var request []byte
		for _, k := range part {
			request = appendFetch(request, keyReads(k, old))
		}
		c, err := a.send(ctx, request)
		if err != nil {
			return nil, err
		}
		for _, k := range part {
			answers, at, err := receiveFetch(c, len(keyReads(k, old)), *a.id)
			if err != nil {
				return nil, err
			}
			offsets = append(offsets, at)
			if expireMs, exists := expiry(answers[2:]); exists && !answers[1].IsNull() {
				if err := w.Dumped(k.db, []byte(k.name), expireMs, answers[1].Bytes()); err != nil {
					return nil, fmt.Errorf("DUMP %q: %w: %w", k.name, err, errRefused)
				}
			}
		}
	}
	if w.IsEmpty() {
		return offsets, nil
	}
	return offsets, w.Footer()
}

// keyReads returns the commands that read a key and its time. Redis 6.2 has no PEXPIRETIME.
func keyReads(k key, old bool) [][]string {
	reads := [][]string{{"SELECT", strconv.Itoa(k.db)}, {"DUMP", k.name}}
	if old {
		return append(reads, []string{"PTTL", k.name}, []string{"TIME"})
	}
	return append(reads, []string{"PEXPIRETIME", k.name})
}

// expiry reads the answers about a key's time. ms is 0 for a key that does not expire.
func expiry(answers []resp.Value) (ms int64, exists bool) {
	ms = int64(answers[0].Integer())
	if ms < 0 {
		return 0, ms == -1
	}
	if now := answers[len(answers)-1].Array(); len(now) == 2 {
		ms += int64(now[0].Integer())*1000 + int64(now[1].Integer())/1000
	}
	return ms, true
}

// appendFetch appends a transaction of some reads and of the question for the offset.
func appendFetch(request []byte, reads [][]string) []byte {
	request = client.AppendCommand(request, "MULTI")
	for _, words := range reads {
		request = client.AppendCommand(request, words...)
	}
	request = client.AppendCommand(request, "INFO", "replication")
	return client.AppendCommand(request, "EXEC")
}

// receiveFetch returns the answers to the reads of appendFetch, and their offset. They count only
// if they are from the master of the given replication id, unless that is "".
func receiveFetch(c *client.Conn, reads int, id string) (
	answers []resp.Value, offset int64, err error,
) {
	var last client.Reply
	for range reads + 3 {
		last = c.Receive()
		if err = cmp.Or(err, last.Err); client.Broken(last) {
			break
		}
	}
	answers = last.Value.Array()
	if i := slices.IndexFunc(answers, isError); i >= 0 {
		err = cmp.Or(err, answers[i].Error())
	}
	if err != nil || len(answers) != reads+1 {
		return nil, 0, cmp.Or(err, errors.New("EXEC has too few answers"))
	}
	v := parseInfo(answers[reads].String())
	if id != "" && (!v.master || v.id != id) {
		return nil, 0, errors.New("the master has changed")
	}
	return answers[:reads], v.offset, nil
}

// checkRights fetches a key at the start, so that a missing right does not show hours later.
func (s *shard) checkRights(ctx context.Context) error {
	a := &applier{shard: s}
	defer a.source.close()
	reads := keyReads(key{0, "redoubt-follow{" + target.TagOf(s.slots[0].Start) + "}"},
		s.seen.Load().old)
	c, err := a.send(ctx, appendFetch(nil, reads))
	if err == nil {
		_, _, err = receiveFetch(c, len(reads), "")
	}
	return err
}

// sourceConn is an applier's connection to the master of its shard.
type sourceConn struct {
	conn *client.Conn
	addr string
	stop func() bool
}

func (s *sourceConn) close() {
	if s.conn != nil {
		s.stop()
		s.conn.Close()
		s.conn = nil
	}
}

// send sends commands to the shard's master. The caller receives the answers, or closes a.source.
func (a *applier) send(ctx context.Context, request []byte) (*client.Conn, error) {
	s, addr := &a.source, a.seen.Load().addr
	if s.conn == nil || s.addr != addr {
		s.close()
		c, err := a.from.DialWithin(ctx, addr, probeTimeout)
		if err != nil {
			return nil, err
		}
		*s = sourceConn{c, addr, context.AfterFunc(ctx, c.Close)}
	}
	if err := s.conn.Send(request, 2*access.CallTimeout).Err; err != nil {
		s.close()
		return nil, err
	}
	return s.conn, nil
}
