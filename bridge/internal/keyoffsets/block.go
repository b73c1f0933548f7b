package keyoffsets

import (
	"cmp"
	"encoding/binary"
	"hash/crc32"
)

// A fileEntry is an Entry in a file. Its ordinal numbers the offsets that the file covers, partition after partition,
// and so needs fewer bytes than a partition and an offset.
type fileEntry struct{ hash, ordinal uint64 }

func (e fileEntry) isBefore(other fileEntry) bool {
	return e.hash < other.hash || e.hash == other.hash && e.ordinal < other.ordinal
}

func (e fileEntry) compare(other fileEntry) int {
	if e.hash != other.hash {
		return cmp.Compare(e.hash, other.hash)
	}
	return cmp.Compare(e.ordinal, other.ordinal)
}

// A block has sorted entries, with each hash once. All blocks but a file's last are padded to blockBytes. Hashes and
// ordinals are differences from the one before, the first hash from that in the footer.
//
//	block = checksum(4) length(2) run...
//	run   = hash length ordinal...
const (
	blockBytes = 8 << 10
	blockHead  = 6
	// maxRunHead is the most bytes of a run's hash and length.
	maxRunHead = binary.MaxVarintLen64 + 2
)

// blockChecksum includes the footer's copy of the first entry, so that a block is not accepted in another place.
func blockChecksum(first fileEntry, runs []byte) uint32 {
	return crc32.Update(uint32(first.hash^first.ordinal), castagnoli, runs)
}

// A blockBuilder encodes the entries of one block.
type blockBuilder struct {
	first, last fileEntry
	lastRun     uint64 // This is the hash of the last run in runs.
	runs        []byte
	ordinals    []byte // These belong to the unfinished run, and are empty only if the block is.
}

func (b *blockBuilder) isEmpty() bool { return len(b.ordinals) == 0 }

func (b *blockBuilder) isFull() bool {
	return blockHead+len(b.runs)+len(b.ordinals)+2*maxRunHead+binary.MaxVarintLen64 > blockBytes
}

// add appends an entry, which must follow the last one.
func (b *blockBuilder) add(e fileEntry) {
	switch {
	case b.isEmpty():
		b.first, b.lastRun, b.last.ordinal = e, e.hash, 0
	case e.hash != b.last.hash:
		b.endRun()
		b.last.ordinal = 0
	}
	b.ordinals, b.last = binary.AppendUvarint(b.ordinals, e.ordinal-b.last.ordinal), e
}

func (b *blockBuilder) endRun() {
	b.runs = binary.AppendUvarint(binary.AppendUvarint(b.runs, b.last.hash-b.lastRun), uint64(len(b.ordinals)))
	b.runs, b.ordinals, b.lastRun = append(b.runs, b.ordinals...), b.ordinals[:0], b.last.hash
}

// finish appends the block without padding, and empties the builder.
func (b *blockBuilder) finish(to []byte) []byte {
	b.endRun()
	to = order.AppendUint16(order.AppendUint32(to, blockChecksum(b.first, b.runs)), uint16(len(b.runs)))
	to, b.runs = append(to, b.runs...), b.runs[:0]
	return to
}

// runsOf checks a block, and returns its runs.
func runsOf(block []byte, first fileEntry) ([]byte, error) {
	r := readerOf(block)
	sum := order.Uint32(r.bytes(4))
	runs := r.bytes(int(order.Uint16(r.bytes(2))))
	if r.Failed() || len(runs) == 0 || sum != blockChecksum(first, runs) {
		return nil, errDamaged
	}
	return runs, nil
}

// visitRuns calls visit for each entry with one of the hashes, in their order.
func visitRuns(runs []byte, first fileEntry, hashes hashRange, visit func(fileEntry)) error {
	r, hash := readerOf(runs), first.hash
	for r.Len() > 0 {
		if hash += r.Uvarint(); hash > hashes.high {
			break
		}
		ordinals := readerOf(r.items(1))
		for e := (fileEntry{hash: hash}); hash >= hashes.low && ordinals.Len() > 0; {
			e.ordinal += ordinals.Uvarint()
			visit(e)
		}
		if ordinals.Failed() {
			return errDamaged
		}
	}
	if r.Failed() {
		return errDamaged
	}
	return nil
}
