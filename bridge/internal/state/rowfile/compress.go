package rowfile

import (
	"hash/crc32"
	"slices"

	"github.com/klauspost/compress/s2"
)

// Records often share most of their bytes: Debezium puts the table's schema into each. A block is too small to
// gain from that, and often has a single row. So rows are compressed one by one, with an earlier row of
// their segment as the dictionary. That row is a model, and the others are packed.
//
// A model is an ordinary row, and the file has no other copy of it. So it goes when its row goes: a sweep
// writes the segment again, and finds new models among the rows that stay.
//
// A packed row has the number of its model in one byte, and then a block of S2.

const (
	// Only records of minCompressBytes to maxCompressBytes bytes are packed, or are models. A smaller one saves too little
	// for the work, and S2 has no larger dictionary.
	minCompressBytes = 384
	maxCompressBytes = s2.MaxDictSize
	// maxDictionaries limits the models of a segment. They stay in memory, and a row may be tried with each.
	maxDictionaries = 4
	// maxTrialInterval is the most rows between two trials of a new model. A trial costs as much as a dozen plain rows.
	maxTrialInterval = 1024
	// compressedFlag is set in the length of a packed row.
	compressedFlag = 1 << 31
)

// A dictionary says where the record of a model is in its segment.
type dictionary struct {
	Offset   int64  `json:"At"`
	Size     uint32 `json:"Size"`
	Checksum uint32 `json:"Sum"`

	record []byte
	dict   *s2.Dict
}

// newDictionary returns the model of a record at a place. It copies the record.
func newDictionary(record []byte, at int64) dictionary {
	const slack = 16 // without it S2 makes a copy for each dictionary
	d := dictionary{Offset: at, Size: uint32(len(record)), Checksum: crc32.Checksum(record, castagnoli)}
	d.record = append(make([]byte, 0, len(record)+slack), record...)
	return d.withoutEncoderState()
}

// withoutEncoderState returns the model with a dictionary of its own. One that has been used to pack keeps a table of
// 32 KiB, which readers do not need.
func (d dictionary) withoutEncoderState() dictionary {
	d.dict = s2.MakeDictManual(d.record, 0)
	return d
}

// loadDictionaries reads the models of a segment.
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

// A storedRow is the content of a row as a block has it.
type storedRow struct {
	b            []byte
	compressed   bool
	dictionaries []dictionary // of its segment
}

// record returns the row's record. If the row is packed, that is in buffer, which grows to maxCompressBytes at most.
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

// A compressor packs the rows of one segment, and chooses its models. While rows do not shrink to a quarter, it now
// and then leaves one plain, and tries it as the model of the next. Where that never pays, the trials are all
// that it costs.
//
// A copy of a packer may pack rows that are never written: the original stays valid.
type compressor struct {
	segment      *segment     // nil: a new one
	dictionaries []dictionary // those of the segment, and then those that it lacks yet
	last         int          // the model that the last packed row has

	candidate     dictionary // has no dict unless a trial is under way
	trialInterval int        // how many rows lay between the last two trials
	untilTrial    int        // how many are left until the next

	best, attempt []byte // work space
}

// newCompressor returns the packer of a segment, which may be nil.
func newCompressor(s *segment) compressor {
	c := compressor{segment: s}
	if s != nil {
		for _, d := range s.dictionaries {
			c.dictionaries = append(c.dictionaries, d.withoutEncoderState())
		}
	}
	return c
}

// compress returns the content of a packed row, which is valid until the next call, or nil if the record is to
// be written as it is. at is where in the segment it then begins.
func (c *compressor) compress(record []byte, at int64) []byte {
	if len(record) < minCompressBytes || len(record) > maxCompressBytes {
		return nil
	}
	size := len(record)
	first := c.last
	for i := 0; i < len(c.dictionaries) && size > len(record)/4; i++ {
		number := (first + i) % len(c.dictionaries)
		if n := c.try(c.dictionaries[number], number, record); n < size {
			size = n
			c.keepAttempt(number)
		}
	}
	candidate := c.candidate
	c.candidate = dictionary{}
	switch {
	case size <= len(record)/4 || len(c.dictionaries) == maxDictionaries:
	case candidate.dict != nil:
		if n := c.try(candidate, len(c.dictionaries), record); n <= size/2 && dictionaryPaysOff(record, n) {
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

// try packs a record into other, and returns its size.
func (c *compressor) try(d dictionary, number int, record []byte) int {
	c.attempt = slices.Grow(c.attempt[:0], 1+s2.MaxEncodedLen(len(record)))
	c.attempt = append(c.attempt, byte(number))
	block := d.dict.Encode(c.attempt[1:], record) // it has the room, so it does not move
	c.attempt = c.attempt[:1+len(block)]
	return len(c.attempt)
}

// keepAttempt makes the last try the best.
func (c *compressor) keepAttempt(number int) {
	c.best, c.attempt = c.attempt, c.best
	c.last = number
}

// dictionaryPaysOff reports whether a record is packed to a size because of its model, and not because it repeats
// itself. What any JSON saves by itself is not worth the time that the writer would lose in a burst.
func dictionaryPaysOff(record []byte, compressed int) bool {
	alone := len(s2.Encode(nil, record))
	return compressed <= alone/2 && alone-compressed >= minCompressBytes/3
}
