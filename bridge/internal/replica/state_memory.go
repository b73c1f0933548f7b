package replica

import (
	"github.com/tidewire/tidewire/bridge/internal/keyindex"
	"github.com/tidewire/tidewire/bridge/port"
)

// The indexes of all topics may take half of the cache's budget. The records in the cache make room
// for them: what fitted before a restart must fit after it, whatever the cache holds then.

// free returns how many more bytes the indexes may take. It is negative if they have too many.
func (ix *indexer) free() int64 {
	stats := ix.b.cfg.Cache.Stats()
	return stats.Budget/2 - stats.Reserved
}

// makeRoom frees memory if the indexes have too much. Deleted keys go first. If that does not help,
// the topic with the largest index has no state any more.
func (ix *indexer) makeRoom() {
	if ix.free() >= 0 {
		return
	}
	ix.freeing.Lock() // builds wait, or they may add marks faster than these go
	defer ix.freeing.Unlock()
	for ix.free() < 0 {
		var largest *index
		var all, most int64
		trimmed := false
		for _, t := range ix.allTables() {
			for _, x := range t.indexes {
				before, bytes := x.size()
				// A build may yet find the key of a mark in another partition.
				if built := t.serving() != nil; before.Marks > before.Keys/16 && (built || !t.mayHaveRivals()) {
					t.thinned.CompareAndSwap(false, !built)
					x.trimHalf()
					after, _ := x.size()
					trimmed = trimmed || after.Marks < before.Marks
				}
				if all += bytes; bytes > most {
					largest, most = x, bytes
				}
			}
		}
		if trimmed {
			continue
		}
		if all > ix.b.cfg.Cache.Stats().Budget/2 { // else a table that was stopped still has its memory
			ix.refuse(largest, most)
		}
		return
	}
}

// mayHaveRivals reports whether a key may be in several partitions, as far as records were read.
func (t *table) mayHaveRivals() bool {
	t.b.mu.RLock()
	defer t.b.mu.RUnlock()
	return t.strays.Load() || t.b.cfg.AnyPartitioner || t.b.topics[t.topic].Scattered || t.b.cfg.keysDecoded(t.topic)
}

// refuse takes the state from a topic because its index does not fit. Mappings need the index of their
// source.
func (ix *indexer) refuse(x *index, bytes int64) {
	ix.mu.Lock()
	defer ix.mu.Unlock()
	for _, other := range x.t.indexes {
		if t := ix.topics[other.name]; t != nil && t.none == "" && (other == x || x.mapping == nil) {
			t.none, t.large = stateTooLarge, bytes
			ix.b.log.Error().Str("topic", other.name).Int64("bytes", bytes).Int64("cache_bytes", ix.b.cfg.Cache.Stats().Budget).
				Msg("the index of the topic's keys does not fit into the cache's memory: clients cannot get its state. Raise TIDEWIRE_CACHE_BYTES")
		}
	}
	ix.stop(x.t)
	ix.signal()
	ix.check()
}

// MayAdd returns port.ErrOverShare if a publish could make the indexes grow, and its user's keys
// already take more of their memory than is free. So no user can fill it and take the state from all.
// Records do not show whether an anonymous client has written them, so those get what is left until an
// eighth is free.
func (b *Replica) MayAdd(req *port.PublishRequest) error {
	t := b.states.tableOf(req.Topic)
	if t == nil || req.Key == nil {
		return nil
	}
	var held int64
	grows := false
	for _, x := range t.indexes {
		x.change(func(keys *keyindex.Index) {
			held += keys.BytesOf(req.User)
			grows = grows || x.mapping == nil && !keys.Has(req.Key) || x.mapping != nil && req.Value != nil
		})
	}
	if req.User == "" {
		held = b.cfg.Cache.Stats().Budget / 16
	}
	if grows && held > b.states.free() {
		return port.ErrOverShare
	}
	return nil
}
