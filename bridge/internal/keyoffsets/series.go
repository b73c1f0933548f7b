package keyoffsets

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// A Series is the offsets of one partition in Kafka for as long as they mean the same records under the same keys.
type Series struct {
	source port.TopicPartition
	salt   [16]byte // The salt is part of each hash, so the entries of all series can share a file.
}

// Series returns the series with an identity, which must differ whenever an offset could mean other keys.
func (x *Index) Series(source port.TopicPartition, identity []byte) Series {
	sum := sha256.Sum256(slices.Concat(x.secret, identity))
	return Series{source, [16]byte(sum[:])}
}

// An Entry says that a key may have a record at an offset.
type Entry struct {
	hash   uint64
	offset port.Offset
}

// A hash has 24 bits of the key's first segment, 16 of its first two, and 24 of the whole key. So the keys of a prefix
// have adjacent hashes.
const (
	firstSegmentBits = 0xffffff << 40
	twoSegmentBits   = 0xffffffffff << 24
)

// offsetLimit is the lowest offset that does not fit into the six bytes of an entry in a file.
const offsetLimit = 1 << 48

// Entry returns the entry of a key's record.
func (s *Series) Entry(key []byte, offset port.Offset) Entry { return Entry{s.hashOfKey(key), offset} }

// AnyKey returns the entry of a record that every reader must fetch, such as one whose key is unreadable.
func (s *Series) AnyKey(offset port.Offset) Entry { return Entry{s.marker() + 1, offset} }

// marker is the hash under which a file has the ends of the series' ranges. The next hash is that of AnyKey, so one
// read finds both.
func (s *Series) marker() uint64 { return binary.LittleEndian.Uint64(s.salt[:]) &^ 1 }

func (s *Series) hashOfKey(key []byte) uint64 {
	hash := s.sum(key)
	first := bytes.IndexByte(key, '/')
	if first < 0 {
		return hash
	}
	if second := bytes.IndexByte(key[first+1:], '/'); second >= 0 {
		hash = s.sum(key[:first+1+second])&twoSegmentBits | hash&^twoSegmentBits
	}
	return s.sum(key[:first])&firstSegmentBits | hash&^firstSegmentBits
}

func (s *Series) sum(text []byte) uint64 {
	var onStack [128]byte
	sum := sha256.Sum256(append(append(onStack[:0], s.salt[:]...), text...))
	return binary.LittleEndian.Uint64(sum[:])
}

// hashesOf returns the lowest and the highest hash of a key, or of the keys with a prefix.
func (s *Series) hashesOf(key []byte, isPrefix bool) (low, high uint64) {
	hash, fixed := s.hashOfKey(key), ^uint64(0)
	if isPrefix {
		fixed = [...]uint64{0, firstSegmentBits, twoSegmentBits}[min(2, bytes.Count(key, []byte("/")))]
	}
	return hash & fixed, hash | ^fixed
}

// A Range is the offsets from From up to, but without, To.
type Range struct{ From, To port.Offset }

func (r Range) contains(o port.Offset) bool { return r.From <= o && o < r.To }

// withRange returns sorted ranges that do not touch each other, with one more. It does not change the given list.
func withRange(ranges []Range, r Range) []Range {
	first := 0
	for first < len(ranges) && ranges[first].To < r.From {
		first++
	}
	end := first
	for ; end < len(ranges) && ranges[end].From <= r.To; end++ {
		r = Range{min(r.From, ranges[end].From), max(r.To, ranges[end].To)}
	}
	return slices.Concat(ranges[:first], []Range{r}, ranges[end:])
}
