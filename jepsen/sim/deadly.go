package sim

import (
	"bytes"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"
)

// deadly plants entries at which processes die, as they would of an exhausted stack or memory.
type deadly struct {
	mu    sync.Mutex // guards what follows
	hosts map[string][]int
	died  []int // hosts whose process has died and was not restarted yet
}

// Plant lets the process of each of the hosts die whenever it applies an entry that holds the text.
func (c *Cluster) Plant(text string, hosts ...int) {
	c.Deadly.mu.Lock()
	defer c.Deadly.mu.Unlock()
	if c.Deadly.hosts == nil {
		c.Deadly.hosts = make(map[string][]int)
	}
	c.Deadly.hosts[text] = hosts
}

// beforeApply is called on the goroutine that applies entries. If the process has to die it does
// not return.
func (c *Cluster) beforeApply(host int, entry []byte) {
	if f := c.Applying.Load(); f != nil && (*f)(host, entry) {
		c.Crash(host)
		runtime.Goexit()
	}
	if c.Deadly.kills(host, entry) {
		c.Deadly.mu.Lock()
		c.Deadly.died = append(c.Deadly.died, host)
		c.Deadly.mu.Unlock()
		c.Crash(host)
		runtime.Goexit()
	}
}

// HasKilled reports whether a host's process has died at a planted entry since it was last asked.
func (d *deadly) HasKilled(host int) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	i := slices.Index(d.died, host)
	if i >= 0 {
		d.died = slices.Delete(d.died, i, i+1)
	}
	return i >= 0
}

func (d *deadly) kills(host int, entry []byte) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for text, hosts := range d.hosts {
		if slices.Contains(hosts, host) && bytes.Contains(entry, []byte(text)) {
			return true
		}
	}
	return false
}

// Disarm lets processes survive all planted entries, as more memory would.
func (d *deadly) Disarm() {
	d.mu.Lock()
	defer d.mu.Unlock()
	clear(d.hosts)
}

// Held reports whether the member on a host is held before an entry.
func (c *Cluster) Held(host int) bool { return c.PendingHas(host, "is held before") }

// PendingHas reports whether a host runs, and has these words in what it says is unsettled.
func (c *Cluster) PendingHas(host int, words string) bool {
	n := c.Hosts[host].Node
	return n != nil && strings.Contains(n.Unsettled(), words)
}

// restartDelay is how long a supervisor waits before it starts a process again.
const restartDelay = 100 * time.Millisecond

// Supervise starts again whatever has died at a planted entry, as systemd would. It returns how
// many had.
func (c *Cluster) Supervise() (restarts int, err error) {
	for i, h := range c.Hosts {
		for died := c.Deadly.HasKilled(i) && h.Node != nil; died; {
			c.Kill(i)
			time.Sleep(restartDelay)
			err := c.Start(i)
			restarts++
			// again, and before the start had come to its end
			died = err != nil && c.Deadly.HasKilled(i)
			if err != nil && !died {
				return restarts, err
			}
		}
	}
	return restarts, nil
}
