package powercut

import (
	"errors"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
)

// A Loss says what becomes of the changes that were not synced.
type Loss string

const (
	All     Loss = "all that was not synced is lost"
	Some    Loss = "some changes are lost"
	Torn    Loss = "some changes are lost or torn"
	Nothing Loss = "nothing is lost"
)

const sectorBytes = 512

// Cut fills an empty directory with what a loss of power after a step leaves. It calls Stop.
func (d *Disk) Cut(into string, step int, loss Loss, r *rand.Rand) {
	d.t.Helper()
	d.Stop()
	if err := (cut{step, loss, r}).directory(into, d.root); err != nil {
		d.t.Fatal(err)
	}
}

// Check cuts the power after each step, and fails the test unless judge accepts what is left. Each
// step gets one kind of loss, so a test must repeat what it does, or have several seeds.
func (d *Disk) Check(r *rand.Rand, judge func(path string, step int) error) {
	d.t.Helper()
	path := d.t.TempDir()
	losses := []Loss{All, All, Some, Some, Torn, Torn, Nothing}
	for step := range d.Now() + 1 {
		loss := losses[r.IntN(len(losses))]
		d.Cut(path, step, loss, r)
		if err := judge(path, step); err != nil {
			d.t.Fatalf("the power fails after step %d of %d, and %s: %v", step, d.Now(), loss, err)
		}
		if err := os.RemoveAll(path); err != nil {
			d.t.Fatal(err)
		}
	}
}

type cut struct {
	step int
	loss Loss
	r    *rand.Rand
}

// survivors returns the changes of a node, or pieces of them, that have reached the disk.
func (c cut) survivors(n *node) (kept []change) {
	for _, x := range n.changes {
		switch {
		case x.made > c.step:
			return kept
		case x.synced <= c.step || c.loss == Nothing:
			kept = append(kept, x)
		case c.loss == Torn && x.data != nil:
			kept = append(kept, c.tear(x)...)
		case c.loss != All && c.r.IntN(2) == 0:
			kept = append(kept, x)
		}
	}
	return kept
}

// tear returns the beginning of a write, or most of its sectors.
func (c cut) tear(write change) (pieces []change) {
	if c.r.IntN(2) == 0 {
		most := min(len(write.data), 16<<c.r.IntN(8)) // often within a header
		write.data = write.data[:1+c.r.IntN(most)]
		return []change{write}
	}
	for at, rest := write.offset, write.data; len(rest) > 0; {
		n := min(int64(len(rest)), sectorBytes-at%sectorBytes)
		if c.r.IntN(4) > 0 {
			pieces = append(pieces, change{offset: at, data: rest[:n]})
		}
		at, rest = at+n, rest[n:]
	}
	return pieces
}

func (c cut) directory(path string, n *node) error {
	names := make(map[string]*node)
	for _, x := range c.survivors(n) {
		maps.Copy(names, x.names)
	}
	err := os.MkdirAll(path, 0o700)
	for _, name := range slices.Sorted(maps.Keys(names)) {
		switch child := names[name]; {
		case child == nil:
		case child.names != nil:
			err = errors.Join(err, c.directory(filepath.Join(path, name), child))
		default:
			err = errors.Join(err, c.file(filepath.Join(path, name), child))
		}
	}
	return err
}

func (c cut) file(path string, n *node) error {
	var content []byte // without the zeros at the end, of which a log has megabytes
	var size int64
	for _, x := range c.survivors(n) {
		if x.data == nil {
			size = x.offset
			content = content[:min(size, int64(len(content)))]
			continue
		}
		end := int(x.offset) + len(x.data)
		content = append(content, make([]byte, max(0, end-len(content)))...)
		copy(content[x.offset:], x.data)
		size = max(size, int64(end))
	}
	if err := os.WriteFile(path, content, 0o600); err != nil || size == int64(len(content)) {
		return err
	}
	return os.Truncate(path, size)
}
