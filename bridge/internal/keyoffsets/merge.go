package keyoffsets

import (
	"context"
	"math"
	"os"
	"slices"
	"sort"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
)

const (
	// A merge takes files of which none has more than a sixth of the bytes, so that an entry is rewritten few times.
	minMergeFiles, maxMergeFiles, minMergeGrowth = 8, 32, 6
	// A merge pauses for live records after each mergeSteps-th of a memtable's entries, which is a quarter of the pause.
	mergePause, mergeSteps = time.Millisecond, 64
)

// mergeFiles merges files whenever there are new ones, until ctx ends.
func (x *Index) mergeFiles(ctx context.Context) {
	for {
		select {
		case <-x.flushed:
		case <-ctx.Done():
			return
		}
		for x.mergeRound(ctx) {
			x.evict()
		}
	}
}

// mergeRound does at most one merge for each topic, and reports whether another round may find more.
func (x *Index) mergeRound(ctx context.Context) (hasChanged bool) {
	limit := x.limit()
	for _, t := range x.sortedTopics() {
		// Files are deleted whole, so none has more than a quarter of a topic that is not small.
		parts := filesToMerge(t.files, min(limit/mergeShare, max(t.bytes/4, limit/4096)))
		if t.isObsolete || parts == nil {
			continue
		}
		merged, err := x.merge(ctx, parts)
		switch {
		case err == nil:
			x.replace(parts, merged)
		case ctx.Err() != nil:
			return false
		case !x.deleteIfLost(err): // The next flush brings another attempt.
			x.warn(err, x.cfg.Dir)
			return false
		}
		hasChanged = true
	}
	return hasChanged
}

// filesToMerge returns the files of adjacent ages that should become one of at most maxBytes, or nil. It prefers the
// merge that removes a file for the fewest bytes.
func filesToMerge(files []*file, maxBytes int64) (best []*file) {
	bestCost := int64(math.MaxInt64)
	for first := range files {
		var sum, largest int64
		for i, f := range files[first:min(len(files), first+maxMergeFiles)] {
			if sum, largest = sum+f.size, max(largest, f.size); sum > maxBytes {
				break
			}
			isLastMerge := sum > maxBytes/2 && 3*largest <= 2*sum
			if (isLastMerge || i+1 >= minMergeFiles && minMergeGrowth*largest <= sum) && sum/int64(i) < bestCost {
				best, bestCost = files[first:first+i+1], sum/int64(i)
			}
		}
	}
	return best
}

// merge writes a file with all that its parts have.
func (x *Index) merge(ctx context.Context, parts []*file) (*file, error) {
	foot := footer{keyspace: parts[0].keyspace}
	for _, f := range parts {
		foot.oldest, foot.time = earlier(foot.oldest, f.oldest), max(foot.time, f.time)
		foot.spans, foot.replaced = append(foot.spans, f.spans...), append(foot.replaced, f.number)
	}
	w := x.newWriter(foot)
	var cursors []*cursor
	for _, f := range parts {
		opened, err := os.Open(f.path)
		if err != nil {
			return w.finish(f.readError(err))
		}
		defer opened.Close()
		cursors = append(cursors, newCursor(f, opened, w.extents))
	}
	return w.finish(x.copyInOrder(ctx, cursors, w))
}

func (x *Index) copyInOrder(ctx context.Context, cursors []*cursor, w *writer) error {
	for _, c := range cursors {
		if err := c.fill(); err != nil {
			return err
		}
	}
	isDone := func(c *cursor) bool { return len(c.entries) == 0 }
	cursors = slices.DeleteFunc(cursors, isDone)
	step := max(mergeSteps, x.cfg.FileEntries/mergeSteps)
	for left := step; len(cursors) > 0 && w.err == nil; left-- {
		if left == 0 {
			if err := mono.Sleep(ctx, mergePause); err != nil {
				return err
			}
			left = step
		}
		next := cursors[0]
		for _, c := range cursors[1:] {
			if c.entries[0].isBefore(next.entries[0]) {
				next = c
			}
		}
		w.add(next.entries[0])
		if next.entries = next.entries[1:]; isDone(next) {
			if err := next.fill(); err != nil {
				return err
			}
			cursors = slices.DeleteFunc(cursors, isDone)
		}
	}
	return nil
}

// A cursor reads the entries of a file in their order, with the ordinals that they have in the result of a merge.
type cursor struct {
	*file
	opened  *os.File
	shifts  []uint64 // The ordinals of each extent grow by so much.
	next    int      // This block follows entries.
	entries []fileEntry
	decoded []fileEntry
	buffer  []byte
}

func newCursor(f *file, opened *os.File, merged extents) *cursor {
	c := &cursor{file: f, opened: opened, buffer: make([]byte, blockBytes)}
	for _, e := range f.extents {
		around, _ := merged.of(e.partition).at(e.From)
		c.shifts = append(c.shifts, around.ordinalOf(e.From)-e.first)
	}
	return c
}

// fill decodes the next block. At the end of the file, entries stays empty.
func (c *cursor) fill() error {
	if c.next == len(c.blocks) || len(c.extents) == 0 {
		return nil
	}
	runs, err := c.readBlock(c.opened, c.next, c.buffer)
	if err == nil {
		c.decoded = c.decoded[:0]
		i := 0
		err = visitRuns(runs, c.blocks[c.next], hashRange{0, math.MaxUint64}, func(e fileEntry) {
			if around := &c.extents[i]; e.ordinal-around.first >= uint64(around.To-around.From) {
				i = sort.Search(len(c.extents), func(i int) bool { return c.extents[i].first > e.ordinal }) - 1
			}
			c.decoded = append(c.decoded, fileEntry{e.hash, e.ordinal + c.shifts[i]})
		})
	}
	c.entries, c.next = c.decoded, c.next+1
	return c.readError(err)
}
