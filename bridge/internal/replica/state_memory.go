package replica

import (
	"context"

	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/port"
)

// The indexes of all topics may take half of the cache's budget. The records in the cache make room
// for them: what fitted before a restart must fit after it, whatever the cache holds then.

// free returns how many more bytes the indexes may take. It is negative if they have too many.
func (ix *indexer) free() int64 {
	stats := ix.b.cfg.Cache.Stats()
	return stats.Budget/2 - stats.Reserved
}

// roomFor returns how many bytes the table of a topic or mapping may have in all. The caller holds mu.
func (ix *indexer) roomFor(name string) int64 {
	room := ix.free()
	if t := ix.tables[ix.b.InKafka(port.TopicPartition{Topic: name}).Topic]; t != nil {
		for _, x := range t.indexes {
			_, bytes := x.size()
			room += bytes
		}
	}
	return room
}

// makeRoom frees memory if the indexes have too much. Deleted keys go first. If that does not help,
// a topic has no state any more.
func (ix *indexer) makeRoom() {
	if ix.free() >= 0 {
		return
	}
	ix.freeing.Lock() // builds wait, or they may add marks faster than these go
	defer ix.freeing.Unlock()
	for ix.free() < 0 {
		if ix.forgetDeleted(false) || ix.isWorthAReading() && ix.forgetDeleted(true) {
			continue
		}
		whole, partial := ix.measure()
		switch most := ix.b.cfg.Cache.Stats().Budget / 2; {
		case whole.all > most:
			ix.refuse(whole.largest, whole.bytes)
		case whole.all+partial.all > most: // else a table that was stopped still has its memory
			ix.refuse(partial.largest, partial.bytes)
		}
		return
	}
}

// sizes are the bytes of some indexes.
type sizes struct {
	all, bytes int64 // together, and of the largest
	largest    *index
}

// measure keeps the indexes apart that are being built for the first time. They go first: nobody
// uses them yet, and they may not fit even alone.
func (ix *indexer) measure() (whole, partial sizes) {
	for _, t := range ix.allTables() {
		for _, x := range t.indexes {
			of := &partial
			if x.whole.Load() {
				of = &whole
			}
			_, bytes := x.size()
			if of.all += bytes; bytes > of.bytes {
				of.largest, of.bytes = x, bytes
			}
		}
	}
	return whole, partial
}

// forgetDeleted removes marks, and reports whether it has found any. costly: also from a build that
// must then read its topic a second time.
func (ix *indexer) forgetDeleted(costly bool) (found bool) {
	for _, t := range ix.allTables() {
		for _, x := range t.indexes {
			before, _ := x.size()
			switch survivors := x.survivors.Load(); {
			case before.Marks <= before.Keys/16:
				continue
			case t.serving() != nil:
				x.trimHalf()
			case survivors != nil:
				keys, _ := x.snapshot()
				x.trim(keys, survivors.Others())
			case !t.mayHaveRivals(), costly:
				t.thinned.Store(true)
				x.trimHalf()
			}
			after, _ := x.size()
			found = found || after.Marks < before.Marks
		}
	}
	return found
}

// isWorthAReading reports whether the marks that are left take much of the memory. Else a topic is too
// large, and the others must not lose their saved states for it.
func (ix *indexer) isWorthAReading() bool {
	var marks float64
	for _, t := range ix.allTables() {
		for _, x := range t.indexes {
			if counts, bytes := x.size(); counts.Marks > counts.Keys/16 {
				marks += float64(bytes) * float64(counts.Marks) / float64(counts.Marks+counts.Keys)
			}
		}
	}
	return marks > float64(ix.b.cfg.Cache.Stats().Budget/32)
}

// mayHaveRivals reports whether a key may be in several partitions, as far as records were read.
func (t *table) mayHaveRivals() bool {
	t.b.mu.RLock()
	defer t.b.mu.RUnlock()
	m := t.b.topics[t.topic]
	return m.Partitions > 1 && (t.strays.Load() || t.b.cfg.AnyPartitioner || m.Scattered || t.b.cfg.keysDecoded(t.topic))
}

