package recordbatch

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"slices"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// Record batches, format v2 (magic 2, Kafka 0.11 and later), see "Message format" in Kafka's
// documentation. parseRecords converts the bytes that a fetch returned for one partition into the
// records that a read_committed consumer sees, and the offset to continue from. Keys and values are
// slices of the answer's buffer, or of the buffer of a decompressed batch: no record is copied.
// legacy.go has the older formats.
//
// Fields of a batch, big-endian, and their places:
//
//	 0 base offset       i64    23 last offset delta  i32
//	 8 length after here i32    27 base timestamp     i64
//	12 leader epoch      i32    35 max timestamp      i64
//	16 magic             i8     43 producer id        i64
//	17 CRC-32C from 21   u32    51 producer epoch     i16
//	21 attributes        i16    53 base sequence      i32
//	                            57 number of records  i32    61 the records, perhaps compressed
const (
	batchPrefix  = 12 // base offset and length, which the length does not count
	batchHeader  = 61
	leaderAt     = 12
	magicAt      = 16
	crcAt        = 17
	attributesAt = 21
	lastDeltaAt  = 23
	baseTimeAt   = 27
	maxTimeAt    = 35
	producerAt   = 43
	numRecordsAt = 57
	currentMagic = 2
	// minRecordBytes is for the length, attributes, time and offset deltas, the lengths of key and
	// value, and the number of headers.
	minRecordBytes = 7
)

// Bits of the attributes.
const (
	attrCodec         = 0x07
	attrLogAppendTime = 0x08
	attrTransactional = 0x10
	attrControl       = 0x20
)

// controlAbort is the type of the control record that aborts a transaction.
const controlAbort = 0

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// The reasons why a batch cannot be read. A *BatchError wraps one of these.
var (
	// ErrChecksum: the CRC does not match.
	ErrChecksum = errors.New("checksum mismatch")
	// ErrMalformed: lengths, counts or offsets contradict each other, or decompression fails.
	ErrMalformed = errors.New("malformed record batch")
	// ErrBatchTooLarge: the batch has more than wire.MaxFrame bytes, or more than maxDecompressed after
	// decompression.
	ErrBatchTooLarge = errors.New("record batch is too large")
)

// Parsed is the result of Parser.Read.
type Parsed struct {
	Records []bridge.Record
	// First is where the first batch that was read starts. That may be before from.
	First  bridge.Offset
	Next   bridge.Offset      // where to continue
	Leader bridge.LeaderEpoch // of all batches that were read
	// Markers has the offsets of the transaction markers, if Parser.ListsMarkers is set.
	Markers []bridge.Offset
	// partial means that the bytes end inside a batch. needed is the size of that batch, or 0 if it
	// is unknown. If there is no batch before it, the next fetch needs a larger limit.
	partial bool
	needed  int
	// How many batches and records were left out, for the metrics.
	control, abortedRecords int
}

// Parser keeps what can be reused for the next partition. The zero value is ready to use, by one
// goroutine at a time.
type Parser struct {
	ListsMarkers bool // ListsMarkers asks for Parsed.Markers.

	aborting map[int64]struct{} // producers inside an aborted transaction
	// names has the known header keys: most topics have a few that each record repeats.
	names   map[string]string
	headers []bridge.Header // the records' headers are slices of this one

	announced int // how many records the current answer seems to have
}

// parseRecords reads the batches in raw, the answer to a fetch at offset from, and leaves out
// records before from. It stops where the leader epoch changes. An error is always a *BatchError.
// The result then has everything before the broken batch.
func (p *Parser) parseRecords(tp bridge.TopicPartition, raw []byte, from bridge.Offset, aborted []wire.AbortedTxn) (Parsed, error) {
	out := Parsed{Next: from, Leader: bridge.NoLeaderEpoch}
	clear(p.aborting)
	p.announced = announced(raw)
	p.headers = nil // if two fetches shared this slice, it would keep the buffers of both in memory
	// Brokers send the list sorted by offset, but the protocol does not guarantee it.
	byOffset := func(a, b wire.AbortedTxn) int { return int(min(max(a.First-b.First, -1), 1)) }
	if !slices.IsSortedFunc(aborted, byOffset) {
		slices.SortFunc(aborted, byOffset)
	}
	for len(raw) > 0 {
		if len(raw) < batchPrefix {
			out.partial = true
			return out, nil
		}
		// If the bytes end before the magic, they may be of the shortest format.
		isLegacy := len(raw) <= magicAt || raw[magicAt] < currentMagic
		size := batchSize(raw)
		switch {
		case !isLegacy && raw[magicAt] > currentMagic:
			return out, batchError(tp, out.Next, raw, fmt.Errorf("%w: unknown magic %d", ErrMalformed, raw[magicAt]))
		case size < minLegacyBytes, !isLegacy && size < batchHeader:
			return out, batchError(tp, out.Next, raw, fmt.Errorf("%w: a batch of %d bytes", ErrMalformed, size))
		case size > wire.MaxFrame:
			return out, batchError(tp, out.Next, raw, fmt.Errorf("%w: %d bytes", ErrBatchTooLarge, size))
		case size > len(raw):
			out.partial, out.needed = true, size
			return out, nil
		}
		leader := bridge.NoLeaderEpoch
		if !isLegacy {
			leader = bridge.LeaderEpoch(int32(binary.BigEndian.Uint32(raw[leaderAt:])))
		}
		if out.Next > from && leader != out.Leader {
			return out, nil // a result has the records of one leader epoch
		}
		if out.Next == from {
			out.First = bridge.Offset(binary.BigEndian.Uint64(raw))
		}
		var err error
		if isLegacy {
			err = p.parseLegacy(raw[:size:size], &out)
		} else {
			aborted, err = p.parseBatch(raw[:size:size], aborted, &out)
		}
		if err != nil {
			return out, batchError(tp, out.Next, raw, err)
		}
		if out.Next > from {
			out.Leader = max(leader, bridge.NoLeaderEpoch)
		}
		raw = raw[size:]
	}
	return out, nil
}

