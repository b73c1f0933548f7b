package keyoffsets

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// A Topic is a topic or a mapping.
type Topic struct {
	Name   string // Clients know it by this name.
	Source string // This is the topic in Kafka.
}

// A keyspace is a topic for as long as its records have the same keys.
type keyspace struct {
	Topic
	salt [16]byte // The salt is part of each hash.
}

func (x *Index) keyspaceOf(t Topic) keyspace {
	sum := sha256.Sum256(fmt.Appendf(slices.Clip(x.secret), "%q %q %s", t.Name, t.Source, x.cfg.Keys(t)))
	return keyspace{t, [16]byte(sum[:])}
}

func (k keyspace) compare(other keyspace) int {
	return cmp.Or(cmp.Compare(k.Name, other.Name), bytes.Compare(k.salt[:], other.salt[:]))
}

// A Series is the offsets of one partition in Kafka for as long as they mean the same records under the same keys.
type Series struct {
	keyspace
	seriesID
}

// A seriesID tells the series of a keyspace apart.
type seriesID struct {
	partition int32
	epoch     uint64
}

func (id seriesID) compare(other seriesID) int {
	return cmp.Or(cmp.Compare(id.partition, other.partition), cmp.Compare(id.epoch, other.epoch))
}

// Series returns the series of a partition in an epoch, which must differ whenever an offset could mean another record.
func (x *Index) Series(t Topic, partition int32, epoch []byte) Series {
	return Series{x.keyspaceOf(t), seriesID{partition, hashOfEpoch(epoch)}}
}

func hashOfEpoch(epoch []byte) uint64 {
	sum := sha256.Sum256(epoch)
	return binary.LittleEndian.Uint64(sum[:])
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

// offsetLimit is the lowest offset that does not fit into the six bytes of an entry in the journal.
const offsetLimit = 1 << 48

// anyKeyHash is the lowest hash, so a file's footer shows whether the file has such entries.
const anyKeyHash = 0

// Entry returns the entry of a key's record.
func (s *Series) Entry(key []byte, offset port.Offset) Entry { return Entry{s.hashOfKey(key), offset} }

// AnyKey returns the entry of a record that every reader must fetch, such as one whose key is unreadable.
func (s *Series) AnyKey(offset port.Offset) Entry { return Entry{anyKeyHash, offset} }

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

// A hashRange is the hashes from low to high, including both.
type hashRange struct{ low, high uint64 }

// hashesOf returns the hashes of a key, or of the keys with a prefix.
func (s *Series) hashesOf(key []byte, isPrefix bool) hashRange {
	hash, fixed := s.hashOfKey(key), ^uint64(0)
	if isPrefix {
		fixed = [...]uint64{0, firstSegmentBits, twoSegmentBits}[min(2, bytes.Count(key, []byte("/")))]
	}
	return hashRange{hash & fixed, hash | ^fixed}
}

// A Range is the offsets from From up to, but without, To.
type Range struct{ From, To port.Offset }

func (r Range) contains(o port.Offset) bool { return r.From <= o && o < r.To }

func (r Range) intersect(other Range) Range {
	return Range{max(r.From, other.From), min(r.To, other.To)}
}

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
