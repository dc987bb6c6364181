package proc

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
)

// Disk is a small file system of its own, in an image, mounted on a node's data directory. The
// cluster config file and the log stay outside. Only root can make one.
type Disk struct {
	image, mount string
	thaw         func() error // nil unless it is frozen
}

// NewDisk gives node i, which does not run, a disk of so many MiB, whose image is in dir.
func (c *Cluster) NewDisk(i int, dir string, mib int64) (*Disk, error) {
	return NewDisk(c.DataDir(i), filepath.Join(dir, fmt.Sprintf("image-%d", i)), mib)
}

// NewDisk mounts a disk of so many MiB.
func NewDisk(mount, image string, mib int64) (*Disk, error) {
	d := &Disk{image: image, mount: mount}
	if os.Getuid() != 0 {
		return nil, errors.New("only root may mount a file system")
	}
	if err := os.WriteFile(d.image, nil, 0o600); err != nil {
		return nil, err
	}
	if err := os.Truncate(d.image, mib<<20); err != nil {
		return nil, err
	}
	if err := run("mkfs.ext4", "-q", "-m", "0", d.image); err != nil {
		return nil, fmt.Errorf("%w (Debian package e2fsprogs)", err)
	}
	return d, d.attach()
}

// TryDisk finds out whether disks can be had here; containers often have no loop devices.
func TryDisk() error {
	const enough = 16
	dir, err := os.MkdirTemp("", "redoubt-disk")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	d, err := NewDisk(filepath.Join(dir, "mount"), filepath.Join(dir, "image"), enough)
	if err != nil {
		return err
	}
	return d.Close()
}

func (d *Disk) attach() error {
	if err := os.MkdirAll(d.mount, 0o700); err != nil {
		return err
	}
	return run("mount", "-o", "loop", d.image, d.mount)
}

func run(name string, args ...string) error {
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s %v: %w: %s", name, args, err, bytes.TrimSpace(out))
	}
	return nil
}

// Close takes the disk away from a node that does not run.
func (d *Disk) Close() error { return errors.Join(d.Thaw(), run("umount", d.mount)) }

// Free is the space that is left.
func (d *Disk) Free() (int64, error) {
	var s syscall.Statfs_t
	err := syscall.Statfs(d.mount, &s)
	return int64(s.Bavail) * int64(s.Bsize), err
}

func (d *Disk) ballast() string { return filepath.Join(d.mount, "ballast") }

// Fill takes all free space but so many bytes.
func (d *Disk) Fill(leave int64) error {
	n, err := d.Free()
	if n -= leave; err != nil || n <= 0 {
		return err
	}
	if err := run("fallocate", "-l", strconv.FormatInt(n, 10), d.ballast()); leave > 0 {
		return err
	}
	return nil // the node may have taken the last bytes meanwhile
}

// Drain gives it back, for good: a loss of power must not fill the disk again.
func (d *Disk) Drain() error {
	dir, err := os.Open(d.mount)
	if err != nil {
		return err
	}
	return errors.Join(os.Remove(d.ballast()), dir.Sync(), dir.Close())
}

// keepFrozen is a script that freezes a file system, says so, and thaws it when its input ends.
const keepFrozen = `trap "" PIPE; fsfreeze -f "$0" || exit; echo; read line; fsfreeze -u "$0"`

// Freeze makes every write hang. Not even SIGKILL ends a process whose write hangs, so the disk has
// to thaw however this process ends. A shell in a session of its own thaws it when its input is
// closed. That happens only when all threads of this process have ended, so none of them may write
// to the disk meanwhile.
func (d *Disk) Freeze() error {
	var said bytes.Buffer
	cmd := exec.Command("sh", "-c", keepFrozen, d.mount)
	cmd.Stderr, cmd.SysProcAttr = &said, &syscall.SysProcAttr{Setsid: true}
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	d.thaw = func() error {
		_ = in.Close() // Wait tells what came of it
		if err := cmd.Wait(); err != nil {
			return fmt.Errorf("fsfreeze %s: %w: %s", d.mount, err, bytes.TrimSpace(said.Bytes()))
		}
		return nil
	}
	if _, err := out.Read(make([]byte, 1)); err != nil {
		return cmp.Or(d.Thaw(), err)
	}
	return nil
}

// Thaw lets writes go on.
func (d *Disk) Thaw() error {
	thaw := d.thaw
	if d.thaw = nil; thaw == nil {
		return nil
	}
	return thaw()
}

// CutPower kills a node and drops what the kernel has not written to its disk yet. It copies the
// image while the node is paused, and mounts the copy in place of the disk.
func (c *Cluster) CutPower(i int, d *Disk) error {
	if err := c.Pause(i); err != nil {
		return err
	}
	after := d.image + "-after"
	if err := run("cp", "--sparse=always", d.image, after); err != nil {
		return err
	}
	if err := c.Signal(i, syscall.SIGKILL); err != nil {
		return err
	}
	if err := run("umount", d.mount); err != nil {
		return err
	}
	if err := os.Rename(after, d.image); err != nil {
		return err
	}
	return d.attach()
}
