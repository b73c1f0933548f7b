package keyindex

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/bridge/internal/state/keytree"
)

// An index is serialized as a sequence of chunks, both for the disk and for edge nodes. The first byte of a chunk is
// its type.
const (
	chunkKeys       = 'k' // The chunk has leaves of Index.keys, each preceded by its length.
	chunkSourceKeys = 'm'
	chunkTrailer    = 'e' // The chunk is the last one, and has a trailer as JSON.
)

// Format is the version of the chunk format. An index that was saved with another version is rebuilt.
const Format = 2

// chunkBytes is the size at which a chunk ends. Its last leaf may exceed it.
const chunkBytes = 256 << 10

// A trailer ends a serialized index, and has the index's progress in each partition.
type trailer struct {
	Chunks   int        `json:"Chunks"` // Chunks is the number of chunks before the trailer.
	Progress []Progress `json:"Parts"`
}

// Encode serializes the snapshot, and calls emit with each chunk. A chunk is valid only during the call.
func (s *Snapshot) Encode(emit func(chunk []byte) error) error {
	end := trailer{Progress: s.progress}
	var chunk []byte
	flush := func() error {
		if len(chunk) == 0 {
			return nil
		}
		end.Chunks++
		err := emit(chunk)
		chunk = chunk[:0]
		return err
	}
	for i, view := range []keytree.View{s.keys, s.sourceKeys} {
		kind := []byte{chunkKeys, chunkSourceKeys}[i]
		for leaf := range view.Leaves {
			if len(chunk) == 0 {
				chunk = append(chunk, kind)
			}
			chunk = append(binary.AppendUvarint(chunk, uint64(len(leaf))), leaf...)
			if len(chunk) < chunkBytes {
				continue
			}
			if err := flush(); err != nil {
				return err
			}
		}
		if err := flush(); err != nil {
			return err
		}
	}
	text, err := json.Marshal(end)
	if err != nil {
		return err
	}
	return emit(append([]byte{chunkTrailer}, text...))
}

// ErrMalformed means that the chunks given to Decode are not a complete serialized index.
var ErrMalformed = errors.New("malformed index")

// Decode builds an index from the chunks that Encode has made. read must call emit with each chunk, in order. Before
// each chunk, Decode calls grown with the memory that the index uses so far. An error from grown aborts the decoding.
func Decode(mapped bool, read func(emit func(chunk []byte) error) error, grown func(bytes int64) error) (*Index, error) {
	x := New(mapped)
	chunks := 0
	var end *trailer
	err := read(func(chunk []byte) error {
		if len(chunk) == 0 || end != nil {
			return ErrMalformed
		}
		if err := grown(x.Bytes()); err != nil {
			return err
		}
		chunks++
		switch chunk[0] {
		case chunkKeys:
			return loadLeaves(&x.keys, chunk[1:])
		case chunkSourceKeys:
			return loadLeaves(&x.sourceKeys, chunk[1:])
		case chunkTrailer:
			if json.Unmarshal(chunk[1:], &end) == nil {
				return nil
			}
		}
		return ErrMalformed
	})
	if err != nil {
		return nil, err
	}
	if end == nil || end.Chunks != chunks-1 {
		return nil, fmt.Errorf("%w: chunks are missing", ErrMalformed)
	}
	x.progress = end.Progress
	for _, tree := range []*keytree.Tree{&x.keys, &x.sourceKeys} {
		if !x.recount(tree) {
			return nil, ErrMalformed
		}
	}
	return x, nil
}

func loadLeaves(tree *keytree.Tree, b []byte) error {
	for len(b) > 0 {
		n, w := binary.Uvarint(b)
		if w <= 0 || n > uint64(len(b)-w) || tree.Load(b[w:w+int(n)]) != nil {
			return ErrMalformed
		}
		b = b[w+int(n):]
	}
	return nil
}

// recount adds the keys of a freshly loaded tree to the index's counters, and reports whether all their rows are valid.
func (x *Index) recount(tree *keytree.Tree) bool {
	var rs rows
	for key, value := range tree.View(nil).All {
		var ok bool
		rs, ok = rs[:0].decode(value, key)
		if !ok || slices.ContainsFunc(rs, func(r Row) bool { return int(r.Partition) >= len(x.progress) }) {
			return false
		}
		x.updateCounts(tree, rs, len(key)+len(value), 1)
	}
	return true
}
