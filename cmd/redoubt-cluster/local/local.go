// Package local runs a cluster on this machine, for trying things out: the commands up and down,
// and the processes and files of its nodes. The other commands mean this cluster when they are
// given no address.
//
// The nodes have consecutive ports, and share one directory. Besides their own files it holds the
// list of their ports (this file) and the directives that they are started with (directives.go).
package local

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
)

const (
	// defaultDir holds the cluster that `make up` starts and `make down` stops.
	defaultDir = "redoubt"
	host       = "127.0.0.1"
	lastPort   = 65535
	// portsPrefix begins the name of the file that lists the nodes' ports; the first port of `up`
	// follows. `up` writes it when it forms the cluster, and `add` and `remove` update it. So only
	// the first `up` has to be told the number of nodes.
	portsPrefix = "ports-"
)

// Cluster is the local cluster, and the part of a command line that names it.
type Cluster struct {
	Replicas int           // of each new master
	Wait     time.Duration // for the cluster, or for progress

	access      *access.Access
	meant       bool
	dir         string
	server      string
	base        int
	masters     int
	offset      int // of the further ports: see ports.go
	offsetGiven bool
	extra       []string   // further arguments for each node that is started
	before      directives // the directives that an earlier run saved
	ports       []int      // of the nodes
}

// New returns a Cluster that reaches its nodes with a. Open has to follow the parsing of its Flags.
func New(a *access.Access) *Cluster { return &Cluster{access: a} }

// Flags returns the flags of a command that works on any cluster: those of access, and those that
// name the local cluster. All such commands take --server, --masters, --replicas, --wait and
// --standalone-offset too, so that a script can give each the same flags. Their help shows only
// those that are named here.
func (c *Cluster) Flags(shown ...string) []cli.Flag {
	return append(c.access.Flags(), c.ownFlags("Local cluster:", shown)...)
}

func (c *Cluster) ownFlags(category string, shown []string) []cli.Flag {
	hidden := func(name string) bool { return !slices.Contains(shown, name) }
	return []cli.Flag{
		&cli.IntFlag{Name: "port", Destination: &c.base, Value: access.DefaultPort,
			Category: category, Usage: "`PORT` of the first node"},
		&cli.StringFlag{Name: "dir", Destination: &c.dir, Value: defaultDir, TakesFile: true,
			Category: category, Usage: "`DIRECTORY` with the nodes' data, logs and pid files"},
		&cli.StringFlag{Name: "server", Destination: &c.server, TakesFile: true,
			Category: category, Hidden: hidden("server"), Usage: "`PATH` of redoubt-server",
			DefaultText: "beside this program, or in $PATH"},
		&cli.IntFlag{Name: offsetFlag, Destination: &c.offset, Value: defaultOffset,
			Category: category, Hidden: hidden(offsetFlag),
			Usage: "`DISTANCE` from a node's port to its further ports; 0: none"},
		&cli.IntFlag{Name: "masters", Destination: &c.masters, Value: 3,
			Hidden: hidden("masters"), Usage: "`NUMBER` of masters of a new cluster"},
		&cli.IntFlag{Name: "replicas", Destination: &c.Replicas, Value: 1,
			Hidden: hidden("replicas"), Usage: "`NUMBER` of replicas of each new master"},
		&cli.DurationFlag{Name: "wait", Destination: &c.Wait, Value: time.Minute,
			Hidden: hidden("wait"), Usage: "`TIME` to wait for the cluster, or for progress"},
	}
}

// Open completes the access. If the command line names no node, the local cluster is meant, and its
// nodes become the addresses of the access. --port and --dir outrank an address in the environment.
func (c *Cluster) Open(cmd *cli.Command) error {
	namesLocal := cmd.IsSet("port") || cmd.IsSet("dir")
	if namesLocal && cmd.IsSet("addr") {
		return errors.New("--port and --dir name the local cluster, and --addr any: give only one")
	}
	if !namesLocal {
		if err := c.access.Complete(); err != nil || c.access.Named() {
			return err
		}
	}
	return c.openLocal(cmd)
}

func (c *Cluster) openLocal(cmd *cli.Command) (err error) {
	c.meant, c.offsetGiven = true, cmd.IsSet(offsetFlag)
	if err := errors.Join(c.access.CompleteLogin(), c.checkShape()); err != nil {
		return err
	}
	if c.dir, err = filepath.Abs(c.dir); err != nil {
		return err
	}
	return c.loadPorts()
}

