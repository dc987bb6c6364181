package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/persistence/rdb"
)

// clockSlack is how far the cluster's time may be ahead of this machine's.
const clockSlack = 2 * time.Second

// verifyAll is the third pass, for a cluster that may have evicted keys while they were loaded. It
// fails unless all of them are still there.
func verifyAll(ctx context.Context, to *target, importers []*importer) error {
	if !to.mayEvict(ctx) {
		return nil
	}
	gone := &keyCount{}
	count := func(r *request, exists bool) {
		if !exists && r.lastMs > time.Now().Add(clockSlack).UnixMilli() {
			gone.add(r.key)
		}
	}
	for _, im := range importers {
		err := im.pass(ctx, "Verifying", &verifyPass{importer: im}, onExists(count))
		if _, damaged := errors.AsType[*rdb.Error](err); err != nil && (!damaged || im.damage == nil) {
			return fmt.Errorf("the keys were loaded, but some may have been evicted: %w", err)
		}
	}
	if gone.n > 0 {
		return fmt.Errorf("%d keys were loaded and are gone again, as when the cluster evicts keys. "+
			"Raise maxmemory, and repeat the import with --keep: %s", gone.n, gone)
	}
	return nil
}

// mayEvict reports whether any node has a limit of memory and evicts keys, or does not tell.
func (t *target) mayEvict(ctx context.Context) bool {
	for _, addr := range t.nodes() {
		c, err := t.access.dial(ctx, addr)
		if err != nil {
			return true
		}
		info, err := c.Text("INFO", "memory")
		c.Close()
		if err != nil ||
			infoField(info, "maxmemory") != "0" && infoField(info, "maxmemory_policy") != "noeviction" {
			return true
		}
	}
	return false
}

// verifyPass is the handler of the third pass.
type verifyPass struct {
	*importer
	pipelines *pipelines
}

func (v *verifyPass) start(p *pipelines)  { v.pipelines = p }
func (*verifyPass) end()                  {}
func (*verifyPass) Function([]byte) error { return nil }

func (v *verifyPass) Value(key rdb.Value) error {
	if v.leavesOut(key) {
		return v.pipelines.ctx.Err()
	}
	r := newRequest(key.DB, key.Name, "EXISTS", key.Name)
	r.lastMs = key.LastMs
	return v.pipelines.add(r)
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
