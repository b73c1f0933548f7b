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

// A record that cannot be read may be the removal of a member. So an index remembers which of its keys
// such a record may have changed, and permissions do not rely on these. A key is sure again when it is
// written again. Every index keeps this, because rules may be added later, or on an edge node only.

// unread describes the records that an index could not read. It is saved as JSON with the index, so no
// field may be renamed.
type unread struct {
	// Known is false if an earlier release, which did not note such records, has indexed a part of the topic.
	Known bool `json:"Known"`
	// Keys has the hashes of the keys in Kafka whose newest record has a value that cannot be read.
	Keys map[uint64]unreadValue `json:"Keys,omitempty"`
	unreadFloor
}

type unreadValue struct {
	Partition int32 `json:"Partition"`
	Time      int64 `json:"Time"`
}

// An unreadFloor stands for records whose keys are not known. They may have replaced any older record.
type unreadFloor struct {
	// Before has for each partition the offset in Kafka after the last such record. It is replaced, never changed.
	Before []port.Offset `json:"Before,omitempty"`
	// Time is the latest timestamp of a record whose key cannot be decoded. That counts for all partitions,
	// because a key that is encoded in another way goes to another partition.
	Time int64 `json:"Time,omitempty"`
}

// maxUnreadKeys limits unread.Keys. Further records count as if their keys were not known.
const maxUnreadKeys = 4096

// hidingReasons are the faults that say nothing about whose a row is. A missing or null field does: nobody's.
var hidingReasons = []mapping.Reason{mapping.UnreadableValue, mapping.WrongType, mapping.Unavailable, mapping.TooMany}

func hashOfKey(key []byte) uint64 {
	h := fnv.New64a()
	_, _ = h.Write(key)
	return h.Sum64()
}

func (u *unread) clone() unread {
	return unread{Known: u.Known, Keys: maps.Clone(u.Keys), unreadFloor: u.unreadFloor}
}

// note takes in a record at an offset in Kafka, and reports whether it puts keys in doubt. own is its key
// before any mapping.
func (u *unread) note(partition int32, at port.Offset, own []byte, timestamp int64, reason mapping.Reason) bool {
	hidesValue := slices.Contains(hidingReasons, reason)
	switch {
	case hidesValue && own != nil && len(u.Keys) < maxUnreadKeys:
		if u.Keys == nil {
			u.Keys = make(map[uint64]unreadValue)
		}
		u.Keys[hashOfKey(own)] = unreadValue{partition, timestamp}
		return true
	case hidesValue:
		return u.raise(partition, at+1)
	case reason == mapping.UnreadableKey:
		u.Time = max(u.Time, min(timestamp, time.Now().UnixMilli())) // no row could be written after a time far ahead
		u.raise(partition, at+1)
		return true
	case len(u.Keys) > 0 && own != nil:
		hash := hashOfKey(own)
		if last, ok := u.Keys[hash]; ok && (last.Partition == partition || timestamp > last.Time) {
			delete(u.Keys, hash)
		}
	}
	return false
}

// raise puts the records of a partition before an offset in doubt, and reports whether that is new.
func (f *unreadFloor) raise(partition int32, before port.Offset) bool {
	if before <= f.before(partition) {
		return false
	}
	raised := slices.Clone(f.Before)
	for int(partition) >= len(raised) {
		raised = append(raised, 0)
	}
	raised[partition] = before
	f.Before = raised
	return true
}

func (f *unreadFloor) before(partition int32) port.Offset {
	if int(partition) >= len(f.Before) {
		return 0
	}
	return f.Before[partition]
}

// covers reports whether one of the records may have replaced a row.
func (f *unreadFloor) covers(r *keyindex.Row, scale ledger.Scale) bool {
	return scale.Kafka(r.Offset) < f.before(r.Partition) || f.Time != 0 && r.Time <= f.Time
}

// noteUnread notes a record that the index is about to get, unless it has it already. The caller holds mu.
func (x *index) noteUnread(partition int32, own []byte, r *port.Record, fault mapping.Fault) {
	if own == nil && string(r.Key) == port.NoRow { // a TRUNCATE is no fault of a list, but may have removed any row
		fault = mapping.FaultUnreadableKey
	}
	isNew := r.Offset >= x.keys.Progress(partition).Next
	isLeftToOwn := x.mapping != nil && own == nil
	if isNew && !isLeftToOwn && x.unread.note(partition, x.scale().Kafka(r.Offset), own, r.Timestamp, fault.Reason) {
		x.table.narrowed()
	}
}

// noteSkipped notes that records of a partition before an offset in Kafka could not be fetched or parsed.
func (t *table) noteSkipped(partition int32, before port.Offset) {
	own := t.indexes[0]
	own.mu.Lock()
	defer own.mu.Unlock()
	if own.unread.raise(partition, before) {
		t.narrowed()
	}
}

// skippedBefore returns the offset after the last records that a ledger has passed without reading them,
// or 0. If Kafka had deleted them, no older row is left that this could put in doubt.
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

// isSure reports whether no unreadable record may have changed a key of the index, or its mark. floor is that
// of the topic's own index, which alone has seen all records without a known key. The caller holds mu.
func (x *index) isSure(key []byte, exists bool, floor *unreadFloor) bool {
	u := &x.unread
	if len(u.Keys) == 0 && u.Before == nil && floor.Before == nil {
		return true
	}
	if x.mapping != nil {
		key = mapping.SourceKeyOf(x.mapping, key)
	}
	if _, hidden := u.Keys[hashOfKey(key)]; hidden {
		return false
	}
	switch r := x.keys.Winner(key); {
	case r == nil:
		return true
	case x.mapping != nil && u.covers(r, x.scale()): // an unreadable value has taken its subjects away
		return false
	default:
		// Nobody writes a deleted row again, so a doubt about it would never end.
		return !exists || !floor.covers(r, x.scale())
	}
}