func (c *Cluster) checkShape() error {
	nodes := min(c.masters, lastPort) * (1 + min(c.Replicas, lastPort))
	switch {
	case c.masters < 1:
		return errors.New("at least one master is needed")
	case c.Replicas < 0:
		return errors.New("--replicas cannot be negative")
	case c.base < 1 || c.base > lastPort-access.BusOffset-nodes:
		return fmt.Errorf("ports %d to %d and their bus ports (+%d) do not exist",
			c.base, c.base+nodes-1, access.BusOffset)
	case c.offset < 0 || c.offset > maxOffset || c.offset > 0 && c.offset < nodes:
		return fmt.Errorf("--%s has to be 0, or from the number of nodes to %d", offsetFlag,
			maxOffset)
	}
	return nil
}

// Meant reports whether the command line means the local cluster.
func (c *Cluster) Meant() bool { return c.meant }

// Has reports whether `up` starts the node at addr.
func (c *Cluster) Has(addr string) bool { return c.portOf(addr) != 0 }

// portOf returns the port of the node at addr, or 0 if `up` does not start it.
func (c *Cluster) portOf(addr string) int {
	i := slices.IndexFunc(c.ports, func(port int) bool { return addrOf(port) == addr })
	if i < 0 {
		return 0
	}
	return c.ports[i]
}

func addrOf(port int) string { return fmt.Sprint(host, ":", port) }

func addrsOf(ports []int) (addrs []string) {
	for _, port := range ports {
		addrs = append(addrs, addrOf(port))
	}
	return addrs
}

// file returns the path of one of a node's files.
func (c *Cluster) file(port int, ext string) string {
	return filepath.Join(c.dir, fmt.Sprint("node-", port, ext))
}

func (c *Cluster) portsFile() string {
	return filepath.Join(c.dir, fmt.Sprint(portsPrefix, c.base))
}

// loadPorts reads the nodes' ports. Without a file they follow from the flags.
func (c *Cluster) loadPorts() error {
	var ports []int
	text, err := os.ReadFile(c.portsFile())
	if errors.Is(err, os.ErrNotExist) {
		for i := range c.masters * (1 + c.Replicas) {
			ports = append(ports, c.base+i)
		}
		err = nil
	}
	for word := range strings.FieldsSeq(string(text)) {
		port, wrong := strconv.Atoi(word)
		ports, err = append(ports, port), errors.Join(err, wrong)
	}
	if err == nil && len(ports) == 0 {
		err = errors.New("it is empty")
	}
	if err != nil {
		return fmt.Errorf("%s does not list the ports of the nodes: %w", c.portsFile(), err)
	}
	c.setPorts(ports)
	return nil
}

func (c *Cluster) setPorts(ports []int) {
	if c.ports = ports; c.meant {
		c.access.Addrs = addrsOf(ports)
	}
}

func (c *Cluster) savePorts() error {
	text := strings.Trim(fmt.Sprint(c.ports), "[]") + "\n"
	return os.WriteFile(c.portsFile(), []byte(text), 0o644)
}

// dropPort keeps `up` from starting a node again.
func (c *Cluster) dropPort(port int) error {
	c.setPorts(slices.DeleteFunc(c.ports, func(p int) bool { return p == port }))
	return c.savePorts()
}

// bases returns the first ports of the clusters in a directory.
func bases(dir string) (ports []int) {
	entries, _ := os.ReadDir(dir)
	for _, entry := range entries {
		text, ok := strings.CutPrefix(entry.Name(), portsPrefix)
		if port, err := strconv.Atoi(text); ok && err == nil {
			ports = append(ports, port)
		}
	}
	return ports
}

// Find returns the cluster in dir that has a node with that port. If `up` has made none, the result
// has no nodes.
func Find(dir string, port int) *Cluster {
	for _, base := range bases(dir) {
		c := &Cluster{dir: dir, base: base}
		if c.loadPorts() == nil && slices.Contains(c.ports, port) {
			return c
		}
	}
	return &Cluster{}
}

// Others returns a hint at other clusters in the same directory, to be appended to an error; or "".
func (c *Cluster) Others() (text string) {
	for _, base := range bases(c.dir) {
		if c.meant && base != c.base {
			text += fmt.Sprintf("; %s has another cluster, for which you give -port %d", c.dir, base)
		}
	}
	return text
}