// announced returns how many records the complete batches in raw claim to have, up to a plausible
// number. With it the slice of records is allocated once.
func announced(raw []byte) (n int) {
	const believable = 8192
	for len(raw) >= minLegacyBytes && n < believable {
		size := batchSize(raw)
		if size < minLegacyBytes || size > len(raw) {
			break
		}
		if raw[magicAt] < currentMagic || size < batchHeader {
			n++
		} else {
			n += int(min(binary.BigEndian.Uint32(raw[numRecordsAt:]), believable))
		}
		raw = raw[size:]
	}
	return min(n, believable)
}

// batchSize returns the size of the batch at the start of b, including its prefix; -1 if the length
// is invalid.
func batchSize(b []byte) int {
	n := int32(binary.BigEndian.Uint32(b[8:]))
	if n < 0 {
		return -1
	}
	return int(n) + batchPrefix
}

// parseBatch reads one complete batch into out. After an error, out is unchanged. It returns the
// aborted transactions that start after the batch.
func (p *Parser) parseBatch(b []byte, aborted []wire.AbortedTxn, out *Parsed) ([]wire.AbortedTxn, error) {
	if want, got := binary.BigEndian.Uint32(b[crcAt:]), crc32.Checksum(b[attributesAt:], castagnoli); want != got {
		return aborted, fmt.Errorf("%w: %08x, not %08x", ErrChecksum, got, want)
	}
	base := bridge.Offset(binary.BigEndian.Uint64(b))
	lastDelta := int32(binary.BigEndian.Uint32(b[lastDeltaAt:]))
	if base < 0 || lastDelta < 0 || base > math.MaxInt64-1-bridge.Offset(lastDelta) {
		return aborted, fmt.Errorf("%w: base offset %d, last offset delta %d", ErrMalformed, base, lastDelta)
	}
	last := base + bridge.Offset(lastDelta)
	producer := int64(binary.BigEndian.Uint64(b[producerAt:]))
	attrs := binary.BigEndian.Uint16(b[attributesAt:])

	// This is the rule of Kafka's own consumer: the listed transactions that start at or before the
	// end of the batch are being aborted, until the abort marker of their producer.
	for len(aborted) > 0 && aborted[0].First <= last {
		if p.aborting == nil {
			p.aborting = map[int64]struct{}{}
		}
		p.aborting[aborted[0].Producer] = struct{}{}
		aborted = aborted[1:]
	}
	if attrs&attrControl != 0 {
		// Compaction may remove the record from a marker's batch, but leave the batch.
		if len(p.aborting) > 0 && binary.BigEndian.Uint32(b[numRecordsAt:]) != 0 {
			kind, err := controlType(b)
			if err != nil {
				return aborted, err
			}
			if kind == controlAbort {
				delete(p.aborting, producer)
			}
		}
		out.control++
		if p.ListsMarkers && last >= out.Next {
			out.Markers = append(out.Markers, last)
		}
		out.Next = max(out.Next, last+1)
		return aborted, nil
	}
	if _, is := p.aborting[producer]; is && attrs&attrTransactional != 0 {
		out.abortedRecords += int(max(0, int32(binary.BigEndian.Uint32(b[numRecordsAt:]))))
		out.Next = max(out.Next, last+1)
		return aborted, nil
	}
	if last < out.Next {
		return aborted, nil // the whole batch is before the requested offset
	}
	data := b[batchHeader:]
	if codec := attrs & attrCodec; codec != 0 {
		var err error
		if data, err = decompress(codec, data); err != nil {
			return aborted, err
		}
	}
	if out.Records == nil {
		// Not earlier, because many answers have only control records.
		out.Records = make([]bridge.Record, 0, p.announced)
	}
	n := len(out.Records)
	if err := p.appendRecords(b, data, base, lastDelta, attrs, out); err != nil {
		clear(out.Records[n:])
		out.Records = out.Records[:n]
		return aborted, err
	}
	out.Next = last + 1
	return aborted, nil
}

