package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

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
		err := im.pass(ctx, "Verifying", &existsPass{importer: im}, onExists(count))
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
