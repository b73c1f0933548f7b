package keyindex

import (
	"hash/crc32"
	"iter"
	"slices"
)

// This file supports building an index in two passes, when a topic's tombstones do not fit into memory.
//
// During a build, a tombstone may be needed to beat an older value of its key that is read later from another
// partition. If the tombstone was evicted, that value wrongly wins. But values are never evicted, so after the first
// pass the index knows every key whose last record in some partition is a value, and only these keys can be wrong. A
// second pass that keeps just their tombstones is correct, and needs no more memory than an index that has followed the
// topic from the start.

// LiveKeys is the set of source keys that had a value in at least one partition at the end of the first pass.
type LiveKeys struct {
	hashes    []uint32 // hashes is sorted. A hash collision is harmless: it only keeps one more tombstone.
	firstPass View     // firstPass says how far the first pass read each partition. It has no keys.
}

// LiveKeys returns the source keys that have a value in at least one partition. Evicted tombstones cannot make the set
// lack a key.
func (s *Snapshot) LiveKeys() *LiveKeys {
	live := &LiveKeys{firstPass: View{progress: s.progress}}
	for key := range s.withValue(func(Row) bool { return true }) {
		live.hashes = append(live.hashes, crc32.ChecksumIEEE(key))
	}
	slices.Sort(live.hashes)
	return live
}

// withValue yields the source keys that have a row with a value for which test returns true.
func (s *Snapshot) withValue(test func(Row) bool) iter.Seq[[]byte] {
	return keysWhere(s.sourceView(), func(_ []byte, rs rows) bool {
		return slices.ContainsFunc(rs, func(r Row) bool { return r.hasValue(s.mapped) && test(r) })
	})
}

func (live *LiveKeys) has(key []byte) bool {
	_, has := slices.BinarySearch(live.hashes, crc32.ChecksumIEEE(key))
	return has
}

// isNew reports whether a row's record lies beyond the end of the first pass, so that the set knows nothing about it.
func (live *LiveKeys) isNew(r Row) bool { return r.Offset >= live.firstPass.Progress(r.Partition).Next }

// UnneededTombstones selects the tombstones that the second pass may evict: those of keys that are not in the set, and
// that have had no record since the first pass.
func (live *LiveKeys) UnneededTombstones() TombstoneFilter {
	return func(key []byte, rs rows) bool { return !live.has(key) && !slices.ContainsFunc(rs, live.isNew) }
}

// Covers reports whether the set includes every key for which the second pass has found a value among the first pass's
// records. The first pass may have missed such a key if its schema was unavailable. The second pass may then have
// evicted a tombstone that the key needs, and cannot be trusted.
func (live *LiveKeys) Covers(second *Snapshot) bool {
	for key := range second.withValue(func(r Row) bool { return !live.isNew(r) }) {
		if !live.has(key) {
			return false
		}
	}
	return true
}
