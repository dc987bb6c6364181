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
	c.deadly.mu.Lock()
	defer c.deadly.mu.Unlock()
	if c.deadly.hosts == nil {
		c.deadly.hosts = make(map[string][]int)
	}
	c.deadly.hosts[text] = hosts
}

// beforeApply is called on the goroutine that applies entries. If the process has to die it does
// not return.
func (c *Cluster) beforeApply(host int, entry []byte) {
	if f := c.applying.Load(); f != nil && (*f)(host, entry) {
		c.crash(host)
		runtime.Goexit()
	}
	if c.deadly.kills(host, entry) {
		c.deadly.mu.Lock()
		c.deadly.died = append(c.deadly.died, host)
		c.deadly.mu.Unlock()
		c.crash(host)
		runtime.Goexit()
	}
}

// hasKilled reports whether a host's process has died at a planted entry since it was last asked.
func (d *deadly) hasKilled(host int) bool {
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

// disarm lets processes survive all planted entries, as more memory would.
func (d *deadly) disarm() {
	d.mu.Lock()
	defer d.mu.Unlock()
	clear(d.hosts)
}

// held reports whether the member on a host is held before an entry.
func (c *Cluster) held(host int) bool { return c.pendingHas(host, "is held before") }

// waitsForOperator reports whether that member is held before an entry that must not be skipped.
func (c *Cluster) waitsForOperator(host int) bool {
	return c.pendingHas(host, "may have been acknowledged")
}

func (c *Cluster) pendingHas(host int, words string) bool {
	n := c.hosts[host].node
	return n != nil && strings.Contains(n.Unsettled(), words)
}

// restartDelay is how long a supervisor waits before it starts a process again.
const restartDelay = 100 * time.Millisecond

// Supervise starts again whatever has died at a planted entry, as systemd would. It returns how
// many had.
func (c *Cluster) Supervise() (restarts int, err error) {
	for i, h := range c.hosts {
		for died := c.deadly.hasKilled(i) && h.node != nil; died; {
			c.Kill(i)
			time.Sleep(restartDelay)
			err := c.Start(i)
			restarts++
			died = err != nil && c.deadly.hasKilled(i) // again, and before the start had come to its end
			if err != nil && !died {
				return restarts, err
			}
		}
	}
	return restarts, nil
}
