package keyoffsets

import (
	"context"
	"errors"
	"io/fs"
	"iter"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/waitctx"
)

const (
	// denseEntries is how many entries of one table make a subject dense there. Its records are then so close together
	// that a scan costs little more.
	denseEntries = 4096
	// maxOffsets is the most offsets of one answer, because each waiting reader keeps its own.
	maxOffsets = 256
)

// A table is a file, or a memtable's part for one series. Its methods may use a buffer of readBufferBytes.
type table interface {
	coverage(marker uint64, buffer []byte) ([]Range, error)
	// find returns the offsets of the matching entries, in any order and also outside the query's range.
	find(q hashQuery, buffer []byte) (offsets []port.Offset, isDense bool, err error)
}

type hashQuery struct{ low, high, anyKey uint64 }

func (q hashQuery) matches(hash uint64) bool { return hash-q.low <= q.high-q.low || hash == q.anyKey }

// A piece is a range that one table covers.
type piece struct {
	Range
	table table
}

// Find says where a key, or the keys with a prefix, may have records from the start of a range on. The answer may end
// before the range does. Its only error is that of ctx.
func (x *Index) Find(ctx context.Context, s Series, key []byte, isPrefix bool, within Range) (port.KeyOffsets, error) {
	buffer, err := x.takeBuffer(ctx)
	if err != nil {
		return port.KeyOffsets{}, err
	}
	defer func() { x.buffers <- buffer }()
	var pieces []piece
	uncoveredTo := within.To
	for p := range x.pieces(s, within, buffer) {
		pieces, uncoveredTo = append(pieces, p), min(uncoveredTo, p.From)
		if p.contains(within.From) { // Later offsets are in the newer tables, which came first.
			break
		}
	}
	if uncoveredTo > within.From {
		return port.KeyOffsets{To: uncoveredTo, Coverage: port.NotCovered}, nil
	}

	q := hashQuery{anyKey: s.marker() + 1}
	q.low, q.high = s.hashesOf(key, isPrefix)
	found := port.KeyOffsets{To: within.From, Coverage: port.Sparse}
	for len(found.Offsets) <= maxOffsets {
		i := slices.IndexFunc(pieces, func(p piece) bool { return p.contains(found.To) })
		if i < 0 {
			return found, nil
		}
		rest := Range{found.To, pieces[i].To}
		offsets, isDense, err := pieces[i].table.find(q, buffer)
		x.checkRead(pieces[i].table, err)
		switch {
		case (isDense || err != nil) && found.To > within.From:
			return found, nil
		case err != nil:
			return port.KeyOffsets{To: rest.To, Coverage: port.NotCovered}, nil
		case isDense:
			return port.KeyOffsets{To: rest.To, Coverage: port.Dense}, nil
		}
		offsets = slices.DeleteFunc(offsets, func(o port.Offset) bool { return !rest.contains(o) })
		slices.Sort(offsets)
		found.Offsets, found.To = append(found.Offsets, slices.Compact(offsets)...), rest.To
	}
	found.Offsets, found.To = slices.Clone(found.Offsets[:maxOffsets]), found.Offsets[maxOffsets]
	return found, nil
}

// Uncovered returns the parts of a range that the index does not cover, in their order.
func (x *Index) Uncovered(ctx context.Context, s Series, within Range) (uncovered []Range, err error) {
	buffer, err := x.takeBuffer(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { x.buffers <- buffer }()
	var covered []Range
	for p := range x.pieces(s, within, buffer) {
		covered = withRange(covered, p.Range)
	}
	from := within.From
	for _, r := range append(covered, Range{within.To, within.To}) {
		if from < r.From {
			uncovered = append(uncovered, Range{from, r.From})
		}
		from = r.To
	}
	return uncovered, nil
}

// takeBuffer waits until the files are loaded, and for one of the buffers, which limit the concurrent reads.
func (x *Index) takeBuffer(ctx context.Context) ([]byte, error) {
	waitctx.Announce(ctx)
	select {
	case buffer := <-x.buffers:
		if buffer == nil {
			buffer = make([]byte, readBufferBytes)
		}
		return buffer, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// pieces returns what each table covers of a range, the newest table first.
func (x *Index) pieces(s Series, within Range, buffer []byte) iter.Seq[piece] {
	var inMemory []table
	x.mu.Lock()
	for _, m := range []*memtable{x.active, x.sorting} {
		if m != nil && m.series[s.marker()] != nil {
			inMemory = append(inMemory, *m.series[s.marker()])
		}
	}
	files := x.files
	x.mu.Unlock()
	return func(yield func(piece) bool) {
		visit := func(t table) bool {
			ranges, err := t.coverage(s.marker(), buffer)
			x.checkRead(t, err)
			for _, r := range slices.Backward(ranges) {
				r = Range{max(r.From, within.From), min(r.To, within.To)}
				if r.From < r.To && !yield(piece{r, t}) {
					return false
				}
			}
			return true
		}
		for _, t := range inMemory {
			if !visit(t) {
				return
			}
		}
		for _, f := range slices.Backward(files) {
			if !visit(f) {
				return
			}
		}
	}
}

// checkRead deletes a file that is damaged or gone. After any other error, such as a lack of descriptors, it stays.
func (x *Index) checkRead(t table, err error) {
	f, isFile := t.(*file)
	isLost := isFile && (errors.Is(err, errDamaged) || errors.Is(err, fs.ErrNotExist))
	if isLost && x.delete(f) {
		x.warn(err, f.path)
	}
}
