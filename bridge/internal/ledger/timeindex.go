package ledger

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

// A TimeIndex has the timestamps of some records of a partition: many recent ones, and fewer the older they are.
// A mirror keeps timestamps, so after a failover they show where it has these records, although the first Kafka
// can no longer be asked.
//
// It is no part of the ledger, because released builds could not read such snapshots. Each voter keeps its own. The
// zero value is empty.
type TimeIndex struct {
	entries []timeEntry   // All three fields rise.
	last    port.Position // last is the position up to which Add has counted.
	records int64         // records is how many Add has counted.
	// run rises whenever Add has missed offsets or sees some again, as after a Raft snapshot or a seek.
	run uint32
}

// A timeEntry is a record whose timestamp is higher than that of all records before it, as far as the index has seen
// them. So it is the one that Kafka finds for that timestamp.
type timeEntry struct {
	at        port.Position
	timestamp int64
	records   int64 // records is how many were counted before this one.
	checksum  uint32
	run       uint32 // run is 0 if it is unknown.
}

// Checksum tells a record from others with the same timestamp.
func Checksum(r *port.Record) uint32 {
	return crc32.Update(crc32.ChecksumIEEE(r.Key), crc32.IEEETable, r.Value)
}

const (
	// maxTimeEntries limits an index. With it, the distance between two entries is about half their age after a year.
	maxTimeEntries = 48
	// timeEntryGap is the least distance between two entries, except before the last one, in milliseconds.
	timeEntryGap = 250
	// maxFuture is how far a timestamp may be ahead of the clock. A record from next year would otherwise be the
	// last entry until then.
	maxFuture = time.Minute
)

// Add counts records that a ledger has just read in its current epoch, from an offset on, including repeated
// publishes. It ignores those that it has counted before, as a node that restarts applies entries of its log again.
func (x *TimeIndex) Add(l *Ledger, from port.Offset, records []port.Record, now time.Time) {
	x.followMove(l)
	epoch, latest := l.epochs.Last(), now.Add(maxFuture).UnixMilli()
	head := port.Position{Epoch: epoch.Epoch, Seqno: port.Seqno(epoch.End - epoch.First)}
	if from == epoch.End || !head.After(x.last) {
		return
	}
	counted, isKnown := l.epochs.Offset(x.last)
	if x.run == 0 || !isKnown || counted+1 != from {
		x.run++
		// The timestamps of records that Kafka has truncated would keep older ones from becoming entries.
		x.entries = slices.DeleteFunc(x.entries, func(e timeEntry) bool {
			_, isInLog := offsetInLog(l.epochs, e.at)
			return !isInLog
		})
	}
	var newest timeEntry
	var record *port.Record // record is that of newest, unless the index has it already.
	if len(x.entries) > 0 {
		newest = x.entries[len(x.entries)-1]
	}
	for i := range records {
		at := port.Position{Epoch: epoch.Epoch, Seqno: port.Seqno(records[i].Offset-epoch.First) + 1}
		if !at.After(x.last) {
			continue
		}
		if timestamp := records[i].Timestamp; timestamp > newest.timestamp && timestamp <= latest {
			newest, record = timeEntry{at: at, timestamp: timestamp, records: x.records, run: x.run}, &records[i]
			if len(x.entries) == 0 { // Readers from before the first entry would get the mirror's whole log.
				x.append(newest, record)
				record = nil
			}
		}
		x.records++
	}
	x.last = head
	if record != nil {
		x.append(newest, record)
	}
}

// KeepMatches fills the index with the samples that a failover has found in the mirror, so that the next failover can
// translate the positions of readers that are still offline. It has no effect once the index has new entries.
func (x *TimeIndex) KeepMatches(l *Ledger, matches []Match) {
	x.followMove(l)
	if len(x.entries) > 0 {
		return
	}
	for i, m := range matches {
		at, ok := l.epochs.Position(m.InMirror)
		if !ok || at.Epoch != l.move.epoch { // The ledger reads this record again.
			continue
		}
		x.entries = append(x.entries, timeEntry{at: at, timestamp: m.Timestamp, records: x.records, checksum: m.Checksum})
		records := int64(1)
		if i+1 < len(matches) {
			least, _ := m.RecordsUntil(matches[i+1].Sample)
			records = max(1, min(least, int64(matches[i+1].InMirror-m.InMirror)))
		}
		x.records += records
	}
}

// followMove gives the entries their positions after the ledger's last move, if they are from before it. After a
// failover only the coordinator knows their exact offsets (KeepMatches), so the index starts again.
func (x *TimeIndex) followMove(l *Ledger) {
	if x.last.Epoch >= l.move.epoch {
		return
	}
	var kept []timeEntry
	for _, e := range x.entries {
		offset, isKnown := offsetInLog(l.move.former, e.at)
		if at, ok := l.epochs.Position(offset); isKnown && ok && at.Epoch == l.move.epoch && l.move.reason == port.ReasonSeek {
			e.at = at
			kept = append(kept, e)
		}
	}
	if len(kept) > 0 { // The records that the ledger reads again must not count twice.
		again := int64(l.move.former.Last().End - l.epochs[0].End)
		x.records = max(kept[len(kept)-1].records+1, x.records-again)
	}
	x.entries, x.last = kept, port.Position{Epoch: l.move.epoch}
}

// offsetInLog returns the offset of a position, unless Kafka has truncated its record.
func offsetInLog(epochs EpochList, at port.Position) (port.Offset, bool) {
	offset, isKnown := epochs.Offset(at)
	current, _ := epochs.Position(offset)
	return offset, isKnown && current == at
}

