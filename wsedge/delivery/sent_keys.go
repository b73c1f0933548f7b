package delivery

import (
	"hash/fnv"
	"sync/atomic"
)

// sentKeys is a Bloom filter of the keys whose records a filtered list has got. The client needs no null for any other
// key. The cache alone cannot show that for a new key, or for one whose previous record it has evicted.
//
// A false positive costs one needless null. Their rate is 1 in 20,000 with 100 keys, and 3% with 1,000. Replays and
// flushes use the filter concurrently. A nil filter contains every key.
type sentKeys [sentKeysBits / 64]atomic.Uint64

const sentKeysBits = 1 << 13

func bitsOf(key []byte) [3]uint64 {
	h := fnv.New64a()
	_, _ = h.Write(key)
	// FNV leaves most bits alike for keys that differ only in their last byte, so they are mixed once more.
	sum := h.Sum64()
	sum = (sum ^ sum>>32) * 0x9e3779b97f4a7c15
	return [3]uint64{sum >> 51, (sum >> 38) % sentKeysBits, (sum >> 25) % sentKeysBits}
}

func (k *sentKeys) add(key []byte) {
	if k == nil {
		return
	}
	for _, bit := range bitsOf(key) {
		k[bit/64].Or(1 << (bit % 64))
	}
}

// addAll is for a record whose key is not known.
func (k *sentKeys) addAll() {
	for i := range k {
		k[i].Store(^uint64(0))
	}
}

// mayContain is also true for a nil key, which stands for a record without a key or for an evicted one.
func (k *sentKeys) mayContain(key []byte) bool {
	if k == nil || key == nil {
		return true
	}
	for _, bit := range bitsOf(key) {
		if k[bit/64].Load()&(1<<(bit%64)) == 0 {
			return false
		}
	}
	return true
}
