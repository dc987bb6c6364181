package local

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
)

// What add, remove and recover do with the processes and files of the local cluster.

// Grow starts n more nodes on the next ports, and returns their addresses. They have not met the
// others yet. After an error none of them runs. The cluster has to be opened by OpenToStart.
func (c *Cluster) Grow(ctx context.Context, n int) (addrs []string, err error) {
	next := slices.Max(c.ports) + 1
	if n > lastPort-busOffset-next {
		return nil, fmt.Errorf("there are no ports left above %d", next-1)
	}
	var ports []int
	for i := range n {
		ports = append(ports, next+i)
	}
	if _, err := c.startAll(ctx, ports); err != nil {
		return nil, errors.Join(err, c.stopAll(context.WithoutCancel(ctx), ports))
	}
	c.setPorts(append(c.ports, ports...))
	return addrsOf(ports), errors.Join(c.savePorts(), c.saveDirectives(true))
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
