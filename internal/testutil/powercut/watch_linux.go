//go:build amd64 || arm64

package powercut

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// Watch begins the history of a directory, whose content counts as synced. Only one Disk runs at a time.
func Watch(t testing.TB, path string) *Disk {
	t.Helper()
	if !trapping {
		t.Fatal("powercut.Watch works only within powercut.Run")
	}
	d := &Disk{t: t, path: path, killAt: never}
	t.Cleanup(d.Stop)
	mu.Lock()
	defer mu.Unlock()
	if watched != nil {
		t.Fatalf("%s is still being watched", watched.path)
	}
	if err := d.scan(); err != nil {
		t.Fatal(err)
	}
	for _, n := range d.nodes {
		n.sync(0)
	}
	watched = d
	return d
}

// handle makes a call, as the next step of the disk that is watched.
func handle(c *call) (uintptr, syscall.Errno) {
	mu.Lock()
	defer mu.Unlock()
	d := watched
	if d == nil {
		return c.execute()
	}
	if d.step >= d.killAt {
		return 0, unix.EROFS
	}
	result, errno := c.execute()
	if errno != 0 {
		return 0, errno
	}
	var err error
	switch {
	case c.isSync():
		err = d.noteSync(c.args[0])
	case c.number == unix.SYS_PWRITE64:
		err = d.noteWrite(c.args[0], int64(c.args[3]), int64(result))
	default:
		d.step++
		err = d.scan()
	}
	if err != nil {
		panic(fmt.Sprintf("note step %d of %s: %v", d.step, d.path, err))
	}
	return result, 0
}

// opened returns the node of a descriptor and a path to it. The node is nil if the disk has no such name.
func (d *Disk) opened(fd uintptr) (*node, string, error) {
	var stat unix.Stat_t
	err := unix.Fstat(int(fd), &stat)
	return d.nodes[stat.Ino], fmt.Sprint("/proc/self/fd/", fd), err
}

func (d *Disk) noteSync(fd uintptr) error {
	n, _, err := d.opened(fd)
	if n == nil {
		return err
	}
	err = d.scan() // what write(2) has appended belongs to the step before
	d.step++
	n.sync(d.step)
	return err
}

func (d *Disk) noteWrite(fd uintptr, offset, size int64) error {
	n, path, err := d.opened(fd)
	if n == nil || size == 0 {
		return err
	}
	data, err := read(path, offset, size)
	if err != nil {
		return err
	}
	d.step++
	write := change{made: d.step, synced: never, offset: offset, data: data}
	flags, err := unix.FcntlInt(fd, unix.F_GETFL, 0)
	if flags&unix.O_DSYNC != 0 { // in two steps, because the power may fail during the call
		d.step++
		write.synced = d.step
	}
	n.changes = append(n.changes, write)
	n.size = max(n.size, offset+size)
	return err
}

// scan notes all names and sizes that have changed. That is simpler than to know what each call does.
func (d *Disk) scan() (err error) {
	found := make(map[uint64]*node)
	d.root, err = d.scanNode(d.path, found)
	d.nodes = found
	return err
}

func (d *Disk) scanNode(path string, found map[uint64]*node) (*node, error) {
	var stat unix.Stat_t
	if err := unix.Stat(path, &stat); err != nil {
		return nil, err
	}
	n := d.nodes[stat.Ino]
	if n == nil {
		n = new(node)
	}
	found[stat.Ino] = n
	if stat.Mode&unix.S_IFMT == unix.S_IFDIR {
		return n, d.scanNames(path, n, found)
	}
	return n, d.scanSize(path, n, stat.Size)
}

func (d *Disk) scanNames(path string, n *node, found map[uint64]*node) error {
	entries, err := os.ReadDir(path)
	if err != nil {
		return err
	}
	names, changed := make(map[string]*node), make(map[string]*node)
	for _, e := range entries {
		child, err := d.scanNode(filepath.Join(path, e.Name()), found)
		if err != nil {
			return err
		}
		names[e.Name()] = child
		if n.names[e.Name()] != child {
			changed[e.Name()] = child
		}
	}
	for name := range n.names {
		if names[name] == nil {
			changed[name] = nil
		}
	}
	n.names = names
	if len(changed) > 0 {
		n.changes = append(n.changes, change{made: d.step, synced: never, names: changed})
	}
	return nil
}

func (d *Disk) scanSize(path string, n *node, size int64) error {
	if size == n.size {
		return nil
	}
	n.changes = append(n.changes, change{made: d.step, synced: never, offset: size})
	added, err := read(path, n.size, max(0, size-n.size))
	if data := bytes.TrimRight(added, "\x00"); len(data) > 0 {
		n.changes = append(n.changes, change{made: d.step, synced: never, offset: n.size, data: data})
	}
	n.size = size
	return err
}

func read(path string, offset, size int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	data := make([]byte, size)
	_, err = f.ReadAt(data, offset)
	return data, errors.Join(err, f.Close())
}
