package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// Ledger is clients that create, change and delete keys all the time. Each key has one writer, who
// knows what it holds, so that every answer can be checked, and in the end what there is and what
// there is not. A key with a command of unknown outcome is left alone from then on.
type Ledger struct {
	cluster *Cluster
	stop    chan struct{}
	once    sync.Once
	wg      sync.WaitGroup

	mu    sync.Mutex // guards the rest
	keys  []*entry
	wrong []string
	acked int
	worst time.Duration
	fails []string // refusals other than MOVED, which the clients follow
	kept  []unchangedKey
}

// entry is one key. A counter holds a number, a list the numbers from 1 on.
type entry struct {
	name string
	list bool
	may  []int // what it may hold, 0: there is no such key
}

// keysPerWriter is how many keys a client works with at a time.
const keysPerWriter = 40

// StartLedger starts n clients, after it has written the unchanged keys.
func StartLedger(c *Cluster, n int, seed uint64) *Ledger {
	l := &Ledger{cluster: c, stop: make(chan struct{})}
	conn := client.NewCluster(c.Dial, c.Formed(), TrafficTimeout)
	defer conn.Close()
	var err error
	if l.kept, err = keep(conn); err != nil {
		l.complain("the unchanged keys could not be written: %v", err)
	}
	for i := range n {
		rng := rand.New(rand.NewPCG(seed, uint64(i)))
		l.wg.Go(func() { l.run(i, rng) })
	}
	c.Loads = append(c.Loads, l)
	return l
}

// Stop ends the clients.
func (l *Ledger) Stop() {
	l.once.Do(func() { close(l.stop) })
	l.wg.Wait()
}

func (l *Ledger) run(id int, rng *rand.Rand) {
	conn := client.NewCluster(l.cluster.Dial, l.cluster.Formed(), TrafficTimeout)
	defer conn.Close()
	mine, last := make([]*entry, keysPerWriter), time.Now()
	for n := 0; l.cluster.Pace.Think(rng, l.stop); n++ {
		i := rng.IntN(len(mine))
		if mine[i] == nil {
			mine[i] = l.open(fmt.Sprintf("ledger:%d:%d", id, n), i%2 == 0)
		}
		outcome := l.step(conn, mine[i], rng.IntN(4) == 0)
		if outcome == client.Unknown {
			mine[i] = nil
		}
		l.mu.Lock()
		if outcome == client.Done {
			l.acked++
			l.worst = max(l.worst, time.Since(last))
			last = time.Now()
		}
		l.mu.Unlock()
	}
}

func (l *Ledger) open(name string, list bool) *entry {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := &entry{name: name, list: list, may: []int{0}}
	l.keys = append(l.keys, e)
	return e
}

// step makes the key longer or higher by one, or deletes it.
func (l *Ledger) step(conn *client.Cluster, e *entry, remove bool) client.Outcome {
	now := e.may[0]
	next, want, words := now+1, now+1, []string{"INCR", e.name}
	switch {
	case remove:
		next, want, words = 0, min(now, 1), []string{"DEL", e.name}
	case e.list:
		words = []string{"RPUSH", e.name, strconv.Itoa(next)}
	}
	r := conn.Do(context.Background(), words...)
	l.mu.Lock()
	defer l.mu.Unlock()
	switch r.Outcome {
	case client.Failed:
		l.fails = append(l.fails, r.Err.Error())
	case client.Unknown:
		e.may = append(e.may, next)
	case client.Done:
		e.may = []int{next}
		if got := r.Value.Integer(); got != want {
			l.complain("%v was answered with %d, not %d", words, got, want)
		}
	}
	return r.Outcome
}

// complain notes something that can never be right. The lock is held.
func (l *Ledger) complain(format string, a ...any) {
	l.wrong = append(l.wrong, fmt.Sprintf(format, a...))
}

// Acked is how many commands have been acknowledged so far.
func (l *Ledger) Acked() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.acked
}

// Refused is why commands were refused that may have been expected to run.
func (l *Ledger) Refused() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.fails)
}

// Worst is the longest time that a client had to wait between two answers since it was asked last.
func (l *Ledger) Worst() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer func() { l.worst = 0 }()
	return l.worst
}

// Check ends the clients, reads all keys, and returns what is wrong and how many keys there are.
// The cluster has to be whole.
func (l *Ledger) Check() (wrong []string, keys int) {
	l.Stop()
	conn := client.NewCluster(l.cluster.Dial, l.cluster.Formed(), RequestTimeout)
	defer conn.Close()
	for _, e := range l.keys {
		got, err := e.read(conn)
		if err != nil || !slices.Contains(e.may, got) {
			l.complain("%s holds %d (%v), not one of %v", e.name, got, err, e.may)
		}
		keys += min(got, 1)
	}
	for _, k := range l.kept {
		now, err := lookAt(conn, k.name)
		if why := k.differs(now); err != nil || why != "" {
			l.complain("%s (%v)", why, err)
		}
	}
	return l.wrong, keys + len(l.kept)
}

// read returns what the key holds.
func (e *entry) read(conn *client.Cluster) (int, error) {
	if !e.list {
		r := conn.Do(context.Background(), "GET", e.name)
		if r.Err != nil || r.Nil() {
			return 0, r.Err
		}
		return strconv.Atoi(r.Value.String())
	}
	r := conn.Do(context.Background(), "LRANGE", e.name, "0", "-1")
	if r.Err != nil {
		return 0, r.Err
	}
	var got, want []string
	for i, v := range r.Value.Array() {
		got, want = append(got, v.String()), append(want, strconv.Itoa(i+1))
	}
	if !slices.Equal(got, want) {
		return -1, fmt.Errorf("sim: the list is %s", strings.Join(got, " "))
	}
	return len(got), nil
}

// TrafficTimeout is how long a client of a Ledger, or of a schedule, waits for one answer.
const TrafficTimeout = 3 * time.Second
