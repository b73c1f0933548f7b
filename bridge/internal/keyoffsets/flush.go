package keyoffsets

import (
	"math/bits"
	"os"
	"slices"
	"time"
)

// maxJournalBytes ends a memtable whose records have come one by one, with a chunk for each.
func (x *Index) maxJournalBytes() int64 { return 32 * int64(x.cfg.FileEntries) }

// save flushes the active memtable if it is full, or else writes its changes to the journal.
func (x *Index) save() {
	x.mu.Lock()
	if x.active.entries >= x.cfg.FileEntries || x.journal.size >= x.maxJournalBytes() {
		x.mu.Unlock()
		x.flush()
		return
	}
	changes := x.active.takeChanges()
	x.mu.Unlock()
	x.warn(x.journal.write(changes), x.journal.path)
	x.isFailing.Store(x.journal.hasFailed)
	x.mu.Lock()
	x.journalBytes = x.journal.size
	x.mu.Unlock()
}

// flush writes the active memtable to files, and starts another with its journal.
func (x *Index) flush() {
	x.mu.Lock()
	m := x.active
	x.active, x.flushing = newMemtable(), m
	x.mu.Unlock()

	err := x.writeFiles(m)
	x.warn(err, x.cfg.Dir)
	_ = os.Remove(x.journal.path) // A memtable that filled within a second has no journal.
	x.startJournal()
	x.journal.hasFailed = err != nil
	x.isFailing.Store(err != nil)
	x.mu.Lock()
	x.flushing, x.journalBytes = nil, 0
	x.mu.Unlock()
	x.evict()
	signal(x.flushed)
}

// writeFiles writes a file with the new records of each topic. What the backfill has added gets a file for each series,
// because their ages may be far apart.
func (x *Index) writeFiles(m *memtable) error {
	var groups, backfilled [][]*part
	groupOf := make(map[keyspace]int)
	for _, p := range m.parts {
		i, hasGroup := groupOf[p.keyspace]
		switch {
		case p.isBackfill:
			backfilled = append(backfilled, []*part{p})
		case hasGroup:
			groups[i] = append(groups[i], p)
		default:
			groupOf[p.keyspace], groups = len(groups), append(groups, []*part{p})
		}
	}
	for _, parts := range append(groups, backfilled...) {
		f, err := x.writeFile(parts)
		if err != nil {
			return err
		}
		x.replace(nil, f)
	}
	return nil
}

func (x *Index) writeFile(parts []*part) (*file, error) {
	foot, count := footer{keyspace: parts[0].keyspace, time: x.timeOfFile(parts[0])}, 0
	for _, p := range parts {
		foot.oldest, count = earlier(foot.oldest, p.oldest), count+len(p.entries)
		for _, r := range p.ranges {
			foot.spans = append(foot.spans, span{p.seriesID, r})
		}
	}
	w := x.newWriter(foot)
	entries := make([]fileEntry, 0, count)
	for _, p := range parts {
		var around extent
		extents, isCovered := w.extents.of(p.partition), false
		for _, e := range p.entries {
			if !around.contains(e.offset) {
				around, isCovered = extents.at(e.offset)
			}
			if isCovered {
				entries = append(entries, fileEntry{e.hash, around.ordinalOf(e.offset)})
			}
		}
	}
	for _, e := range sortEntries(entries) {
		w.add(e)
	}
	return w.finish(nil)
}

// timeOfFile returns the time of the file for a part. New records are newer than all others, whatever their timestamps
// and the clock say.
func (x *Index) timeOfFile(p *part) int64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	t := x.topics[p.keyspace]
	if p.isBackfill {
		return t.timeOf(p.partition, p.ranges[len(p.ranges)-1], p.newest)
	}
	if files := t.allFiles(); len(files) > 0 {
		return max(time.Now().UnixMilli(), files[len(files)-1].time+1)
	}
	return time.Now().UnixMilli()
}

// sortEntries returns a sorted copy. It first distributes the entries by the top bits of their hashes, because one
// comparison sort of them all would take a core from live records for several times as long.
func sortEntries(entries []fileEntry) []fileEntry {
	topBits := min(16, bits.Len(uint(len(entries)/8)))
	next := make([]int, 1<<topBits+1)
	for _, e := range entries {
		next[e.hash>>(64-topBits)+1]++
	}
	for i := range 1 << topBits {
		next[i+1] += next[i]
	}
	sorted := make([]fileEntry, len(entries))
	for _, e := range entries {
		bucket := e.hash >> (64 - topBits)
		sorted[next[bucket]] = e
		next[bucket]++
	}
	start := 0
	for _, end := range next {
		slices.SortFunc(sorted[start:end], fileEntry.compare)
		start = end
	}
	return sorted
}
