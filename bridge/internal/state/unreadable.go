package state

import (
	"hash/fnv"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/mapping"
	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/port"
)

// This file tracks unreadable records, because such a record may be the one that removes a member. An index remembers
// which of its keys an unreadable record may have changed. These keys are uncertain, and permissions do not rely on
// them. A key becomes certain again when it is next written. Every index tracks this, because rules may be added later,
// or only on an edge node.

// unreadableRecords describes the records that an index could not read. It is saved in the manifest, so its JSON names
// must not change.
type unreadableRecords struct {
	// Complete is false if part of the topic was indexed by an earlier release, which did not track such records.
	Complete bool `json:"Known"`
	// Keys has the hashes of the source keys whose newest record has an unreadable value.
	Keys map[uint64]unreadableValue `json:"Keys,omitempty"`
	uncertainRowsWatermark
}

// An unreadableValue has the partition and timestamp of a record with an unreadable value, to tell which later record
// replaces it.
type unreadableValue struct {
	Partition int32 `json:"Partition"`
	Time      int64 `json:"Time"`
}

// An uncertainRowsWatermark bounds the rows that may be out of date because the key of a later record could not be
// decoded. Such a record may have overwritten any older one.
type uncertainRowsWatermark struct {
	// Before has, for each partition, the Kafka offset after the last such record. Copies share the slice, so it is
	// never changed in place.
	Before []port.Offset `json:"Before,omitempty"`
	// Time is the latest timestamp of a record whose key cannot be decoded. It applies to all partitions, because a key
	// that is encoded differently may hash to another partition.
	Time int64 `json:"Time,omitempty"`
}

// maxUnreadableKeys limits the number of tracked keys. Further unreadable records are treated as if their keys were
// unknown.
const maxUnreadableKeys = 4096

// reasonsThatHideSubjects are the faults that leave a record's subjects unknown. A missing or null field is not among
// them, because it shows that the record has no subject.
var reasonsThatHideSubjects = []mapping.Reason{mapping.UnreadableValue, mapping.WrongType, mapping.Unavailable, mapping.TooMany}

func hashOfKey(key []byte) uint64 {
	h := fnv.New64a()
	_, _ = h.Write(key)
	return h.Sum64()
}

func (u *unreadableRecords) clone() unreadableRecords {
	return unreadableRecords{Complete: u.Complete, Keys: maps.Clone(u.Keys), uncertainRowsWatermark: u.uncertainRowsWatermark}
}

// observe updates the tracking for one record at a Kafka offset, and reports whether the record makes keys uncertain. A
// readable record makes its key certain again. sourceKey is nil if it is unknown.
func (u *unreadableRecords) observe(partition int32, at port.Offset, sourceKey []byte, timestamp int64, reason mapping.Reason) bool {
	hidesValue := slices.Contains(reasonsThatHideSubjects, reason)
	switch {
	case hidesValue && sourceKey != nil && len(u.Keys) < maxUnreadableKeys:
		if u.Keys == nil {
			u.Keys = make(map[uint64]unreadableValue)
		}
		u.Keys[hashOfKey(sourceKey)] = unreadableValue{partition, timestamp}
		return true
	case hidesValue:
		return u.advance(partition, at+1)
	case reason == mapping.UnreadableKey:
		// The time is clamped to now, because no row could be rewritten after a timestamp far in the future.
		u.Time = max(u.Time, min(timestamp, time.Now().UnixMilli()))
		u.advance(partition, at+1)
		return true
	case len(u.Keys) > 0 && sourceKey != nil:
		hash := hashOfKey(sourceKey)
		if last, ok := u.Keys[hash]; ok && (last.Partition == partition || timestamp > last.Time) {
			delete(u.Keys, hash)
		}
	}
	return false
}

// advance makes all records of a partition before an offset uncertain, and reports whether the watermark has moved.
func (w *uncertainRowsWatermark) advance(partition int32, before port.Offset) bool {
	if before <= w.before(partition) {
		return false
	}
	raised := slices.Clone(w.Before)
	for int(partition) >= len(raised) {
		raised = append(raised, 0)
	}
	raised[partition] = before
	w.Before = raised
	return true
}

func (w *uncertainRowsWatermark) before(partition int32) port.Offset {
	if int(partition) >= len(w.Before) {
		return 0
	}
	return w.Before[partition]
}

// covers reports whether a row lies below the watermark, so that an unreadable record may have overwritten it.
func (w *uncertainRowsWatermark) covers(r *keyindex.Row, scale ledger.Scale) bool {
	return scale.Kafka(r.Offset) < w.before(r.Partition) || w.Time != 0 && r.Time <= w.Time
}

// trackUnreadable tracks a record that is about to be indexed, unless the index has already seen it. The caller holds
// mu.
func (x *index) trackUnreadable(partition int32, sourceKey []byte, r *port.Record, fault mapping.Fault) {
	// A TRUNCATE event is not a fault for lists, but it may have removed any row.
	if sourceKey == nil && string(r.Key) == port.NoRow {
		fault = mapping.FaultUnreadableKey
	}
	isNew := r.Offset >= x.keys.Progress(partition).Next
	isTrackedBySource := x.mapping != nil && sourceKey == nil
	if isNew && !isTrackedBySource && x.unreadable.observe(partition, x.scale().Kafka(r.Offset), sourceKey, r.Timestamp, fault.Reason) {
		x.table.invalidatePermissions()
	}
}

// trackSkipped records that some records of a partition before a Kafka offset could not be fetched or parsed.
func (t *table) trackSkipped(partition int32, before port.Offset) {
	own := t.indexes[0]
	own.mu.Lock()
	defer own.mu.Unlock()
	if own.unreadable.advance(partition, before) {
		t.invalidatePermissions()
	}
}

// skippedBefore returns the offset after the last records that a ledger has skipped without reading them, or 0. If they
// were skipped because retention had deleted them, no older record is left that this could make uncertain.
func skippedBefore(l *ledger.Ledger) (before port.Offset) {
	for l.Started() {
		_, next, found := l.Epochs().Hole(before, l.Next())
		if !found {
			break
		}
		before = next
	}
	return before
}

// isCertain reports whether a key or its tombstone is certain, which means that no unreadable record may have changed
// it. watermark is the watermark of the topic's own index, because only that index tracks the records with unknown
// keys. The caller holds mu.
func (x *index) isCertain(key []byte, exists bool, watermark *uncertainRowsWatermark) bool {
	u := &x.unreadable
	if len(u.Keys) == 0 && u.Before == nil && watermark.Before == nil {
		return true
	}
	if x.mapping != nil {
		key = x.mapping.SourceKeyOf(key)
	}
	if _, hidden := u.Keys[hashOfKey(key)]; hidden {
		return false
	}
	switch r := x.keys.Winner(key); {
	case r == nil:
		return true
	case x.mapping != nil && u.covers(r, x.scale()):
		// An unreadable value may be the reason why the key has lost its subjects.
		return false
	default:
		// A deleted key counts as certain, because nobody writes it again and so it would stay uncertain for ever.
		return !exists || !watermark.covers(r, x.scale())
	}
}
