package dedup

import (
	"bytes"
	"cmp"
	"hash/maphash"
	"slices"
	"sort"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

// A summary is what searches need from one Kafka fetch, which covered the offsets [from, next) of a partition.
// It has no record values, and is immutable once it is cached.
type summary struct {
	from, next port.Offset
	leader     port.LeaderEpoch
	cost       int // the bytes charged for the fetch: see fetchCost
	wireBytes  int // the bytes that Kafka has sent
	unreadable bool

	mids      []ledger.MidEntry // the message ids, sorted by id and then by offset
	timeIndex []timeIndexEntry  // sorted by offset and by time
	holes     []span            // the offsets without a record, in order

	// cleanup is the topic's cleanup policy, as read after the fetch. It is read only if there are holes.
	cleanup port.Cleanup
	// keys are the sorted hashes of all record keys. Only searches of a compacted topic need them; otherwise
	// keys is nil.
	keys []keyHash
}

// A timeIndexEntry is the offset and timestamp of a client's publish. The index is sparse: each entry is at
// least a second newer than the one before.
type timeIndexEntry struct {
	offset port.Offset
	at     int64 // unix milliseconds
}

// A span is the range of offsets [from, next).
type span struct{ from, next port.Offset }

type keyHash struct {
	hash   uint64
	offset port.Offset
}

var keySeed = maphash.MakeSeed()

// newSummary summarizes a fetch. The caller fills in cleanup and keys.
func newSummary(topic string, f port.Fetched) *summary {
	p := &summary{from: f.From, next: f.Next, leader: f.Leader, cost: fetchCost(f), wireBytes: f.Bytes, unreadable: f.Unreadable != nil}
	next := f.From
	for _, r := range f.Records {
		if r.Offset > next {
			p.holes = append(p.holes, span{next, r.Offset})
		}
		next = r.Offset + 1
		// Other producers can set any timestamp, so only records that a node has published are indexed.
		mid, published := ledger.MidOf(topic, r)
		if !published {
			continue
		}
		p.mids = append(p.mids, ledger.MidEntry{Key: mid, Offset: r.Offset, RecordKey: ledger.HashKey(r.Key)})
		if len(p.timeIndex) == 0 || r.Timestamp-1000 >= p.timeIndex[len(p.timeIndex)-1].at {
			p.timeIndex = append(p.timeIndex, timeIndexEntry{r.Offset, r.Timestamp})
		}
	}
	if f.Next > next {
		p.holes = append(p.holes, span{next, f.Next})
	}
	slices.SortFunc(p.mids, compareMids)
	return p
}

func compareMids(a, b ledger.MidEntry) int {
	return cmp.Or(bytes.Compare(a.Key[:], b.Key[:]), cmp.Compare(a.Offset, b.Offset))
}

func compareKeys(a, b keyHash) int {
	return cmp.Or(cmp.Compare(a.hash, b.hash), cmp.Compare(a.offset, b.offset))
}

// keysOf returns the sorted key hashes of records. The result is never nil, since nil means that keys were not
// collected.
func keysOf(records []port.Record) []keyHash {
	keys := make([]keyHash, len(records))
	for i, r := range records {
		keys[i] = keyHash{maphash.Bytes(keySeed, r.Key), r.Offset}
	}
	slices.SortFunc(keys, compareKeys)
	return keys
}

// fetchCost returns the bytes to charge for a fetch: its size on the wire or its decompressed size, whichever
// is larger.
func fetchCost(f port.Fetched) int {
	n := 0
	for _, r := range f.Records {
		n += len(r.Key) + len(r.Value)
	}
	return max(n, f.Bytes)
}

// memory estimates how many bytes the summary occupies.
func (p *summary) memory() int {
	return 256 + 40*cap(p.mids) + 16*(cap(p.timeIndex)+cap(p.holes)+cap(p.keys))
}

// find returns an offset in the span whose record is the message, or none.
func (p *summary) find(id Identity, in span) (port.Offset, error) {
	if derived := p.withMid(id.Derived, in); len(derived) > 0 {
		return derived[0].Offset, nil
	}
	for _, e := range p.withMid(id.Given, in) {
		same, err := id.IsSubject(e.RecordKey)
		if err != nil {
			return none, err
		}
		if same {
			return e.Offset, nil
		}
	}
	return none, nil
}

// withMid returns the records in the span that have the message id, oldest first.
func (p *summary) withMid(mid ledger.MidKey, in span) []ledger.MidEntry {
	first, _ := slices.BinarySearchFunc(p.mids, ledger.MidEntry{Key: mid, Offset: in.from}, compareMids)
	n, _ := slices.BinarySearchFunc(p.mids[first:], ledger.MidEntry{Key: mid, Offset: in.next}, compareMids)
	return p.mids[first : first+n]
}

// hasKey reports whether a record at or after the offset from has the key. A hash collision gives a false
// positive.
func (p *summary) hasKey(key []byte, from port.Offset) bool {
	hash := maphash.Bytes(keySeed, key)
	i, _ := slices.BinarySearchFunc(p.keys, keyHash{hash, from}, compareKeys)
	return i < len(p.keys) && p.keys[i].hash == hash
}

// publishAfter returns the offset of a publish with a timestamp after at, in Unix milliseconds, or none.
// Because the time index is sparse, that publish may be up to a second newer than the first such publish.
func (p *summary) publishAfter(at int64) port.Offset {
	i := sort.Search(len(p.timeIndex), func(i int) bool { return p.timeIndex[i].at > at })
	if i == len(p.timeIndex) {
		return none
	}
	return p.timeIndex[i].offset
}

// hole returns the first range of offsets without records at or after from. If there is none, it returns an
// empty span at the summary's end.
func (p *summary) hole(from port.Offset) span {
	i := sort.Search(len(p.holes), func(i int) bool { return p.holes[i].next > from })
	if i == len(p.holes) {
		return span{p.next, p.next}
	}
	return span{max(from, p.holes[i].from), p.holes[i].next}
}
