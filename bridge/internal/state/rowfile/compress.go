package rowfile

import (
	"hash/crc32"
	"slices"

	"github.com/klauspost/compress/s2"
)

// This file compresses rows. Records often share most of their bytes: Debezium, for example, puts the table's schema
// into each. Compressing a block would not exploit that, because a block is small and often has a single row. So each
// row is compressed by itself with S2, and an earlier row of the same segment serves as the dictionary.
//
// A dictionary is an ordinary uncompressed row, and is stored nowhere else, so its data leaves the disk when the row
// does. A compaction rewrites the segment, and chooses new dictionaries among the remaining rows.
//
// A compressed row consists of one byte with the number of its dictionary, followed by an S2 block.

const (
	// Only records whose size is within these limits are compressed or used as dictionaries. A smaller record saves too
	// little for the work, and S2 supports no larger dictionary.
	minCompressBytes = 384
	maxCompressBytes = s2.MaxDictSize
	// maxDictionaries limits the dictionaries of a segment, because they stay in memory and a row may be tried with
	// each.
	maxDictionaries = 4
	// maxTrialInterval is the most rows between two trials of a new dictionary. A trial costs as much CPU as writing a
	// dozen uncompressed rows.
	maxTrialInterval = 1024
	// compressedFlag is set in the length field of a compressed row.
	compressedFlag = 1 << 31
)

// A dictionary is a record that other rows of its segment are compressed against. The exported fields are stored, and
// locate the record in the segment file.
type dictionary struct {
	Offset   int64  `json:"At"`
	Size     uint32 `json:"Size"`
	Checksum uint32 `json:"Sum"`

	record []byte
	dict   *s2.Dict
}

// newDictionary makes a dictionary from a copy of a record, which begins at byte at of its segment.
func newDictionary(record []byte, at int64) dictionary {
	const slack = 16 // Without this spare capacity, S2 copies the record for each s2.Dict.
	d := dictionary{Offset: at, Size: uint32(len(record)), Checksum: crc32.Checksum(record, castagnoli)}
	d.record = append(make([]byte, 0, len(record)+slack), record...)
	return d.withoutEncoderState()
}

// withoutEncoderState returns the dictionary with a new s2.Dict. One that has been used for compression keeps a 32 KiB
// hash table, which readers do not need.
func (d dictionary) withoutEncoderState() dictionary {
	d.dict = s2.MakeDictManual(d.record, 0)
	return d
}

// loadDictionaries reads the records of a segment's dictionaries from disk, and verifies their checksums.
func (s *segment) loadDictionaries(dictionaries []dictionary) error {
	if len(dictionaries) > maxDictionaries {
		return errDamagedRow
	}
	for _, stored := range dictionaries {
		if stored.Size < minCompressBytes || stored.Size > maxCompressBytes || stored.Offset < 0 || stored.Offset > s.size-int64(stored.Size) {
			return errDamagedRow
		}
		record := make([]byte, stored.Size)
		if _, err := s.file.ReadAt(record, stored.Offset); err != nil {
			return err
		}
		d := newDictionary(record, stored.Offset)
		if d.Checksum != stored.Checksum {
			return errDamagedRow
		}
		s.dictionaries = append(s.dictionaries, d)
	}
	return nil
}

// A storedRow is the payload of a row as it is stored in a block, possibly compressed.
type storedRow struct {
	b            []byte
	compressed   bool
	dictionaries []dictionary // These are the dictionaries of the row's segment.
}

// record returns the row's encoded record. A compressed row is decompressed into buffer, which grows to
// maxCompressBytes at most.
func (r storedRow) record(buffer *[]byte) ([]byte, error) {
	if !r.compressed {
		return r.b, nil
	}
	if len(r.b) == 0 || int(r.b[0]) >= len(r.dictionaries) {
		return nil, errDamagedRow
	}
	if size, err := s2.DecodedLen(r.b[1:]); err != nil || size > maxCompressBytes {
		return nil, errDamagedRow
	}
	record, err := r.dictionaries[r.b[0]].dict.Decode(*buffer, r.b[1:])
	if err != nil {
		return nil, errDamagedRow
	}
	*buffer = record
	return record, nil
}

