package keyoffsets

import (
	"os"
	"sync"

	"github.com/tidewire/tidewire/bridge/port"
)

// A prefix is dense in a file if it has more than a share of the blocks, because each lookup would decode them all.
const (
	densePrefixShare                 = 128
	minPrefixBlocks, maxPrefixBlocks = 4, 512
)

// A fileTable is what a file has of one partition.
type fileTable struct {
	*file
	partition int32
	cache     *blockCache
}

// collect implements table.
func (t fileTable) collect(hashes hashRange, c *collector) error {
	e, _ := t.extents.of(t.partition).at(c.within.From)
	blocks := func() (first, end int) {
		return t.blocksOf(fileEntry{hashes.low, e.ordinalOf(c.within.From)}, fileEntry{hashes.high, e.ordinalOf(c.within.To - 1)})
	}
	first, end := blocks()
	if hashes.low < hashes.high && end-first > min(maxPrefixBlocks, max(minPrefixBlocks, len(t.blocks)/densePrefixShare)) {
		return errDense
	}
	for first < end {
		i := first
		if c.wantsLast {
			end--
			i = end
		} else {
			first++
		}
		runs, err := t.cache.read(t.file, i)
		if err == nil {
			err = visitRuns(runs, t.blocks[i], hashes, func(found fileEntry) {
				c.add(e.From + port.Offset(found.ordinal-e.first))
			})
		}
		if err != nil {
			return t.readError(err)
		}
		if hashes.low == hashes.high && first < end { // The entries of one hash are sorted, so the rest may be needless.
			c.trim()
			newFirst, newEnd := blocks()
			first, end = max(first, newFirst), min(end, newEnd)
		}
	}
	return nil
}

// cachedBlocks is enough for the concurrent searches of a mapping's keys, which ask partition after partition.
const cachedBlocks = 1024

// A blockCache has the blocks that were read last, so that the lookups of a key in all partitions share their reads.
type blockCache struct {
	mu    sync.Mutex
	runs  map[blockID][]byte
	ring  [cachedBlocks]blockID
	reads int
}

type blockID struct {
	file  int64
	block int
}

// read returns the runs of a block.
func (c *blockCache) read(f *file, i int) ([]byte, error) {
	id := blockID{f.number, i}
	c.mu.Lock()
	runs := c.runs[id]
	c.mu.Unlock()
	if runs != nil {
		return runs, nil
	}
	opened, err := os.Open(f.path)
	if err != nil {
		return nil, err
	}
	defer opened.Close()
	runs, err = f.readBlock(opened, i, make([]byte, blockBytes))
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	oldest := &c.ring[c.reads%cachedBlocks]
	delete(c.runs, *oldest)
	c.runs[id], *oldest = runs, id
	c.reads++
	return runs, nil
}