// appendRecords reads the records of a batch. b starts with the batch's header, data has the
// decompressed records.
func (p *Parser) appendRecords(b, data []byte, base bridge.Offset, lastDelta int32, attrs uint16, out *Parsed) error {
	count := int(int32(binary.BigEndian.Uint32(b[numRecordsAt:])))
	if count < 0 || count > len(data)/minRecordBytes {
		return fmt.Errorf("%w: %d records in %d bytes", ErrMalformed, count, len(data))
	}
	baseTime := int64(binary.BigEndian.Uint64(b[baseTimeAt:]))
	appendTime := int64(binary.BigEndian.Uint64(b[maxTimeAt:]))
	out.Records = slices.Grow(out.Records, count)
	prev := int64(-1)
	d := varReader{b: data}
	for i := 0; i < count; i++ {
		size := d.varint()
		end := d.off + int(size)
		if d.bad || size < minRecordBytes-1 || size > int64(len(data)-d.off) {
			return fmt.Errorf("%w: length of record %d of %d", ErrMalformed, i, count)
		}
		d.off++ // attributes: none are defined
		r := bridge.Record{Timestamp: baseTime + d.varint()}
		delta := d.varint()
		r.Key = d.bytes()
		r.Value = d.bytes()
		r.Headers = p.readHeaders(&d, end)
		switch {
		case d.bad || d.off != end:
			return fmt.Errorf("%w: fields of record %d of %d", ErrMalformed, i, count)
		case delta <= prev || delta > int64(lastDelta):
			return fmt.Errorf("%w: offset delta %d of record %d after %d, the last is %d", ErrMalformed, delta, i, prev, lastDelta)
		}
		prev = delta
		r.Offset = base + bridge.Offset(delta)
		if attrs&attrLogAppendTime != 0 {
			r.Timestamp = appendTime
		}
		if r.Offset >= out.Next {
			out.Records = append(out.Records, r)
		}
	}
	if d.off != len(data) {
		return fmt.Errorf("%w: %d bytes after the last of %d records", ErrMalformed, len(data)-d.off, count)
	}
	return nil
}

// maxNames and maxName limit the memory for header keys in a parser.
const (
	maxNames = 256
	maxName  = 64
)

// readHeaders reads the headers of a record that ends at end. All headers of a fetch share a few
// allocations.
func (p *Parser) readHeaders(d *varReader, end int) []bridge.Header {
	count := d.varint()
	if count == 0 {
		return nil
	}
	if count < 0 || count > int64(end-d.off)/2 { // a header has at least two bytes
		d.bad = true
		return nil
	}
	n := int(count)
	if cap(p.headers)-len(p.headers) < n {
		p.headers = make([]bridge.Header, 0, max(n, 128))
	}
	start := len(p.headers)
	for range n {
		key := d.bytes()
		if key == nil {
			d.bad = true // the key of a header cannot be null
		}
		value := d.bytes()
		if d.bad {
			p.headers = p.headers[:start]
			return nil
		}
		p.headers = append(p.headers, bridge.Header{Key: p.name(key), Value: value})
	}
	return p.headers[start:len(p.headers):len(p.headers)]
}

func (p *Parser) name(b []byte) string {
	if s, ok := p.names[string(b)]; ok {
		return s
	}
	s := string(b)
	if len(b) <= maxName && len(p.names) < maxNames {
		if p.names == nil {
			p.names = map[string]string{}
		}
		p.names[s] = s
	}
	return s
}

// controlType returns the type of a control record, which is in the record's key. Control batches
// are never compressed.
func controlType(b []byte) (int16, error) {
	d := varReader{b: b[batchHeader:]}
	d.varint() // length
	d.off++    // attributes
	d.varint() // time delta
	d.varint() // offset delta
	key := d.bytes()
	if d.bad || len(key) < 4 {
		return 0, fmt.Errorf("%w: control record", ErrMalformed)
	}
	return int16(binary.BigEndian.Uint16(key[2:])), nil
}

// varReader reads the variable-length integers (zigzag) and byte fields of records. The first fault
// sets bad. Results after that are meaningless.
type varReader struct {
	b   []byte
	off int
	bad bool
}

func (d *varReader) varint() int64 {
	// Most values have one byte: lengths and deltas under 64.
	if d.off < len(d.b) && d.b[d.off] < 0x80 {
		u := d.b[d.off]
		d.off++
		return int64(u>>1) ^ -int64(u&1)
	}
	if d.off > len(d.b) {
		d.bad = true
		return 0
	}
	v, n := binary.Varint(d.b[d.off:])
	if n <= 0 {
		d.bad = true
		return 0
	}
	d.off += n
	return v
}

// bytes reads a field that starts with its length; -1 is null. The result has no spare capacity, so
// that an append to it cannot overwrite the next field.
func (d *varReader) bytes() []byte {
	n := d.varint()
	if d.bad || n < -1 || n > int64(len(d.b)-d.off) {
		d.bad = true
		return nil
	}
	if n == -1 {
		return nil
	}
	end := d.off + int(n)
	b := d.b[d.off:end:end]
	d.off = end
	return b
}