// checkThinned ends a round that has read everything if a record may have won that a removed mark had
// beaten. The next one knows which marks it needs: see keyindex.Survivors.
func (r *round) checkThinned() {
	r.b.states.freeing.Lock()
	defer r.b.states.freeing.Unlock()
	again := r.thinned.Swap(false) && r.mayHaveRivals()
	for _, x := range r.indexes {
		if survivors := x.survivors.Swap(nil); survivors != nil {
			keys, _ := x.snapshot()
			again = again || !survivors.Cover(keys)
		}
	}
	if !again {
		return
	}
	r.log.Warn().Msg("the topic's deleted keys do not fit into memory, and may have older records in other partitions: reading it a second time. Raise TIDEWIRE_CACHE_BYTES to start sooner")
	for _, x := range r.indexes {
		keys, _ := x.snapshot()
		x.survivors.Store(keys.Survivors())
	}
	r.void.Store(true)
	r.interrupt()
}

// refuse takes the state from a topic because its index does not fit. Mappings need the index of their
// source.
func (ix *indexer) refuse(x *index, bytes int64) {
	all := bytes // a next try may have to build the other indexes too
	for _, other := range x.t.indexes {
		if _, more := other.size(); other != x {
			all += more
		}
	}
	ix.mu.Lock()
	defer ix.mu.Unlock()
	for _, other := range x.t.indexes {
		if t := ix.topics[other.name]; t != nil && t.none == "" && (other == x || x.mapping == nil) {
			t.none, t.large = stateTooLarge, all
			ix.b.log.Error().Str("topic", other.name).Int64("bytes", bytes).Int64("cache_bytes", ix.b.cfg.Cache.Stats().Budget).
				Msg("the index of the topic's keys does not fit into the cache's memory: clients cannot get its state. Raise TIDEWIRE_CACHE_BYTES")
		}
	}
	ix.stop(x.t)
	ix.signal()
	ix.check()
}

// IsOverShare reports whether a publish could make the indexes grow, and its user's keys
// already take more of their memory than is free. So no user can fill it and take the state from all.
// Records do not show whether an anonymous client has written them, so those get what is left until an
// eighth is free. req is as Kafka will get it.
func (b *Replica) IsOverShare(ctx context.Context, tp port.TopicPartition, req *port.PublishRequest) bool {
	t := b.states.tableOf(tp.Topic)
	switch {
	case t == nil || req.Key == nil:
		return false
	case !b.cfg.keysWithSchema(tp.Topic):
		return t.mayGrow(req.Key, req.Value) && !b.hasShareLeft(req.User)
	case b.hasShareLeft(req.User): // first, so that others never wait for the registry
		return false
	}
	find, cancel := b.schemas.findOrAsk(ctx, b.GroupOf(tp), tp.Topic)
	defer cancel()
	key := b.schemas.textKeys(find, []port.Record{{Key: req.Key}})[0]
	return key == nil || t.mayGrow(key, req.Value) // nil: it may be decoded later
}

// mayGrow reports whether a record may add a key, or a subject of a mapping.
func (t *table) mayGrow(key, value []byte) bool {
	known := false
	t.indexes[0].change(func(keys *keyindex.Index) { known = keys.Has(key) })
	return !known || len(t.indexes) > 1 && value != nil
}

func (b *Replica) hasShareLeft(user string) bool {
	held, stats := int64(0), b.cfg.Cache.Stats()
	if stats.Reserved <= stats.Budget/4 { // more is free than all users have
		return true
	}
	for _, t := range b.states.allTables() {
		for _, x := range t.indexes {
			x.change(func(keys *keyindex.Index) { held += keys.BytesOf(user) })
		}
	}
	if user == "" {
		held = stats.Budget / 16
	}
	return held <= stats.Budget/2-stats.Reserved
}
