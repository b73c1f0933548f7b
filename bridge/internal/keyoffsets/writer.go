package keyoffsets

import (
	"errors"
	"os"
	"slices"

	"github.com/tidewire/tidewire/internal/diskfull"
)

const (
	writeBytes = 256 << 10
	// syncBytes is how much of a large file may be unsynced. More would delay the syncs of the Raft logs, and a power cut
	// would take the result of a merge together with its parts.
	syncBytes = 8 << 20
)

// A writer writes the entries of a new file. It keeps its first error, which finish returns.
type writer struct {
	*file
	out      *os.File
	err      error
	block    blockBuilder
	buffer   []byte
	unsynced int
}

func (x *Index) newWriter(foot footer) *writer {
	number := x.lastNumber.Add(1)
	foot.spans = joinSpans(foot.spans)
	foot.extents = extentsOf(foot.spans)
	w := &writer{file: &file{number: number, path: x.pathOf(number, fileSuffix), footer: foot}}
	w.out, w.err = os.OpenFile(x.pathOf(number, tempSuffix), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	return w
}

// add appends an entry, which must not precede the last one.
func (w *writer) add(e fileEntry) {
	if !w.block.isEmpty() && e == w.block.last {
		return
	}
	if w.block.isFull() {
		w.endBlock()
		w.buffer = append(w.buffer, make([]byte, -len(w.buffer)&(blockBytes-1))...)
		if len(w.buffer) >= writeBytes {
			w.write()
		}
	}
	w.block.add(e)
}

func (w *writer) endBlock() {
	w.blocks, w.buffer = append(w.blocks, w.block.first), w.block.finish(w.buffer)
}

func (w *writer) write() {
	if w.err == nil {
		w.err = diskfull.Check(w.path)
	}
	if w.err == nil {
		_, w.err = w.out.Write(w.buffer)
	}
	w.size, w.unsynced, w.buffer = w.size+int64(len(w.buffer)), w.unsynced+len(w.buffer), w.buffer[:0]
	if w.err == nil && w.unsynced >= syncBytes {
		w.err, w.unsynced = w.out.Sync(), 0
	}
}

// finish completes the file, or removes it if it or the source of its entries has failed.
func (w *writer) finish(failure error) (*file, error) {
	if w.out == nil {
		return nil, w.err
	}
	if !w.block.isEmpty() {
		w.endBlock()
	}
	w.err, w.blocks, w.blocksEnd = errors.Join(w.err, failure), slices.Clone(w.blocks), w.size+int64(len(w.buffer))
	w.buffer = w.appendTo(w.buffer)
	w.write()
	if w.err == nil && w.size >= syncBytes {
		w.err = w.out.Sync()
	}
	if w.err = errors.Join(w.err, w.out.Close()); w.err == nil {
		w.err = os.Rename(w.out.Name(), w.path)
	}
	if w.err != nil {
		_ = os.Remove(w.out.Name()) // If it stays, the next start removes it.
		return nil, w.err
	}
	return w.file, nil
}
