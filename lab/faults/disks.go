package faults

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/tidewire/tidewire/lab/rig"
)

// disk is a separate file system for a node. Scenarios can fill it and make it hang. It is ext4 on
// a loop device. If that is not possible, it is a tmpfs, which can only be filled.
//
// A process that writes to a hanging disk cannot be killed, so close lets the disk continue first.
type disk struct {
	image  string // empty: tmpfs
	mount  string
	hangs  bool
	filler string // path of the file that fills the disk; empty: none
}

// newDisk mounts a file system of this size in a folder in dir. With mayFallBack it may be a tmpfs.
// The error is ErrNotRun if this machine does not allow either.
func newDisk(dir, name string, size int64, mayFallBack bool) (*disk, error) {
	d := &disk{image: filepath.Join(dir, name+".ext4"), mount: filepath.Join(dir, ownName(name))}
	if err := os.MkdirAll(d.mount, 0o755); err != nil {
		return nil, err
	}
	err := d.mountExt4(size)
	if err != nil && mayFallBack {
		d.image = ""
		err = tool("mount", "-t", "tmpfs", "-o", "size="+strconv.FormatInt(size, 10), "tmpfs", d.mount)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: cannot mount a file system for a node: %w", ErrNotRun, err)
	}
	return d, nil
}

func (d *disk) mountExt4(size int64) error {
	f, err := os.Create(d.image)
	if err != nil {
		return err
	}
	if err := errors.Join(f.Truncate(size), f.Close()); err != nil {
		return err
	}
	// Reserve nothing for root, because the node may run as root.
	if err := tool("mkfs.ext4", "-q", "-F", "-m", "0", d.image); err != nil {
		return err
	}
	return tool("mount", "-o", "loop", d.image, d.mount)
}

// disks are the separate disks of the voters. Without any, their data is in normal folders.
type disks []*disk

// end lets all disks continue, and then kills the nodes.
func (l disks) end(of ...*rig.Nodes) error {
	var errs []error
	for _, d := range l {
		errs = append(errs, d.goOn())
	}
	for _, nodes := range of {
		nodes.Close()
	}
	return errors.Join(errs...)
}

func (l disks) close() error {
	var errs []error
	for _, d := range l {
		errs = append(errs, d.close())
	}
	return errors.Join(errs...)
}

// path returns the node's data folder.
func (d *disk) path() string { return filepath.Join(d.mount, "data") }

// fill uses up the free space.
func (d *disk) fill() error {
	d.filler = filepath.Join(d.mount, "filler")
	f, err := os.OpenFile(d.filler, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	for _, size := range []int{1 << 20, 4 << 10, 1} {
		b := make([]byte, size)
		for err == nil {
			_, err = f.Write(b)
		}
		if !errors.Is(err, syscall.ENOSPC) {
			return errors.Join(err, f.Close())
		}
		err = nil
	}
	return f.Close()
}

// makeRoom frees the space that fill has used.
func (d *disk) makeRoom() error {
	if d.filler == "" {
		return nil
	}
	name := d.filler
	d.filler = ""
	return os.Remove(name)
}

// hang makes every write wait until goOn.
func (d *disk) hang() error {
	if d.image == "" {
		return errors.New("a tmpfs cannot hang")
	}
	if err := tool("fsfreeze", "-f", d.mount); err != nil {
		return err
	}
	d.hangs = true
	return nil
}

func (d *disk) goOn() error {
	if !d.hangs {
		return nil
	}
	d.hangs = false
	return tool("fsfreeze", "-u", d.mount)
}

// unmountTime is how long killed processes may keep using a disk.
const unmountTime = 5 * time.Second

// close deletes the disk. No process may use it any more.
func (d *disk) close() error {
	err := d.goOn()
	for begun := time.Now(); ; {
		e := tool("umount", d.mount)
		if e == nil {
			break
		}
		if time.Since(begun) > unmountTime {
			// Unmount when the last process has closed its files.
			err = errors.Join(err, e, tool("umount", "-l", d.mount))
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	if d.image != "" {
		err = errors.Join(err, os.Remove(d.image))
	}
	return errors.Join(err, os.Remove(d.mount))
}

func tool(name string, args ...string) error {
	out, err := exec.Command(name, args...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, bytes.TrimSpace(out))
	}
	return nil
}

// sweepDisks unmounts disks that earlier runs have left behind when they were killed. It ignores
// errors. A hanging disk must continue first, because processes that wait for it cannot end.
func sweepDisks() {
	b, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		return
	}
	for _, mount := range abandonedMounts(bytes.NewReader(b)) {
		_ = tool("fsfreeze", "-u", mount)
		_ = tool("umount", "-l", mount)
	}
}

// abandonedMounts returns the mounts of such disks from lines of /proc/self/mounts.
func abandonedMounts(r io.Reader) []string {
	var out []string
	for lines := bufio.NewScanner(r); lines.Scan(); {
		f := strings.Fields(lines.Text())
		if len(f) > 1 && abandoned(filepath.Base(f[1])) {
			out = append(out, f[1])
		}
	}
	return out
}