func (x *TimeIndex) append(e timeEntry, record *port.Record) {
	e.checksum = Checksum(record)
	if n := len(x.entries); n >= 2 && x.entries[n-1].timestamp-x.entries[n-2].timestamp < timeEntryGap {
		x.entries = x.entries[:n-1]
	}
	x.entries = append(x.entries, e)
	if len(x.entries) <= maxTimeEntries {
		return
	}
	// The entry goes whose neighbours are closest, compared with its age.
	gap := func(i int) float64 {
		return float64(x.entries[i+1].timestamp-x.entries[i-1].timestamp) / float64(e.timestamp-x.entries[i].timestamp)
	}
	least := 1
	for i := 2; i < len(x.entries)-1; i++ {
		if gap(i) < gap(least) {
			least = i
		}
	}
	x.entries = slices.Delete(x.entries, least, least+1)
}

// A Sample is a record of a TimeIndex.
type Sample struct {
	Offset    port.Offset
	Timestamp int64
	Checksum  uint32
	// Records is how many records the index has counted before this one. Those that this node has not applied, because
	// it got a snapshot instead, are missing from the count.
	Records int64
	// IsContiguous means that the ledger has read every offset since this record, and that Kafka has not truncated any.
	IsContiguous bool
	// Following is how many records the index has counted after this one.
	Following int64

	run uint32
}

// RecordsUntil returns how many records the log has had from this sample up to a later one. The limits differ if the
// index may have missed some.
func (s Sample) RecordsUntil(later Sample) (least, most int64) {
	offsets := int64(later.Offset - s.Offset)
	least = min(later.Records-s.Records, offsets)
	if s.run != 0 && s.run == later.run {
		return least, least
	}
	return least, offsets
}

// Samples returns the entries whose records are still in a ledger's log, sorted by offset.
func (x *TimeIndex) Samples(l *Ledger) (out []Sample) {
	x.followMove(l)
	for _, e := range x.entries {
		if offset, ok := offsetInLog(l.epochs, e.at); ok {
			isContiguous := e.at.Epoch >= l.LastReset() && e.at.Epoch != l.move.epoch
			out = append(out, Sample{
				Offset: offset, Timestamp: e.timestamp, Checksum: e.checksum, Records: e.records, IsContiguous: isContiguous,
				Following: min(x.records-e.records, int64(l.Next()-offset)) - 1, run: e.run,
			})
		}
	}
	return out
}

// Clone returns a copy.
func (x *TimeIndex) Clone() *TimeIndex {
	return &TimeIndex{entries: slices.Clone(x.entries), last: x.last, records: x.records, run: x.run}
}

// The file of a node's time indexes has varints, as entries do:
//
//	file  = format(1) count index… crc32(4)
//	index = tp epoch seqno records count (epoch seqno timestamp records run<<32|checksum)…
//
// Release 0.6.0 reads and writes only the checksum of the last field.
const timeIndexFormat = 1

// EncodeTimeIndexes returns the content of the file.
func EncodeTimeIndexes(indexes map[port.TopicPartition]*TimeIndex) []byte {
	b := binary.AppendUvarint([]byte{timeIndexFormat}, uint64(len(indexes)))
	for _, tp := range slices.SortedFunc(maps.Keys(indexes), CompareTP) {
		x := indexes[tp]
		b = binary.AppendVarint(appendPosition(appendTP(b, tp), x.last), x.records)
		b = binary.AppendUvarint(b, uint64(len(x.entries)))
		for _, e := range x.entries {
			b = binary.AppendVarint(binary.AppendVarint(appendPosition(b, e.at), e.timestamp), e.records)
			b = binary.AppendUvarint(b, uint64(e.run)<<32|uint64(e.checksum))
		}
	}
	return withChecksum(b)
}

func withChecksum(b []byte) []byte { return binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b)) }

// DecodeTimeIndexes reads what EncodeTimeIndexes wrote.
func DecodeTimeIndexes(b []byte) (map[port.TopicPartition]*TimeIndex, error) {
	end := len(b) - crc32.Size
	if end < 1 || binary.BigEndian.Uint32(b[end:]) != crc32.ChecksumIEEE(b[:end]) {
		return nil, fmt.Errorf("time indexes: %w", errShort)
	}
	if b[0] != timeIndexFormat {
		return nil, fmt.Errorf("time indexes of format %d: this build reads format %d", b[0], timeIndexFormat)
	}
	r := newReader(b[1:end])
	indexes := make(map[port.TopicPartition]*TimeIndex)
	for range r.Count(6) {
		tp := r.tp()
		x := &TimeIndex{last: r.position(), records: r.Varint()}
		previous := timeEntry{records: -1}
		for range r.Count(5) {
			e := timeEntry{at: r.position(), timestamp: r.Varint(), records: r.Varint()}
			both := r.Uvarint()
			e.run, e.checksum = uint32(both>>32), uint32(both)
			x.run = max(x.run, e.run)
			if !e.at.After(previous.at) || e.timestamp <= previous.timestamp || e.records <= previous.records {
				r.Fail()
				break
			}
			x.entries, previous = append(x.entries, e), e
		}
		indexes[tp] = x
	}
	return indexes, r.done("time indexes")
}

func appendPosition(b []byte, at port.Position) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(b, uint64(at.Epoch)), uint64(at.Seqno))
}

func (r *reader) position() port.Position {
	return port.Position{Epoch: port.Epoch(r.Uvarint()), Seqno: port.Seqno(r.Uvarint())}
}
