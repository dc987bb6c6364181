package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/shardgroup/backup"
	"github.com/redoubtdb/redoubt/slotmap"
)

func TestMain(m *testing.M) { simtest.Main(m) }

// writer sets the keys 0, 1, 2 and so on, which fall into all groups. It sends each only when the
// one before is acknowledged, so every moment of the cluster has a prefix of them.
type writer struct {
	acked atomic.Int64 // how many
	worst atomic.Int64 // the longest time between two acknowledgements
	stop  func()
}

func startWriter(c *sim.Cluster) *writer {
	ctx, cancel := context.WithCancel(context.Background())
	var done sync.WaitGroup
	w := &writer{stop: func() { cancel(); done.Wait() }}
	done.Go(func() {
		cl := client.NewCluster(c.Dial, c.Formed(), sim.RequestTimeout)
		defer cl.Close()
		for last := time.Now(); ctx.Err() == nil; time.Sleep(time.Millisecond) {
			if cl.Do(ctx, "SET", fmt.Sprint(w.acked.Load()), "v").Outcome == client.Done {
				w.acked.Add(1)
				w.worst.Store(max(w.worst.Load(), int64(time.Since(last))))
				last = time.Now()
			}
		}
	})
	time.Sleep(300 * time.Millisecond)
	return w
}

// longestWait returns worst, and resets it.
func (w *writer) longestWait() time.Duration { return time.Duration(w.worst.Swap(0)) }

// backUp makes a backup through a host. If it succeeds it must be a prefix without gaps, that has
// all writes acknowledged before it began, and none that was sent after BEGIN was answered.
func (w *writer) backUp(t *testing.T, c *sim.Cluster, host int, args ...string) (*begun, error) {
	t.Helper()
	before := int(w.acked.Load())
	b, err := begin(c, host, args...)
	if err != nil {
		return nil, err
	}
	defer b.conn.Close()
	after := int(w.acked.Load()) + 1
	keys, err := b.keys(t)
	if err != nil {
		return nil, err
	}
	if len(keys) < before || len(keys) > after {
		t.Errorf("the backup has %d keys, and not from %d to %d", len(keys), before, after)
	}
	for i := range len(keys) {
		if _, ok := keys[fmt.Sprint("0/", i)]; !ok {
			t.Errorf("the backup has a gap: %d keys, but not key %d", len(keys), i)
			break
		}
	}
	return b, nil
}

func (w *writer) mustBackUp(t *testing.T, c *sim.Cluster, host int, args ...string) *begun {
	t.Helper()
	b, err := w.backUp(t, c, host, args...)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// begun is a backup that can be read.
type begun struct {
	backup.Moment
	conn   *client.Conn
	values []string // of all keys, once they are read
}

func begin(c *sim.Cluster, host int, args ...string) (*begun, error) {
	conn, err := client.Open(context.Background(), c.Dial, c.Addr(host), time.Minute)
	if err != nil {
		return nil, err
	}
	b := &begun{conn: conn}
	reply, err := conn.Ask(append([]string{"CLUSTER", "BACKUP", "BEGIN"}, args...)...)
	if err == nil {
		err = json.Unmarshal(reply.Bytes(), &b.Moment)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return b, nil
}

func mustBegin(t *testing.T, c *sim.Cluster, host int) *begun {
	t.Helper()
	b, err := begin(c, host)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(b.conn.Close)
	return b
}

// keys reads all files, and checks that they and the unassigned slots cover each slot once. It
// returns the times of expiry by DATABASE/KEY.
func (b *begun) keys(t *testing.T) (map[string]int64, error) {
	t.Helper()
	all, slots := map[string]int64{}, b.Unassigned
	for i, g := range b.Groups {
		var file bytes.Buffer
		for more := true; more; {
			piece, err := b.conn.Ask("CLUSTER", "BACKUP", "READ", b.ID, strconv.Itoa(i))
			if err != nil {
				return nil, err
			}
			file.Write(piece.Bytes())
			more = len(piece.Bytes()) > 0
		}
		found := &fileKeys{slots: g.Slots, keys: map[string]int64{}}
		if err := rdb.NewReader(&file).Read(found); err != nil {
			t.Errorf("the file of %s: %v", g.Leader, err)
		}
		maps.Copy(all, found.keys)
		slots, b.values = append(slots, g.Slots...), append(b.values, found.values...)
	}
	count := 0
	for _, r := range slots {
		count += r.Len()
	}
	if count != slotmap.SlotCount || slotmap.FormatRanges(slotmap.InOrder(slots)) != "0-16383" {
		t.Errorf("the backup has the slots %v", slots)
	}
	return all, nil
}

// fileKeys is an rdb.Handler that refuses all but the keys of some slots.
type fileKeys struct {
	slots  []slotmap.Range
	keys   map[string]int64
	values []string
}

func (*fileKeys) Aux(name, _ []byte) error         { return fmt.Errorf("a field %q", name) }
func (*fileKeys) ResizeDB(int, int64, int64) error { return nil }
func (*fileKeys) EndKey() error                    { return nil }

func (f *fileKeys) BeginKey(k rdb.Key) error {
	if !slotmap.Contains(f.slots, slotmap.KeySlot(k.Name)) {
		return fmt.Errorf("the key %q is of another group's slot", k.Name)
	}
	f.keys[fmt.Sprintf("%d/%s", k.DB, k.Name)] = k.ExpireMs
	return nil
}

func (f *fileKeys) Element(e rdb.Element) error {
	f.values = append(f.values, string(e.A))
	return nil
}
