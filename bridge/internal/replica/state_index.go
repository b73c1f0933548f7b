package replica

import (
	"fmt"
	"hash/fnv"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/bridge/internal/doubt"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/mapping"
	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
)

// An index has the keys of a topic in Kafka, or the subjects of one of its mappings, in all
// partitions. Once it has caught up with a partition it changes together with that partition's ledger,
// under the same lock, and before the cache does.
type index struct {
	// Set once.
	t        *table
	name     string
	mapping  *mapping.Mapping // nil: the index has the topic's own keys
	settings uint64           // see Config.settingsOf

	contested atomic.Bool
	whole     atomic.Bool                        // it has had all keys on this node
	survivors atomic.Pointer[keyindex.Survivors] // while the topic is read a second time, see checkThinned
	informed  bool                               // doubt covers the time before the node started; only the table's goroutine uses it

	mu   sync.Mutex
	keys *keyindex.Index
	// places says of which log the records are, by partition and in Kafka's offsets. A place is never
	// before the records that keys has.
	places   []rowfile.Place
	doubt    doubt.Doubt
	reserved int64 // of the cache's budget
}

// indexRun is how many records or keys are handled before the lock of an index is released for others.
const indexRun = 512

// A TopicSettings is an Encoder that can describe what it makes of one topic's records.
type TopicSettings interface{ Settings(topic string) string }

// settingsOf returns a hash of the settings that decide what clients see of a topic or mapping.
func (c *Config) settingsOf(topic string, m *mapping.Mapping) uint64 {
	h, name := fnv.New64a(), topic
	if m != nil {
		name = m.Name
		fmt.Fprint(h, mapping.Fingerprint(m))
	}
	if e, ok := c.Encoder.(TopicSettings); ok {
		fmt.Fprint(h, e.Settings(name))
	}
	fmt.Fprint(h, c.valuesWithSchema(topic), c.keysWithSchema(topic), c.reading(topic))
	return h.Sum64()
}

// of returns the partition with the index's keys that belongs to a partition in Kafka.
func (x *index) of(source *Partition) *Partition {
	if x.mapping == nil {
		return source
	}
	return source.mapped[slices.IndexFunc(source.mapped, func(v *Partition) bool { return v.TP.Topic == x.name })]
}

// change calls f with the lock held.
func (x *index) change(f func(keys *keyindex.Index)) {
	x.mu.Lock()
	defer x.mu.Unlock()
	f(x.keys)
	x.contested.Store(x.keys.Counts().Rivals > 0)
	if more := x.keys.Bytes() - x.reserved; more != 0 {
		x.t.b.cfg.Cache.Reserve(more)
		x.reserved += more
	}
}

// replace replaces all keys. Nil: there are none.
func (x *index) replace(keys *keyindex.Index, places []rowfile.Place) {
	if keys == nil {
		keys = keyindex.New(x.mapping != nil)
	}
	x.change(func(*keyindex.Index) { x.keys, x.places = keys, slices.Clone(places) })
}

func (x *index) snapshot() (*keyindex.Snapshot, []rowfile.Place) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.keys.Snapshot(), slices.Clone(x.places)
}

func (x *index) size() (keyindex.Counts, int64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.keys.Counts(), x.keys.Bytes()
}

// next returns the first offset in Kafka that the index lacks of a partition.
func (x *index) next(source *Partition) port.Offset {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.of(source).Scale.Kafka(x.keys.Part(source.TP.Partition).Next)
}

// expect notes that records up to a place are about to be added.
func (x *index) expect(partition int32, to rowfile.Place) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for int(partition) >= len(x.places) {
		x.places = append(x.places, rowfile.Place{})
	}
	if to.Next >= x.places[partition].Next {
		x.places[partition] = to
	}
}

// advance notes that all records before an offset in Kafka were added.
func (x *index) advance(p *Partition, next port.Offset) {
	x.change(func(keys *keyindex.Index) { keys.Advance(p.TP.Partition, p.Scale.Edge(next)) })
}

// add adds records of the topic itself, under the keys that clients know.
func (x *index) add(partition int32, records []port.Record, known [][]byte) {
	for from := 0; from < len(records); from += indexRun {
		x.change(func(keys *keyindex.Index) {
			for i := from; i < min(from+indexRun, len(records)); i++ {
				if keys.Add(partition, known[i], &records[i]) {
					x.outdate(known[i])
				}
			}
		})
	}
}

// moved indexes the records of a mapped partition by their subjects, and adds a record without a value
// for each subject that a key has left. plain are the records in Kafka, and to what the mapping has made
// from them.
func (x *index) moved(p *Partition, plain []port.Record, positions []port.Position, to rekeyed) rekeyed {
	out := rekeyed{missed: to.missed, used: to.used, records: make([]port.Record, 0, len(to.records)), positions: make([]port.Position, 0, len(to.records))}
	own := p.keys(plain[:to.used])
	var subjects [][]byte
	for i := range plain[:to.used] {
		r, n := &plain[i], 0
		for subjects = subjects[:0]; n < len(to.records) && to.records[n].Offset <= r.Offset; n++ {
			subjects = append(subjects, to.records[n].Key)
		}
		var moved keyindex.Moved
		x.change(func(keys *keyindex.Index) {
			if moved = keys.Move(p.TP.Partition, own[i], r, subjects); len(moved.Upset) > 0 {
				x.outdate(moved.Upset...)
			}
		})
		for _, gone := range moved.Left {
			pos := positions[i]
			pos.Seqno -= port.Seqno(r.Offset - gone.Offset)
			out.records, out.positions = append(out.records, gone), append(out.positions, pos)
		}
		out.records, out.positions = append(out.records, to.records[:n]...), append(out.positions, to.positions[:n]...)
		if to.records, to.positions = to.records[n:], to.positions[n:]; positions[i] == to.missed {
			out.before = len(out.records)
		}
	}
	return out
}

// learn indexes records of a mapped partition that no reader gets. Their offsets are the partition's.
func (x *index) learn(p *Partition, records []port.Record) {
	positions := make([]port.Position, len(records))
	for i := range positions { // only to make them different
		positions[i].Seqno = port.Seqno(i+1) * ledger.MaxKeys * 2
	}
	for len(records) > 0 {
		to := x.moved(p, records, positions, p.rekey(records, positions))
		records, positions = records[to.used:], positions[to.used:]
	}
}

// outdate notes that readers may hold something of these keys that no record will correct. Those that
// are connected are told, and others start again when they come back. The caller holds mu.
func (x *index) outdate(keys ...[]byte) {
	x.doubt.Raise()
	x.t.b.states.outdated.Add(x.name, keys)
}

// Contested implements port.Ranks.
func (x *index) Contested() bool { return x.contested.Load() }

// Rank implements port.Ranks.
func (x *index) Rank(partition int32, key []byte, deletes bool) port.Rank {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.keys.Rank(partition, key, deletes)
}

// Cached implements port.Ranks. A record gets into the index and the cache under one hold of its
// partition's lock.
func (x *index) Cached() {
	if r := x.t.round.Load(); r != nil {
		for _, p := range r.parts {
			x.of(p).View(func(*ledger.Ledger) {})
		}
	}
}
