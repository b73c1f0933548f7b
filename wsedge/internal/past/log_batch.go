package past

import (
	"bytes"
	"hash/maphash"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// A sharedBatch is the result of a fetch from Kafka, in a form that many replays can read at once. It has all that the
// partition has after the position after, and up to At. It never changes.
type sharedBatch struct {
	bridge.Replayed
	after bridge.Position
	size  int // how many bytes of memory it takes

	lookups atomic.Int32
	sorting sync.Once
	byKey   []int32 // the indexes of Records, sorted by key, for prefixes
	hashing sync.Once
	byHash  []uint64 // for single keys: a key's hash in the upper half and the record's index in the lower half, sorted
}

const (
	// fewRecords is how many records a replay may go through without an index, and without a CPU permit.
	fewRecords = 64
	// maxScans is how often a batch is scanned for a subject before it gets an index. A replay that is alone needs none.
	maxScans = 4
	// copyChunk is the most memory that is allocated at a time for the bytes of a batch's records.
	copyChunk = 32 << 10
	// chunkBytesPerRecord makes that less for few records, because a fetch with many gaps gives many small batches.
	chunkBytesPerRecord = 512
)

// newSharedBatch copies the records after a position. The originals may be reused after the Backend's callback, and they
// may refer to buffers of any size, which no limit could account for.
func newSharedBatch(after bridge.Position, fetched bridge.Replayed) *sharedBatch {
	b := &sharedBatch{after: after, Replayed: bridge.Replayed{At: fetched.At, Gap: fetched.Gap, Fetched: fetched.Fetched}}
	b.Records = slices.Clone(fetched.Records[firstAfter(fetched.Records, after):])
	b.size = len(b.Records) * int(unsafe.Sizeof(bridge.ReplayedRecord{})+unsafe.Sizeof(b.byKey[0])+unsafe.Sizeof(b.byHash[0]))
	var chunk []byte
	chunkSize := min(copyChunk, len(b.Records)*chunkBytesPerRecord)
	clone := func(data []byte) []byte {
		if len(data) == 0 || len(data) > chunkSize/8 {
			b.size += len(data)
			return bytes.Clone(data) // A null key or value differs from an empty one, and Clone keeps that difference.
		}
		if len(data) > cap(chunk)-len(chunk) {
			chunk = make([]byte, 0, chunkSize)
			b.size += chunkSize
		}
		chunk = append(chunk, data...)
		return slices.Clip(chunk[len(chunk)-len(data):])
	}
	var original []byte
	for i := range b.Records {
		r := &b.Records[i]
		r.Key = clone(r.Key)
		// A mapping repeats one value under several keys.
		if len(r.Value) > 0 && len(r.Value) == len(original) && &r.Value[0] == &original[0] {
			r.Value = b.Records[i-1].Value
		} else {
			original, r.Value = r.Value, clone(r.Value)
		}
		r.Headers = slices.Clone(r.Headers)
		for k := range r.Headers {
			h := &r.Headers[k]
			h.Value = clone(h.Value)
			b.size += len(h.Key) + int(unsafe.Sizeof(*h))
		}
	}
	return b
}

// firstAfter returns the index of the first record after a position.
func firstAfter(records []bridge.ReplayedRecord, at bridge.Position) int {
	return sort.Search(len(records), func(i int) bool { return records[i].Pos.After(at) })
}

// continues reports whether the batch has what follows a position.
func (b *sharedBatch) continues(at bridge.Position) bool { return !b.after.After(at) && b.At.After(at) }

// offsetAfter returns the offset after the last record up to a position, or 0 if the batch has no such record.
func (b *sharedBatch) offsetAfter(at bridge.Position) bridge.Offset {
	i := firstAfter(b.Records, at)
	if i == 0 {
		return 0
	}
	return b.Records[i-1].Offset + 1
}

// partFor returns the rest of the batch after a position. That has all records of the subject, and may have others. If
// the subject has few, it costs only as much as these, so a crowd does not scan the batch once for each client.
func (b *sharedBatch) partFor(subject *protocol.Subject, after bridge.Position) bridge.Replayed {
	first := firstAfter(b.Records, after)
	part := b.Replayed
	part.Records = b.Records[first:]
	if subject.Kind == protocol.TopicPattern || len(part.Records) <= fewRecords {
		return part
	}
	found := b.find(subject)
	if len(found) > max(fewRecords, len(b.Records)/8) {
		return part
	}
	part.Records = make([]bridge.ReplayedRecord, 0, len(found))
	if !slices.IsSorted(found) {
		found = slices.Clone(found)
		slices.Sort(found)
	}
	for _, i := range found {
		if int(i) >= first {
			part.Records = append(part.Records, b.Records[i])
		}
	}
	return part
}

// find returns the indexes of a subject's records, in any order. They must not be changed.
func (b *sharedBatch) find(subject *protocol.Subject) (found []int32) {
	if b.lookups.Add(1) <= maxScans {
		for i := range b.Records {
			if subject.Matches(b.Records[i].Key) {
				found = append(found, int32(i))
			}
		}
		return found
	}
	if subject.Kind != protocol.PrefixPattern {
		return b.findKey(subject)
	}
	b.sorting.Do(func() {
		b.byKey = make([]int32, len(b.Records))
		for i := range b.byKey {
			b.byKey[i] = int32(i)
		}
		slices.SortFunc(b.byKey, func(i, k int32) int { return bytes.Compare(b.Records[i].Key, b.Records[k].Key) })
	})
	found = b.byKey[sort.Search(len(b.byKey), func(i int) bool { return bytes.Compare(b.Records[b.byKey[i]].Key, subject.Key) >= 0 }):]
	return found[:sort.Search(len(found), func(i int) bool { return !bytes.HasPrefix(b.Records[found[i]].Key, subject.Key) })]
}

var keySeed = maphash.MakeSeed()

// findKey is find for a single key. Sorting hashes takes a fraction of the time that sorting the keys would.
func (b *sharedBatch) findKey(subject *protocol.Subject) (found []int32) {
	hash := func(key []byte) uint64 { return maphash.Bytes(keySeed, key) << 32 }
	b.hashing.Do(func() {
		b.byHash = make([]uint64, len(b.Records))
		for i := range b.byHash {
			b.byHash[i] = hash(b.Records[i].Key) | uint64(i)
		}
		slices.Sort(b.byHash)
	})
	wanted := hash(subject.Key)
	first, _ := slices.BinarySearch(b.byHash, wanted)
	for _, entry := range b.byHash[first:] {
		if entry>>32 != wanted>>32 {
			break
		}
		if i := int32(entry); subject.Matches(b.Records[i].Key) {
			found = append(found, i)
		}
	}
	return found
}
