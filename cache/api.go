// Package cache keeps the recent records of every partition in memory, and returns them as frames
// that are ready to send. Readers at the end of a log share its frames. Older records are compressed
// (pack.go), and a reader makes the frames of only those that it gets (frames.go).
//
// Each partition has a Log: an append-only sequence of entries in segments, with the entries of
// each key linked to each other. The log is also the queue: a reader holds only an Index, that of
// the next record it wants, and asks for what follows. A slow reader costs nothing until its index
// has left the log.
//
// One goroutine appends to a Log; any number may read it. A Store owns the Logs, the memory budget
// that they share, expiry and packing.
package cache

import "time"

// Index numbers the entries of one Log on this node from 0, in order of arrival. It means nothing
// on another node or after a restart: clients get Positions.
type Index uint64

// Config configures a Store. A field that is zero has its default.
type Config struct {
	// Budget in bytes for all logs together, overhead included. Default 64 MiB.
	Budget int64
	// RecordBytes limits the logs further: the rest of Budget is only for Store.Reserve. Default Budget.
	RecordBytes int64
	// TTL is how long a record stays. Default 10 minutes.
	TTL time.Duration
	// SegmentBytes is the size of one arena. Default RecordBytes/64 within [16 KiB, 1 MiB].
	SegmentBytes int
	// Now is the clock. Default time.Now.
	Now func() time.Time
}

// Record describes one entry to append. Encode or Keep of its Batch makes its bytes.
type Record struct {
	// Key is the record's key; nil for a null key. It is copied.
	Key []byte
	// Pos is higher than that of the record before it in the Log.
	Pos Position
	// Timestamp is the Kafka timestamp in unix milliseconds.
	Timestamp int64
}

// Batch is what Append takes.
type Batch struct {
	Records []Record
	// Head is the position reached after the batch, at or after that of the last record: offsets
	// that hold no record for clients (transaction markers, compacted records) move it too.
	Head Position
	// Encode appends the frame of record i to dst. prev is the position of the previous record with
	// the same key, if the log still has that record.
	Encode func(dst []byte, i int, prev Position, hasPrev bool) []byte
	// Keep appends what Frame needs to make the frame of record i later, whenever a client reads it.
	// Readers call Frame concurrently and without a lock, and it must not keep its arguments. The log
	// uses the Frame of its last batch. Either all batches of a log have both functions or none has;
	// without them frames are made at once.
	Keep  func(dst []byte, i int) []byte
	Frame func(dst, kept []byte, r Record, prev Position, hasPrev bool) []byte
	// MaxUnframed is how many records without a ready frame one read may return, which limits its time.
	// Set it if Frame is slow: old records then get their frames when they are packed. 0: as many as
	// suit a Frame that takes a microsecond.
	MaxUnframed int
	// SameAsPrevious reports whether record i repeats the record before it under another key. A
	// long record is then stored once for all its keys (shared.go). It is not called for i = 0.
	// Nil: no record repeats.
	SameAsPrevious func(i int) bool
	// Arrived is when the records' TTL begins; zero and later times mean now. Earlier entries of the log expire no
	// later than these records. If the TTL is over already, no reader sees the records or those entries.
	Arrived time.Time
}

// Gap is an entry without a frame: the records between the previous entry and At are lost for good.
type Gap struct {
	At     Position // the reader's position after the gap
	Reason string   // "truncated", "evicted" or "unreadable"
}

// Bounds is a consistent view of where a Log starts and ends.
type Bounds struct {
	Start Index    // the first entry still held
	End   Index    // one past the last entry
	Base  Position // records up to here have left the log or were never in it
	Head  Position // records up to here are in the log or have left it
}

// Item is one record that a read found. Other readers may share Frame: it is read-only and valid for
// as long as it is referenced. Methods that only locate records, Newest… and Older…, leave it nil.
type Item struct {
	Index     Index
	Pos       Position
	Timestamp int64
	Frame     []byte
}

// Read is the result of reading a Log from an Index.
type Read struct {
	// Items are the records found, in order. ReadAll returns a Chunk instead.
	Items []Item
	// Next is the index to continue from. Each entry before it was returned or did not match.
	Next Index
	// Gap is set if the entry after Items is a gap. Next is then the index after the gap.
	Gap *Gap
	// Behind is true if the index asked for has left the log. No other field is set then.
	Behind bool
	// Made is true if this read has called a slow Frame (see Batch.MaxUnframed), which may take
	// milliseconds. The caller lets other readers run before it continues.
	Made bool
}
