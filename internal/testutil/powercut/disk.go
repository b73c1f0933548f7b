// Package powercut shows a test what a directory may hold after a loss of power. Killing a process
// cannot show that, because the kernel still has what was not synced.
//
// The code under test runs unchanged on real files. A Disk notes its system calls as numbered steps,
// and Cut makes the directory that a loss of power after any of them may leave. A Model says what the
// code had promised by then.
//
// The disk keeps no more than it must:
//  1. Bytes and sizes are safe after a sync of their file, or after a write with O_DSYNC.
//  2. A name that was made, changed or removed is safe after a sync of its directory.
//  3. Of everything else any part may survive, in any order. A rename within a directory is whole,
//     and a write harms no bytes beside its own.
//
// It does not see what write(2) or a memory map changes before the end of a file, so that is lost.
//
// Rejected: an interface for files. bbolt takes none, and a test that replaces the real sync cannot
// notice that it is gone. The price is that the tests run only on Linux.
package powercut

import (
	"math"
	"sync"
	"testing"
)

// A Disk is the history of a directory. Any goroutine may use it.
type Disk struct {
	t    testing.TB
	path string

	// mu guards these.
	root   *node
	nodes  map[uint64]*node // those that have a name now, by inode
	step   int              // the last one; 0 is the directory as Watch found it
	killAt int              // from this step on, all calls fail
}

// A node is a file or a directory.
type node struct {
	changes []change
	size    int64            // of a file now, in bytes
	names   map[string]*node // of a directory now; nil for a file
}

// A change is a write, a new size, or what one call has done to the names in a directory.
type change struct {
	made, synced int // steps

	offset int64 // of data, or the new size if there is none
	data   []byte
	names  map[string]*node // nil stands for a name that was removed
}

const never = math.MaxInt

var (
	// mu is held during each system call that changes a file, so its holder must make none.
	mu      sync.Mutex
	watched *Disk
)

// Now returns the number of the last step.
func (d *Disk) Now() int {
	mu.Lock()
	defer mu.Unlock()
	return d.step
}

// KillAfter makes all changes and syncs fail after some more steps, until Restart. To the files that
// is the death of the process: what it has not synced stays readable, and unsafe.
func (d *Disk) KillAfter(steps int) {
	mu.Lock()
	defer mu.Unlock()
	d.killAt = d.step + steps
}

// Restart undoes KillAfter, and reports whether its time had come.
func (d *Disk) Restart() (killed bool) {
	mu.Lock()
	defer mu.Unlock()
	killed = d.step >= d.killAt
	d.killAt = never
	return killed
}

// Stop ends the history.
func (d *Disk) Stop() {
	mu.Lock()
	defer mu.Unlock()
	if watched == d {
		watched = nil
	}
}

func (n *node) sync(step int) {
	for i := range n.changes {
		n.changes[i].synced = min(n.changes[i].synced, step)
	}
}