// A compressor compresses the rows of one segment, and chooses the segment's dictionaries. As long as rows do not
// shrink to a quarter, it occasionally runs a trial: it leaves one row uncompressed, and tries it as the dictionary for
// the next row. Failed trials back off exponentially, so incompressible data costs little.
//
// A compressor may be copied by value to compress rows that might never be written. The original stays valid.
type compressor struct {
	segment      *segment     // segment is nil if the rows go to a segment that does not exist yet.
	dictionaries []dictionary // These are the segment's dictionaries, followed by those not yet added to it.
	last         int          // last is the number of the dictionary that the last compressed row used.

	candidate     dictionary // candidate is the dictionary on trial. Its dict is nil if there is no trial.
	trialInterval int        // trialInterval is how many rows to skip after the next failed trial.
	untilTrial    int        // untilTrial is how many rows remain before the next trial.

	best, attempt []byte // These buffers hold the best and the latest compression of the current row.
}

// newCompressor returns a compressor for a segment, or for a new segment if s is nil.
func newCompressor(s *segment) compressor {
	c := compressor{segment: s}
	if s != nil {
		for _, d := range s.dictionaries {
			c.dictionaries = append(c.dictionaries, d.withoutEncoderState())
		}
	}
	return c
}

// compress returns the payload of a compressed row, which is valid until the next call. It returns nil if the record
// should be stored uncompressed. at is the byte offset in the segment at which the record will begin.
func (c *compressor) compress(record []byte, at int64) []byte {
	if len(record) < minCompressBytes || len(record) > maxCompressBytes {
		return nil
	}
	size := len(record)
	first := c.last
	for i := 0; i < len(c.dictionaries) && size > len(record)/4; i++ {
		number := (first + i) % len(c.dictionaries)
		if n := c.tryDictionary(c.dictionaries[number], number, record); n < size {
			size = n
			c.keepAttempt(number)
		}
	}
	candidate := c.candidate
	c.candidate = dictionary{}
	switch {
	case size <= len(record)/4 || len(c.dictionaries) == maxDictionaries:
	case candidate.dict != nil:
		if n := c.tryDictionary(candidate, len(c.dictionaries), record); n <= size/2 && dictionaryPaysOff(record, n) {
			size = n
			c.keepAttempt(len(c.dictionaries))
			c.dictionaries = append(slices.Clip(c.dictionaries), candidate)
			c.trialInterval = 0
		}
		c.untilTrial = c.trialInterval
		c.trialInterval = min(2*c.trialInterval+1, maxTrialInterval)
	case c.untilTrial > 0:
		c.untilTrial--
	default:
		c.candidate = newDictionary(record, at)
		return nil
	}
	if size > len(record)-len(record)/4 {
		return nil
	}
	return c.best
}

// tryDictionary compresses a record with one dictionary into attempt, and returns the compressed size.
func (c *compressor) tryDictionary(d dictionary, number int, record []byte) int {
	c.attempt = slices.Grow(c.attempt[:0], 1+s2.MaxEncodedLen(len(record)))
	c.attempt = append(c.attempt, byte(number))
	//lint:ignore SA1019 Rows are stored as S2, which earlier releases must still read after a rollback.
	block := d.dict.Encode(c.attempt[1:], record) // The buffer is large enough, so Encode writes in place.
	c.attempt = c.attempt[:1+len(block)]
	return len(c.attempt)
}

// keepAttempt makes the result of the last call of tryDictionary the best one so far.
func (c *compressor) keepAttempt(number int) {
	c.best, c.attempt = c.attempt, c.best
	c.last = number
}

// dictionaryPaysOff reports whether a record owes its compressed size to the dictionary, and not to repetition within
// itself. What any JSON saves without a dictionary is not worth the time that the writer would lose in a burst.
func dictionaryPaysOff(record []byte, compressed int) bool {
	//lint:ignore SA1019 Rows are stored as S2, which earlier releases must still read after a rollback.
	alone := len(s2.Encode(nil, record))
	return compressed <= alone/2 && alone-compressed >= minCompressBytes/3
}
