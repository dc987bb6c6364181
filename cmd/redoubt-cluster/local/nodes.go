package local

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
)

// What add, remove and recover do with the processes and files of the local cluster.

// Grow starts n more nodes on the next ports, and has join take them into the cluster. Until that
// has succeeded a file lists them, and the next Grow takes the same nodes instead of new ones. The
// cluster has to be opened by OpenToStart.
func (c *Cluster) Grow(ctx context.Context, n int, join func(addrs []string) error) error {
	note := filepath.Join(c.dir, fmt.Sprint("adding-", c.base))
	text, _ := os.ReadFile(note) // there is none, as a rule
	ports := slices.DeleteFunc(slices.Clone(c.ports), func(port int) bool {
		return !slices.Contains(strings.Fields(string(text)), addrOf(port))
	})
	if len(ports) > 0 {
		fmt.Printf("Going on with the %s of the last add\n", portList(ports))
		if _, err := c.startAll(ctx, ports); err != nil {
			return err
		}
	} else if err := c.startNext(ctx, n, note); err != nil {
		return err
	} else {
		ports = c.ports[len(c.ports)-n:]
	}
	if err := join(addrsOf(ports)); err != nil {
		return err
	}
	return os.Remove(note)
}

// startNext starts n nodes on the next ports, and lists them in note. If one does not start, none
// runs afterwards.
func (c *Cluster) startNext(ctx context.Context, n int, note string) error {
	next := slices.Max(c.ports) + 1
	if n > lastPort-access.BusOffset-next {
		return fmt.Errorf("there are no ports left above %d", next-1)
	}
	var ports []int
	for i := range n {
		ports = append(ports, next+i)
	}
	if _, err := c.startAll(ctx, ports); err != nil {
		return errors.Join(err, c.stopAll(context.WithoutCancel(ctx), ports))
	}
	c.setPorts(append(c.ports, ports...))
	return errors.Join(os.WriteFile(note, []byte(strings.Join(addrsOf(ports), " ")), 0o644),
		c.savePorts(), c.saveDirectives(true))
}

// Discard stops a node that has left the cluster, and deletes its files except for the log.
func (c *Cluster) Discard(ctx context.Context, addr string) error {
	port := c.portOf(addr)
	if port == 0 {
		return fmt.Errorf("the node at %s is not one of %s", addr, c.dir)
	}
	if err := c.stopAll(ctx, []int{port}); err != nil {
		return err
	}
	err := errors.Join(os.RemoveAll(c.file(port, ".conf")), os.RemoveAll(c.file(port, ".data")))
	if err != nil {
		return err
	}
	return c.dropPort(port)
}

// SetAside keeps `up` from starting a lost node again. Its files move to a directory of that name,
// since `add` may use its port. It returns that directory's path.
func (c *Cluster) SetAside(addr, name string) (string, error) {
	port, aside := c.portOf(addr), filepath.Join(c.dir, name)
	if err := os.MkdirAll(aside, 0o755); err != nil {
		return "", err
	}
	for _, path := range []string{c.file(port, ".conf"), c.file(port, ".data")} {
		err := os.Rename(path, filepath.Join(aside, filepath.Base(path)))
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return "", err
		}
	}
	return aside, c.dropPort(port)
}

// Process returns the id of the process that runs the node at addr, or 0.
func (c *Cluster) Process(addr string) int {
	if !c.Has(addr) {
		return 0
	}
	return c.running(c.portOf(addr))
}
