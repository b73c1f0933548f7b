package keyindex

import (
	"hash/crc32"
	"iter"
	"slices"
)

// While a topic is being read, a mark may yet meet an older value of its key in another partition. If
// the mark was removed, that value wins. But values are never removed, so the index still knows which
// keys end with a value in any partition. Only these can be wrong. A second reading that keeps their
// marks is right, and needs no more memory than an index that has followed the topic all the time.

// LiveKeys are the keys in Kafka that had a value in any partition, after a topic was read to its end.
type LiveKeys struct {
	hashes    []uint32 // sorted. Another key with the same hash only keeps its mark too
	firstPass View     // how far the first reading got in each partition; it has no keys
}

// LiveKeys returns the survivors of the snapshot. They are right even if marks were removed from the index.
func (s *Snapshot) LiveKeys() *LiveKeys {
	live := &LiveKeys{firstPass: View{progress: s.progress}}
	for key := range s.withValue(func(Row) bool { return true }) {
		live.hashes = append(live.hashes, crc32.ChecksumIEEE(key))
	}
	slices.Sort(live.hashes)
	return live
}

// withValue yields the keys in Kafka that have something to show in a row that passes a test.
func (s *Snapshot) withValue(test func(Row) bool) iter.Seq[[]byte] {
	return keysWhere(s.sourceView(), func(_ []byte, rs rows) bool {
		return slices.ContainsFunc(rs, func(r Row) bool { return r.hasValue(s.mapped) && test(r) })
	})
}

func (live *LiveKeys) has(key []byte) bool {
	_, has := slices.BinarySearch(live.hashes, crc32.ChecksumIEEE(key))
	return has
}

// isNew reports whether a row was written after the first reading, which says nothing about it.
func (live *LiveKeys) isNew(r Row) bool { return r.Offset >= live.firstPass.Progress(r.Partition).Next }

// UnneededTombstones selects the marks that a second reading does not need.
func (live *LiveKeys) UnneededTombstones() TombstoneFilter {
	return func(key []byte, rs rows) bool { return !live.has(key) && !slices.ContainsFunc(rs, live.isNew) }
}

// Covers reports whether the survivors include every key for which the second reading has found an old value.
// The first reading may have missed such a key if a schema was not available, and then a mark that the key
// needs may have been removed.
func (live *LiveKeys) Covers(second *Snapshot) bool {
	for key := range second.withValue(func(r Row) bool { return !live.isNew(r) }) {
		if !live.has(key) {
			return false
		}
	}
	return true
}
