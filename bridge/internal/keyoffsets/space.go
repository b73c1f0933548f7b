package keyoffsets

import (
	"cmp"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/diskfull"
)

const (
	defaultMaxBytes = 8 << 30
	// A merge makes a file of at most this share of the limit, and needs room for it beside its parts.
	mergeShare = 16
)

// limitOf returns how many bytes the directory may take of a disk on which it could have so many. A fixed limit still
// leaves half of them to the Raft logs and the states.
func limitOf(maxBytes, available int64) int64 {
	if maxBytes == 0 {
		return min(defaultMaxBytes, available/4)
	}
	return min(maxBytes, available/2)
}

func (x *Index) limit() int64 {
	free, err := diskfull.FreeBytes(x.cfg.Dir)
	if err != nil {
		return cmp.Or(x.cfg.MaxBytes, defaultMaxBytes)
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	return limitOf(x.cfg.MaxBytes, x.fileBytes+x.journalBytes+free)
}

// thresholds returns how many bytes of files are the most, and how many make the index full. The rest of the limit is
// for a merge, the journal and a flush. A full index is still full after an eviction, so that the backfill does not
// bring back what was evicted.
func (x *Index) thresholds(limit int64) (most, full int64) {
	flushBytes := 16 * int64(x.cfg.FileEntries)
	most = limit - limit/mergeShare - min(limit/4, x.maxJournalBytes()+flushBytes)
	return most, most - max(most/8, flushBytes)
}

// evict deletes files until the rest fit, and decides which topics are limited.
func (x *Index) evict() {
	x.evicting.Lock()
	defer x.evicting.Unlock()
	most, full := x.thresholds(x.limit())
	for f := x.nextToEvict(most); f != nil; f = x.nextToEvict(most) {
		x.delete(f)
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	var used, largest int64
	for _, t := range x.topics {
		if !t.isObsolete {
			used, largest = used+t.bytes, max(largest, t.bytes)
		}
	}
	for _, t := range x.topics {
		// Topics of about one size stay limited, because their backfills would otherwise evict each other without end.
		isLarge := t.bytes == largest || t.floors != nil && 2*(t.bytes+t.evicted) >= largest
		if t.isLimited = used > full && isLarge && !t.isObsolete; !t.isLimited {
			t.floors, t.evicted = nil, 0
			if len(t.files) == 0 {
				delete(x.topics, t.keyspace)
			}
		}
	}
}

// nextToEvict returns nil if the files fit into so many bytes. Else it returns the oldest file of an obsolete topic, or
// of the topic that takes the most space.
func (x *Index) nextToEvict(most int64) *file {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.fileBytes <= most {
		return nil
	}
	var next *topic
	for _, t := range x.topics {
		if next == nil || t.isObsolete && !next.isObsolete ||
			t.isObsolete == next.isObsolete && cmp.Or(cmp.Compare(t.bytes, next.bytes), t.compare(next.keyspace)) > 0 {
			next = t
		}
	}
	if !next.isObsolete {
		x.markCut(next)
		next.evicted = next.files[0].size
	}
	return next.files[0]
}

// markCut notes that a topic loses entries to the limit. The caller holds mu.
func (x *Index) markCut(t *topic) {
	if t.floors == nil {
		t.isLimited, t.floors = true, make(map[seriesID]port.Offset)
		signal(x.cut)
	}
}

// IsWritable reports whether the last write to the disk has succeeded.
func (x *Index) IsWritable() bool { return !x.isFailing.Load() }

// WouldKeep reports whether the index would keep the records of a series just below an offset, as far as it knows.
func (x *Index) WouldKeep(s Series, below port.Offset) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	t := x.topics[s.keyspace]
	return x.IsWritable() && (t == nil || below > t.floors[s.seriesID])
}
