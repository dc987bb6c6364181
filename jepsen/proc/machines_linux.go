package proc

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Machines are network namespaces with an address each. What one sends to another goes through this
// process, a switch that can lose it, hold it back or send it twice.
//
// Each machine has a TUN device, and so has this process, for clients: what the system sends there
// comes out of a file here, packet by packet, and what is written into the file arrives. A
// goroutine for each device reads the packets and passes them on as the Link from the sender to the
// receiver says. Connections stay open while their packets are lost.
//
// Nothing of it has a name outside of this process, which must have a network namespace of its own
// (EnterNetwork). So nothing is left when it ends, however it ends.
type Machines struct {
	*Links
	spaces  []*os.File // the namespaces; they live as long as these are open
	ports   []*os.File // of the switch: one for each machine, and the last one for this process
	reading sync.WaitGroup

	mu      sync.RWMutex // guards what follows
	numbers map[byte]int // of machines, by the last byte of their addresses
	addrs   []byte
}

const (
	firstMachinePort = 7001 // of the first machine's node

	machineNet = "10.77.0."
	ownAddr    = 250 // of this process, in machineNet
)

// NewMachines makes n of them.
func NewMachines(n int, seed uint64) (*Machines, error) {
	m := &Machines{Links: newLinks(n, seed), numbers: make(map[byte]int)}
	for i := range n {
		space, err := newSpace()
		if err != nil {
			return nil, errors.Join(err, m.Close())
		}
		m.spaces = append(m.spaces, space)
		if err := m.On(i, func() error { return m.connect(byte(i + 1)) }); err != nil {
			return nil, errors.Join(err, m.Close())
		}
	}
	if err := m.connect(ownAddr); err != nil {
		return nil, errors.Join(err, m.Close())
	}
	for i := range m.ports {
		m.reading.Go(func() { m.forward(i) })
	}
	return m, nil
}

// connect makes the device of the namespace that the calling thread is in.
func (m *Machines) connect(addr byte) error {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("opening /dev/net/tun: %w", err)
	}
	device, err := unix.NewIfreq("net0")
	if err == nil {
		device.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
		err = unix.IoctlIfreq(fd, unix.TUNSETIFF, device)
	}
	if err != nil {
		_ = unix.Close(fd)
		return fmt.Errorf("making a network device: %w", err)
	}
	m.numbers[addr] = len(m.ports)
	m.addrs = append(m.addrs, addr)
	m.ports = append(m.ports, os.NewFile(uintptr(fd), "switch"))
	return ip("link set lo up", fmt.Sprintf("addr add %s%d/24 dev net0", machineNet, addr),
		fmt.Sprintf("link set net0 mtu %d up", packetSize))
}

// ip runs commands of ip(8).
func ip(commands ...string) error {
	cmd := exec.Command("ip", "-batch", "-")
	cmd.Stdin = strings.NewReader(strings.Join(commands, "\n") + "\n")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("ip %s: %w: %s", commands[0], err, out)
	}
	return nil
}

// forward takes what one machine sends to where it belongs, until the switch is closed.
func (m *Machines) forward(from int) {
	const version, target = 0, 19 // places in the header of an IPv4 packet
	chance := rand.New(rand.NewPCG(m.seed, uint64(from)))
	packet := make([]byte, packetSize)
	for {
		n, err := m.ports[from].Read(packet)
		if err != nil {
			return
		}
		if n <= target || packet[version]>>4 != 4 {
			continue
		}
		m.mu.RLock()
		to, known := m.numbers[packet[target]]
		m.mu.RUnlock()
		if known {
			l, _ := m.way(from, to)
			m.send(to, packet[:n], l, chance)
		}
	}
}

// send has a packet arrive as the link lets it.
func (m *Machines) send(to int, packet []byte, l Link, chance *rand.Rand) {
	if l == (Link{}) {
		_, _ = m.ports[to].Write(packet)
		return
	}
	m.changed.Add(1)
	if l.Cut || chance.Float64() < l.Loss {
		return
	}
	kept := append([]byte(nil), packet...)
	for {
		time.AfterFunc(l.delay(chance), func() { _, _ = m.ports[to].Write(kept) })
		if chance.Float64() >= l.Twice {
			return
		}
	}
}

// ownMachines is NewMachines for NewNetwork.
func ownMachines(n int, seed uint64) (Network, error) {
	m, err := NewMachines(n, seed)
	if err != nil {
		return nil, err
	}
	return m, nil
}

// node is one on machine i.
func (m *Machines) node(i int) *process {
	return &process{host: m.Addr(i), port: firstMachinePort + i,
		start: func(cmd *exec.Cmd) error { return m.On(i, cmd.Start) }}
}

// Dial connects from a machine.
func (m *Machines) Dial(ctx context.Context, from int, addr string) (conn net.Conn, err error) {
	err = m.On(from, func() error {
		conn, err = Dial(ctx, addr)
		return err
	})
	return conn, err
}

// Addr is the address of machine i.
func (m *Machines) Addr(i int) string {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return fmt.Sprint(machineNet, m.addrs[i])
}

// Move gives machine i another address, which ends in the given byte.
func (m *Machines) Move(i int, addr byte) error {
	m.mu.Lock()
	before := m.addrs[i]
	delete(m.numbers, before)
	m.numbers[addr], m.addrs[i] = i, addr
	m.mu.Unlock()
	return m.On(i, func() error {
		return ip(fmt.Sprintf("addr del %s%d/24 dev net0", machineNet, before),
			fmt.Sprintf("addr add %s%d/24 dev net0", machineNet, addr))
	})
}

// On runs f on machine i: the processes that it starts, and the connections that it opens, are
// there.
func (m *Machines) On(i int, f func() error) error {
	return restoringNamespace(func() error {
		if err := unix.Setns(int(m.spaces[i].Fd()), unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("entering machine %d: %w", i, err)
		}
		return f()
	})
}

// newSpace makes a network namespace.
func newSpace() (space *os.File, err error) {
	err = restoringNamespace(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("making a network namespace: %w", err)
		}
		space, err = os.Open("/proc/thread-self/ns/net")
		return err
	})
	return space, err
}

// restoringNamespace runs a function that changes the namespace of its thread, and changes it back.
func restoringNamespace(f func() error) error {
	runtime.LockOSThread()
	home, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		runtime.UnlockOSThread()
		return err
	}
	defer home.Close()
	err = f()
	if back := unix.Setns(int(home.Fd()), unix.CLONE_NEWNET); back != nil {
		panic(fmt.Sprintf("proc: a thread cannot leave its machine: %v", back))
	}
	runtime.UnlockOSThread()
	return err
}

// Close removes them with their network. Nothing may run on them any more.
func (m *Machines) Close() (err error) {
	for _, p := range m.ports {
		err = errors.Join(err, p.Close())
	}
	m.reading.Wait()
	for _, s := range m.spaces {
		err = errors.Join(err, s.Close())
	}
	return err
}

// Move gives the machine of node i another address, which ends in the given byte.
func (c *Cluster) Move(m *Machines, i int, addr byte) error {
	err := m.Move(i, addr)
	c.nodes[i].host = m.Addr(i)
	return err
}

// endsWithUs lets a process end with this one.
func endsWithUs() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
