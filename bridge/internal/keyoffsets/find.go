package keyoffsets

import (
	"context"
	"errors"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/waitctx"
)

const (
	// A subject is dense where denseEntries of its records have at most denseSpacing offsets each. They are then so close
	// together that a scan costs little more.
	denseEntries, denseSpacing = 4096, 32
	// maxDenseEntries is the most records of a subject that one Dense answer spans, because it has to decode them.
	maxDenseEntries = 8 * denseEntries
	// maxOffsets is the most offsets of one answer, because each waiting reader keeps its own.
	maxOffsets = 256
)

var errDense = errors.New("the prefix has too many entries in the file")

// A table is what a file or a memtable has of one series.
type table interface {
	// collect gives a collector the offsets of the entries with some hashes. The table must cover the collector's range.
	collect(hashes hashRange, c *collector) error
}

// A collector keeps the first or the last n offsets of a range, which it gets in any order.
type collector struct {
	within    Range // It shrinks to the part in which offsets has all.
	n         int
	wantsLast bool
	offsets   []port.Offset
}

func (c *collector) add(o port.Offset) {
	if c.within.contains(o) {
		if c.offsets = append(c.offsets, o); len(c.offsets) > 2*c.n {
			c.trim()
		}
	}
}

// trim sorts the offsets, and drops those beyond n.
func (c *collector) trim() {
	slices.Sort(c.offsets)
	c.offsets = slices.Compact(c.offsets)
	switch surplus := len(c.offsets) - c.n; {
	case surplus > 0 && c.wantsLast:
		c.within.From = c.offsets[surplus-1] + 1
		c.offsets = slices.Delete(c.offsets, 0, surplus)
	case surplus > 0:
		c.within.To, c.offsets = c.offsets[c.n], c.offsets[:c.n]
	}
}

// run collects what a reader of some hashes needs from a table.
func (c *collector) run(t table, hashes hashRange) error {
	err := t.collect(hashes, c)
	if err == nil {
		err = t.collect(hashRange{anyKeyHash, anyKeyHash}, c)
	}
	c.trim()
	return err
}

// Find says where a key, or the keys with a prefix, may have records from the start of a range on. The answer may end
// before the range does. Its only error is that of ctx.
func (x *Index) Find(ctx context.Context, s Series, key []byte, isPrefix bool, within Range) (port.KeyOffsets, error) {
	hashes := s.hashesOf(key, isPrefix)
	return lookUp(ctx, x, s, within, func(pieces []piece) (port.KeyOffsets, error) {
		if len(pieces) == 0 {
			return port.KeyOffsets{To: within.To, Coverage: port.NotCovered}, nil
		}
		if pieces[0].From > within.From {
			return port.KeyOffsets{To: pieces[0].From, Coverage: port.NotCovered}, nil
		}
		found := port.KeyOffsets{To: within.From, Coverage: port.Sparse}
		for i := 0; i < len(pieces) && pieces[i].From == found.To; i++ {
			next, err := findIn(pieces[i], hashes)
			switch {
			case next.Coverage != port.Sparse && i == 0:
				return next, err
			case next.Coverage != port.Sparse:
				return found, err
			}
			found.Offsets, found.To = append(found.Offsets, next.Offsets...), next.To
			if len(found.Offsets) > maxOffsets {
				found.Offsets, found.To = slices.Clone(found.Offsets[:maxOffsets]), found.Offsets[maxOffsets]
				break
			}
		}
		return found, nil
	})
}

// findIn answers for the start of a piece. A subject's records may have come in one burst, as the tokens of an answer
// do, so a Dense answer ends with them.
func findIn(p piece, hashes hashRange) (port.KeyOffsets, error) {
	c := collector{within: p.Range, n: denseEntries}
	err := c.run(p.table, hashes)
	isDenseUpTo := func(i int) bool { return port.Offset(i+1)*denseSpacing > c.offsets[i]-p.From }
	if err == nil && (c.within.To == p.To || !isDenseUpTo(denseEntries-1)) {
		return port.KeyOffsets{Coverage: port.Sparse, Offsets: c.offsets, To: c.within.To}, nil
	}
	if err == nil {
		c = collector{within: p.Range, n: maxDenseEntries}
		err = c.run(p.table, hashes)
	}
	switch {
	case errors.Is(err, errDense):
		return port.KeyOffsets{Coverage: port.Dense, To: p.To}, nil
	case err != nil:
		return port.KeyOffsets{Coverage: port.NotCovered, To: p.To}, err
	}
	last := len(c.offsets) - 1
	for !isDenseUpTo(last) {
		last--
	}
	return port.KeyOffsets{Coverage: port.Dense, To: c.offsets[last] + 1}, nil
}

// FindNewest returns the last n offsets at which a key may have records in a range. The answer may begin after the
// range does, and is never Dense. Its only error is that of ctx.
func (x *Index) FindNewest(ctx context.Context, s Series, key []byte, within Range, n int) (port.KeyOffsets, error) {
	hashes := s.hashesOf(key, false)
	return lookUp(ctx, x, s, within, func(pieces []piece) (port.KeyOffsets, error) {
		found := port.KeyOffsets{From: within.To}
		for i := len(pieces) - 1; i >= 0 && pieces[i].To == found.From && len(found.Offsets) < n; i-- {
			c := collector{within: pieces[i].Range, n: n - len(found.Offsets), wantsLast: true}
			if err := c.run(pieces[i].table, hashes); err != nil {
				return found, err
			}
			found = port.KeyOffsets{Coverage: port.Sparse, Offsets: slices.Concat(c.offsets, found.Offsets), From: c.within.From}
		}
		return found, nil
	})
}

// Uncovered returns the parts of a range that the index does not cover, in their order.
func (x *Index) Uncovered(ctx context.Context, s Series, within Range) ([]Range, error) {
	return lookUp(ctx, x, s, within, func(pieces []piece) ([]Range, error) { return holes(pieces, within), nil })
}

// lookUp searches the pieces of a range once the files are loaded. It starts again if a file is gone, which a merge
// may have replaced. After any other failure, the search's answer must still be right.
func lookUp[T any](ctx context.Context, x *Index, s Series, within Range, search func([]piece) (T, error)) (found T, err error) {
	waitctx.Announce(ctx)
	select {
	case <-x.readPermits:
		defer func() { x.readPermits <- struct{}{} }()
	case <-ctx.Done():
		return found, ctx.Err()
	}
	for {
		x.mu.Lock()
		pieces := x.pieces(s, within)
		x.mu.Unlock()
		if found, err = search(pieces); !x.deleteIfLost(err) {
			x.warn(err, x.cfg.Dir)
			return found, nil
		}
	}
}
