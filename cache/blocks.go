package cache

import (
	"runtime"
	"sync/atomic"
	"unsafe"
)

// A long log may hold few records for a reader that wants one prefix, or only the latest record of
// each key. So a full segment is divided into blocks, and the first reader of a block stores two
// facts in it: which prefixes its keys have, and whether all its records are outdated. Later
// readers skip a block without matches in one step, so a read costs what it finds. Appending costs
// nothing extra.

// blockEntries is how many entries a block has. The rest at the end of a segment belongs to no
// block.
const blockEntries = 256

// block holds what readers have found out about a run of entries that no longer changes.
type block struct {
	prefixes atomic.Pointer[prefixSet]
	// outdated is the first index such that each entry of the block has a later one with the same
	// key before it. 0: not known, or an entry is still the latest of its key.
	outdated atomic.Uint64
}

// blockSize is what a block takes once a reader has looked for a prefix: two bytes an entry.
const blockSize = int64(unsafe.Sizeof(block{}) + unsafe.Sizeof(prefixSet{}))

// seal is called when the segment gets no more entries.
func (s *segment) seal() {
	s.phase = segmentClosed
	s.clip()
	if n := len(s.entries) / blockEntries; n > 0 {
		blocks := make([]block, n)
		s.blocks = &blocks
	}
}

// sealed returns how many blocks the segment has.
func (s *segment) sealed() int {
	if s.blocks == nil {
		return 0
	}
	return len(*s.blocks)
}

// blockFrom returns the block that begins at entry i, or nil.
func (s *segment) blockFrom(i Index) *block {
	if k := i - s.base; s.blocks != nil && k%blockEntries == 0 && k/blockEntries < Index(len(*s.blocks)) {
		return &(*s.blocks)[k/blockEntries]
	}
	return nil
}

// lacks reports whether no entry of the block, which starts at i, is a gap or has a key with the
// prefix. Sometimes it is false for such a block: see prefixSet.
func (b *block) lacks(s *segment, i Index, p prefixMark) bool {
	if p == noMark {
		return false
	}
	set := b.prefixes.Load()
	if set == nil {
		set = s.prefixesFrom(int(i - s.base))
		b.prefixes.Store(set)
	}
	return !set.has(p)
}

// allOutdated reports whether every entry of a block has a later entry with the same key before
// until. The block starts at i. The caller holds Log.rw.
func (b *block) allOutdated(s *segment, i, until Index) bool {
	at := Index(b.outdated.Load())
	if at == 0 {
		for k := range Index(blockEntries) {
			e := s.at(i + k)
			if e.next == 0 { // also true of gaps
				return false
			}
			at = max(at, i+k+Index(e.next)+1)
		}
		b.outdated.Store(uint64(at))
	}
	return at <= until
}

// A prefixSet is a Bloom filter with two bits for each prefix that the block's keys have. Only
// prefixes that end with a slash count. With 256 prefixes in it, one of 70 others seems to be
// there.
type prefixSet [64]uint64

// prefixMark is the hash of a prefix.
type prefixMark uint32

// noMark is the mark of a prefix without a slash: blocks cannot be skipped for it.
const noMark prefixMark = 0

const (
	// Only this many prefixes of a key are marked, up to this length. A search for a longer prefix
	// uses the longest of them.
	maxPrefixes    = 8
	maxPrefixBytes = 256
)

// eachMark calls f with the mark of each prefix of a key, the shortest first.
func eachMark(key []byte, f func(prefixMark)) {
	hash, found := uint64(14695981039346656037), 0 // FNV-1a
	for _, c := range key[:min(len(key), maxPrefixBytes)] {
		hash = (hash ^ uint64(c)) * 1099511628211
		if c != '/' {
			continue
		}
		f(max(1, prefixMark(hash>>32)^prefixMark(hash)))
		if found++; found == maxPrefixes {
			return
		}
	}
}

// markOf returns the mark of the longest marked prefix.
func markOf(prefix []byte) (mark prefixMark) {
	eachMark(prefix, func(m prefixMark) { mark = m })
	return mark
}

func (s *prefixSet) has(m prefixMark) bool {
	return s[m>>6%64]>>(m%64)&1 != 0 && s[m>>22%64]>>(m>>16%64)&1 != 0
}

func (s *prefixSet) add(m prefixMark) {
	s[m>>6%64] |= 1 << (m % 64)
	s[m>>22%64] |= 1 << (m >> 16 % 64)
}

// prefixesFrom makes the set of the block that starts at entry k of the segment. A gap concerns all
// keys, so a block with a gap has all prefixes.
func (s *segment) prefixesFrom(k int) *prefixSet {
	set := new(prefixSet)
	for n := range blockEntries {
		switch e := &s.entries[k+n]; {
		case e.key == keyGap:
			for i := range set {
				set[i] = ^uint64(0)
			}
			return set
		// Skip a key that an earlier entry of the block had.
		case e.key != keyNull && (e.prev == 0 || int(e.prev) > n):
			eachMark(s.keyAt(e.key), set.add)
		}
	}
	return set
}

// pause releases the read lock for a moment, so that the writer and other goroutines can run during
// a long read. The caller holds the read lock, before and after.
func (l *Log) pause() {
	l.rw.RUnlock()
	runtime.Gosched()
	l.rw.RLock()
}
