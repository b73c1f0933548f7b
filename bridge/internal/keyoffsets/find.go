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
	// denseSpacing is the most offsets for each record of a key that is dense in a part of a table.
	denseSpacing = 128
	// maxOffsets is the most offsets of one answer, because each waiting reader keeps its own.
	maxOffsets = 256
)

// A table is a file, or a memtable's part for one series. Its methods may use a buffer of readBufferBytes.
type table interface {
	coverage(marker uint64, buffer []byte) ([]Range, error)
	// find returns the offsets of the matching entries, in any order and also outside the query's range.
	find(q hashQuery, buffer []byte) (offsets []port.Offset, isDense bool, err error)
	// newest is like find for one hash. If that is dense, it returns only the end of the range, which begins at from.
	newest(hash uint64, within Range, buffer []byte) (offsets []port.Offset, from port.Offset, err error)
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
		if isDense && !isPrefix {
			offsets, rest, isDense, err = densePart(pieces[i].table, q, rest, buffer)
		}
		x.checkRead(pieces[i].table, err)
		switch {
		case (isDense || err != nil) && found.To > within.From:
			return found, nil
		case err != nil:
			return port.KeyOffsets{To: rest.To, Coverage: port.NotCovered}, nil
		case isDense:
			return port.KeyOffsets{To: rest.To, Coverage: port.Dense}, nil
		}
		found.Offsets, found.To = append(found.Offsets, sortedIn(rest, offsets)...), rest.To
	}
	found.Offsets, found.To = slices.Clone(found.Offsets[:maxOffsets]), found.Offsets[maxOffsets]
	return found, nil
}

// densePart looks again at a key that is dense in a table, because its records may have come in one burst, as the
// tokens of an answer do. It returns either the key's offsets in the range, or the shorter range in which it is dense.
func densePart(t table, q hashQuery, rest Range, buffer []byte) (offsets []port.Offset, part Range, isDense bool, err error) {
	offsets, from, err := newestOfKey(t, q, rest, buffer)
	if len(offsets) == 0 {
		return nil, rest, from > rest.From, err
	}
	end := offsets[len(offsets)-1] + 1
	if from > rest.From || port.Offset(len(offsets))*denseSpacing >= end-rest.From {
		return nil, Range{rest.From, end}, true, nil
	}
	return offsets, rest, false, nil
}

// newestOfKey returns, sorted, all offsets that a reader of one key needs from from to the end of a range.
func newestOfKey(t table, q hashQuery, within Range, buffer []byte) (offsets []port.Offset, from port.Offset, err error) {
	for _, hash := range []uint64{q.low, q.anyKey} {
		more, from, err := t.newest(hash, within, buffer)
		if err != nil {
			return nil, 0, err
		}
		offsets, within.From = append(offsets, more...), from
	}
	return sortedIn(within, offsets), within.From, nil
}

func sortedIn(r Range, offsets []port.Offset) []port.Offset {
	offsets = slices.DeleteFunc(offsets, func(o port.Offset) bool { return !r.contains(o) })
	slices.Sort(offsets)
	return slices.Compact(offsets)
}

// FindNewest returns the last n offsets at which a key may have records in a range. The answer may begin after the
// range does, and is never Dense. Its only error is that of ctx.
func (x *Index) FindNewest(ctx context.Context, s Series, key []byte, within Range, n int) (port.KeyOffsets, error) {
	buffer, err := x.takeBuffer(ctx)
	if err != nil {
		return port.KeyOffsets{}, err
	}
	defer func() { x.buffers <- buffer }()
	q := hashQuery{anyKey: s.marker() + 1}
	q.low, q.high = s.hashesOf(key, false)
	found := port.KeyOffsets{From: within.To}
	var pieces []piece // The backfill's tables are newer than those with later offsets, so their pieces have to wait.
	for p := range x.pieces(s, within, buffer) {
		pieces = append(pieces, p)
		for i := len(pieces) - 1; i >= 0; i-- {
			if !pieces[i].contains(found.From - 1) {
				continue
			}
			offsets, from, err := newestOfKey(pieces[i].table, q, Range{pieces[i].From, found.From}, buffer)
			x.checkRead(pieces[i].table, err)
			if err != nil {
				return found, nil
			}
			found = port.KeyOffsets{Coverage: port.Sparse, Offsets: append(offsets, found.Offsets...), From: from}
			if len(found.Offsets) > n {
				surplus := len(found.Offsets) - n
				found.Offsets, found.From = slices.Clone(found.Offsets[surplus:]), found.Offsets[surplus-1]+1
			}
			if len(found.Offsets) == n || found.From == within.From {
				return found, nil
			}
			i = len(pieces)
		}
	}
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
