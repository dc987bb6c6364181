package simtest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/resp/client"
)

// queues is the account of elements that are pushed once each, and taken by clients that wait.
type queues struct {
	mu     sync.Mutex                // guards what follows
	Pushed map[string]client.Outcome // by element
	taken  map[string]string         // by element: who has it
	// by tag: commands that may have taken an element that nobody got
	Unknown map[string]int
	wrong   []string
	Served  int // elements that somebody got
	Lost    int // elements that nobody got
}

func NewQueues() *queues {
	return &queues{Pushed: make(map[string]client.Outcome), taken: make(map[string]string),
		Unknown: make(map[string]int)}
}

func (q *queues) push(element string, outcome client.Outcome) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.Pushed[element] = outcome
}

func (q *queues) Take(element, who string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if other, twice := q.taken[element]; twice {
		q.wrong = append(q.wrong, fmt.Sprintf("%s has %s, and so has %s", who, element, other))
	}
	if outcome, ok := q.Pushed[element]; !ok || outcome == client.Failed {
		q.wrong = append(q.wrong, fmt.Sprintf("%s has %s, which was not pushed", who, element))
	}
	q.taken[element] = who
	q.Served++
}

// Check reports elements that are missing though nobody can have lost them.
func (q *queues) Check() []string {
	missing := make(map[string][]string)
	for element, outcome := range q.Pushed {
		if _, ok := q.taken[element]; !ok && outcome == client.Done {
			tag, _, _ := strings.Cut(element, ":")
			missing[tag] = append(missing[tag], element)
		}
	}
	for tag, elements := range missing {
		q.Lost += len(elements)
		if len(elements) > q.Unknown[tag] {
			q.wrong = append(q.wrong, fmt.Sprintf("%s are lost, with %d unknown outcomes", elements,
				q.Unknown[tag]))
		}
	}
	return q.wrong
}

// Consume waits for elements of a tag in ever other ways, until stop is closed.
func (q *queues) Consume(c *sim.Cluster, tag, who string, rng *rand.Rand, stop <-chan struct{}) {
	one, two := "{"+tag+"}1", "{"+tag+"}2"
	ways := [][]string{
		{"BLPOP", one, two, "0.7"}, {"BRPOP", two, one, "0"},
		{"BLMPOP", "2", "2", one, two, "LEFT"},
		{"BLMOVE", one, two, "LEFT", "RIGHT", "0.3"}, {"BLPOP", two, "0.01"},
	}
	for {
		select {
		case <-stop:
			return
		default:
		}
		// A client that waits for longer than this goes away.
		patience := time.Duration(1+rng.IntN(3000)) * time.Millisecond
		conn := client.NewCluster(c.Dial, c.Addrs(), patience)
		for fine := true; fine; {
			way := ways[rng.IntN(len(ways))]
			r := conn.Do(context.Background(), way...)
			fine = r.Err == nil && rng.IntN(10) > 0
			moves := way[0] == "BLMOVE"
			switch {
			case r.Outcome == client.Unknown && !moves:
				q.mu.Lock()
				q.Unknown[tag]++
				q.mu.Unlock()
			case r.Outcome == client.Done && !r.Nil() && !moves:
				got := r.Value.Array()[1]
				if way[0] == "BLMPOP" {
					got = got.Array()[0]
				}
				q.Take(got.String(), who)
			}
		}
		conn.Close()
		time.Sleep(time.Millisecond)
	}
}

// Produce pushes elements of a tag until stop is closed.
func (q *queues) Produce(c *sim.Cluster, tag, who string, rng *rand.Rand, stop <-chan struct{}) {
	conn := client.NewCluster(c.Dial, c.Addrs(), 3*time.Second)
	defer conn.Close()
	for i := 0; ; i++ {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(rng.IntN(200)) * time.Millisecond):
		}
		element := fmt.Sprintf("%s:%s.%d", tag, who, i)
		key := fmt.Sprintf("{%s}%d", tag, 1+rng.IntN(2))
		q.push(element, client.Unknown)
		r := conn.Do(context.Background(), []string{"LPUSH", "RPUSH"}[rng.IntN(2)], key, element)
		q.push(element, r.Outcome)
	}
}

// KeepWriting has clients write to "b" until stop is called.
func KeepWriting(c *sim.Cluster) (stop func()) {
	var clients sync.WaitGroup
	done := make(chan struct{})
	for i := range 4 {
		clients.Go(func() {
			for {
				select {
				case <-done:
					return
				case <-time.After(time.Duration(70+13*i) * time.Millisecond):
				}
				if c.Call(0, "INCR", "b").Err != nil {
					c.Call(3, "INCR", "b")
				}
			}
		})
	}
	return func() { close(done); clients.Wait() }
}

// retrying sends a command as a cluster library does: again, as long as it certainly did not run.
func retrying(conn *client.Cluster, words ...string) client.Reply {
	for began := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		r := conn.Do(context.Background(), words...)
		text := fmt.Sprint(r.Err)
		again := strings.HasPrefix(text, "TRYAGAIN") || strings.HasPrefix(text, "CLUSTERDOWN") ||
			strings.HasPrefix(text, "MOVED")
		if !again || time.Since(began) > 10*time.Second {
			return r
		}
	}
}

// Work takes jobs until stop is closed.
func (q *queues) Work(c *sim.Cluster, who string, errs chan<- error, stop <-chan struct{}) {
	conn := client.NewCluster(c.Dial, c.Addrs(), 10*time.Second)
	defer conn.Close()
	for {
		switch r := retrying(conn, "BRPOP", "jobs", "2"); {
		case r.Err != nil:
			conn.Close()
			errs <- r.Err
		case !r.Nil():
			q.Take(r.Value.Array()[1].String(), who)
		}
		select {
		case <-stop:
			return
		case <-time.After(100 * time.Millisecond): // the job's time
		}
	}
}

// Enqueue pushes jobs in bursts, so that the queue is long at times and empty at others.
func (q *queues) Enqueue(c *sim.Cluster, who string, stop <-chan struct{}) {
	conn := client.NewCluster(c.Dial, c.Addrs(), 10*time.Second)
	defer conn.Close()
	for i := 1; ; i++ {
		job := fmt.Sprintf("jobs:%s.%d", who, i)
		q.push(job, client.Unknown)
		q.push(job, retrying(conn, "LPUSH", "jobs", job).Outcome)
		if i%20 > 0 {
			continue
		}
		select {
		case <-stop:
			return
		case <-time.After(700 * time.Millisecond):
		}
	}
}
