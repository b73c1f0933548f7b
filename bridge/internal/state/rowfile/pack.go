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
	// Only records of minPacked to maxPacked bytes are packed, or are models. A smaller one saves too little
	// for the work, and S2 has no larger dictionary.
	minPacked = 384
	maxPacked = s2.MaxDictSize
	// maxModels limits the models of a segment. They stay in memory, and a row may be tried with each.
	maxModels = 4
	// maxPause is the most rows between two trials of a new model. A trial costs as much as a dozen plain rows.
	maxPause = 1024
	// packedFlag is set in the length of a packed row.
	packedFlag = 1 << 31
)

// A model says where the record of a model is in its segment.
type model struct {
	At   int64  `json:"At"`
	Size uint32 `json:"Size"`
	Sum  uint32 `json:"Sum"`

	record []byte
	dict   *s2.Dict
}

// newModel returns the model of a record at a place. It copies the record.
func newModel(record []byte, at int64) model {
	const slack = 16 // without it S2 makes a copy for each dictionary
	m := model{At: at, Size: uint32(len(record)), Sum: crc32.Checksum(record, castagnoli)}
	m.record = append(make([]byte, 0, len(record)+slack), record...)
	return m.fresh()
}

// fresh returns the model with a dictionary of its own. One that has been used to pack keeps a table of
// 32 KiB, which readers do not need.
func (m model) fresh() model {
	m.dict = s2.MakeDictManual(m.record, 0)
	return m
}

// loadModels reads the models of a segment.
func (s *segment) loadModels(models []model) error {
	if len(models) > maxModels {
		return errRow
	}
	for _, stored := range models {
		if stored.Size < minPacked || stored.Size > maxPacked || stored.At < 0 || stored.At > s.size-int64(stored.Size) {
			return errRow
		}
		record := make([]byte, stored.Size)
		if _, err := s.file.ReadAt(record, stored.At); err != nil {
			return err
		}
		m := newModel(record, stored.At)
		if m.Sum != stored.Sum {
			return errRow
		}
		s.models = append(s.models, m)
	}
	return nil
}

// A storedRow is the content of a row as a block has it.
type storedRow struct {
	b      []byte
	packed bool
	models []model // of its segment
}

// record returns the row's record. If the row is packed, that is in buffer, which grows to maxPacked at most.
func (r storedRow) record(buffer *[]byte) ([]byte, error) {
	if !r.packed {
		return r.b, nil
	}
	if len(r.b) == 0 || int(r.b[0]) >= len(r.models) {
		return nil, errRow
	}
	if size, err := s2.DecodedLen(r.b[1:]); err != nil || size > maxPacked {
		return nil, errRow
	}
	record, err := r.models[r.b[0]].dict.Decode(*buffer, r.b[1:])
	if err != nil {
		return nil, errRow
	}
	*buffer = record
	return record, nil
}

// A packer packs the rows of one segment, and chooses its models. While rows do not shrink to a quarter, it now
// and then leaves one plain, and tries it as the model of the next. Where that never pays, the trials are all
// that it costs.
//
// A copy of a packer may pack rows that are never written: the original stays valid.
type packer struct {
	of     *segment // nil: a new one
	models []model  // those of the segment, and then those that it lacks yet
	last   int      // the model that the last packed row has

	trial model // has no dict unless a trial is under way
	pause int   // how many rows lay between the last two trials
	wait  int   // how many are left until the next

	best, other []byte // work space
}

// newPacker returns the packer of a segment, which may be nil.
func newPacker(s *segment) packer {
	p := packer{of: s}
	if s != nil {
		for _, m := range s.models {
			p.models = append(p.models, m.fresh())
		}
	}
	return p
}

// pack returns the content of a packed row, which is valid until the next call, or nil if the record is to
// be written as it is. at is where in the segment it then begins.
func (p *packer) pack(record []byte, at int64) []byte {
	if len(record) < minPacked || len(record) > maxPacked {
		return nil
	}
	size := len(record)
	first := p.last
	for i := 0; i < len(p.models) && size > len(record)/4; i++ {
		number := (first + i) % len(p.models)
		if n := p.try(p.models[number], number, record); n < size {
			size = n
			p.choose(number)
		}
	}
	trial := p.trial
	p.trial = model{}
	switch {
	case size <= len(record)/4 || len(p.models) == maxModels:
	case trial.dict != nil:
		if n := p.try(trial, len(p.models), record); n <= size/2 && sharesMuch(record, n) {
			size = n
			p.choose(len(p.models))
			p.models = append(slices.Clip(p.models), trial)
			p.pause = 0
		}
		p.wait = p.pause
		p.pause = min(2*p.pause+1, maxPause)
	case p.wait > 0:
		p.wait--
	default:
		p.trial = newModel(record, at)
		return nil
	}
	if size > len(record)-len(record)/4 {
		return nil
	}
	return p.best
}

// try packs a record into other, and returns its size.
func (p *packer) try(m model, number int, record []byte) int {
	p.other = slices.Grow(p.other[:0], 1+s2.MaxEncodedLen(len(record)))
	p.other = append(p.other, byte(number))
	block := m.dict.Encode(p.other[1:], record) // it has the room, so it does not move
	p.other = p.other[:1+len(block)]
	return len(p.other)
}

// choose makes the last try the best.
func (p *packer) choose(number int) {
	p.best, p.other = p.other, p.best
	p.last = number
}

// sharesMuch reports whether a record is packed to a size because of its model, and not because it repeats
// itself. What any JSON saves by itself is not worth the time that the writer would lose in a burst.
func sharesMuch(record []byte, packed int) bool {
	alone := len(s2.Encode(nil, record))
	return packed <= alone/2 && alone-packed >= minPacked/3
}
