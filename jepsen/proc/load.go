package proc

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// Load is clients that write to a cluster of processes and remember what was
// acknowledged: each SETs fresh keys and INCRs a counter of its own. AddAllTypes
// adds clients that write to collections too.
type Load struct {
	addrs   []string
	timeout time.Duration
	stop    chan struct{}
	once    sync.Once // guards the close of stop
	wg      sync.WaitGroup

	mu      sync.Mutex // guards what follows
	writers []*writer
}

// writer is one client's account.
type writer struct {
	counter        string
	prefix         string        // of the keys that it SETs
	pause          time.Duration // between two writes
	collections    []*collection
	acked, unknown int
	highest        int
	attempts       int
	keys           []string
	unknownKeys    []string // whose SET may have run
	wrong          []string
	gap            time.Duration // longest time between two acknowledged writes
}

// StartLoad starts n clients.
func StartLoad(c *Cluster, n int, timeout time.Duration) *Load {
	l := &Load{addrs: c.Addrs(), timeout: timeout, stop: make(chan struct{})}
	for i := range n {
		w := &writer{counter: fmt.Sprintf("counter:%d", i), prefix: fmt.Sprintf("key:%d:", i)}
		l.writers = append(l.writers, w)
		l.wg.Go(func() { l.run(w) })
	}
	c.loads = append(c.loads, l)
	return l
}

// failurePause keeps a client from storming a cluster that is electing.
const failurePause = 10 * time.Millisecond

func (l *Load) run(w *writer) {
	c := client.NewCluster(Dial, l.addrs, l.timeout)
	defer c.Close()
	last := time.Now()
	for n := 0; ; n++ {
		select {
		case <-l.stop:
			return
		default:
		}
		r, note := w.write(c, n)
		l.mu.Lock()
		w.attempts++
		note()
		pause := failurePause
		if r.Outcome == client.Done {
			now := time.Now()
			w.gap = max(w.gap, now.Sub(last))
			last, pause = now, w.pause
		}
		l.mu.Unlock()
		if pause > 0 {
			select {
			case <-l.stop:
				return
			case <-time.After(pause):
			}
		}
	}
}

// write sends a client's nth write: INCR, SET and an addition to each collection take turns. It
// returns the answer, and a function that enters it into the account.
func (w *writer) write(c *client.Cluster, n int) (r client.Reply, note func()) {
	name := strconv.Itoa(n)
	turn := n % (2 + len(w.collections))
	switch turn {
	case 0:
		r = c.Do(context.Background(), "INCR", w.counter)
	case 1:
		r = c.Do(context.Background(), "SET", w.prefix+name, w.prefix+name)
	default:
		k := w.collections[turn-2]
		r = c.Do(context.Background(), k.add(k.key, name)...)
		return r, func() { k.note(name, r) }
	}
	return r, func() { w.note(turn == 0, w.prefix+name, r) }
}

// note enters one outcome into the account.
func (w *writer) note(incr bool, key string, r client.Reply) {
	switch {
	case !incr && r.Outcome == client.Done:
		w.keys = append(w.keys, key)
	case !incr && r.Outcome == client.Unknown:
		w.unknownKeys = append(w.unknownKeys, key)
	case incr && r.Outcome == client.Unknown:
		w.unknown++
	case incr && r.Outcome == client.Done:
		v, err := strconv.Atoi(r.Value.String())
		if err != nil || v <= w.highest || v > w.acked+w.unknown+1 {
			w.wrong = append(w.wrong, fmt.Sprintf(
				"%s: INCR answered %q after %d, with %d acknowledged and %d unknown",
				w.counter, r.Value.String(), w.highest, w.acked, w.unknown))
		}
		w.acked++
		w.highest = max(w.highest, v)
	}
}

// Acked is the number of writes acknowledged so far.
func (l *Load) Acked() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := 0
	for _, w := range l.writers {
		n += w.acked + len(w.keys)
		for _, k := range w.collections {
			n += len(k.acked)
		}
	}
	return n
}

// Stop ends the clients.
func (l *Load) Stop() {
	l.once.Do(func() { close(l.stop) })
	l.wg.Wait()
}

// Accounts is what a check found.
type Accounts struct {
	Attempted, Acked, Unknown int
	Keys                      int      // that the load has made
	Wrong                     []string // lost, doubled, impossible
	Gap                       time.Duration
}

func (a Accounts) String() string {
	return fmt.Sprintf("attempted %d, acknowledged %d, unknown %d, wrong %d, longest gap %v",
		a.Attempted, a.Acked, a.Unknown, len(a.Wrong), a.Gap)
}

// Check reads every acknowledged write back. It is called after Stop.
func (l *Load) Check() Accounts {
	var a Accounts
	c := client.NewCluster(Dial, l.addrs, l.timeout)
	defer c.Close()
	for _, w := range l.writers {
		a.Attempted += w.attempts
		a.Acked += w.acked + len(w.keys)
		a.Unknown += w.unknown
		a.Keys += len(w.keys)
		a.Gap = max(a.Gap, w.gap)
		a.Wrong = append(a.Wrong, w.wrong...)
		text, found := get(c, w.counter)
		if found {
			a.Keys++
		}
		v, err := strconv.Atoi(text)
		if found && err != nil || v < w.acked || v > w.acked+w.unknown {
			a.Wrong = append(a.Wrong, fmt.Sprintf("%s is %q: %d acknowledged, %d unknown",
				w.counter, text, w.acked, w.unknown))
		}
		for _, key := range w.keys {
			if got, _ := get(c, key); got != key {
				a.Wrong = append(a.Wrong, fmt.Sprintf("%s was acknowledged and is %q", key, got))
			}
		}
		for _, key := range w.unknownKeys {
			if got, _ := get(c, key); got == key {
				a.Keys++
			}
		}
		for _, k := range w.collections {
			k.check(c, &a)
		}
	}
	return a
}

// readAttempts bounds the patience of a read during the check.
const readAttempts = 200

// get reads one key; found is false where it does not exist.
func get(c *client.Cluster, key string) (value string, found bool) {
	r := readPatiently(c, "GET", key)
	if r.Outcome != client.Done {
		return "unreadable: " + r.Err.Error(), true
	}
	return r.Value.String(), !r.Nil()
}

// readPatiently repeats a read until it is answered, readAttempts times at most.
func readPatiently(c *client.Cluster, words ...string) (r client.Reply) {
	for range readAttempts {
		if r = c.Do(context.Background(), words...); r.Outcome == client.Done {
			break
		}
		time.Sleep(pollInterval)
	}
	return r
}
