package cache

import "sort"

// Chunk is a run of consecutive frames, ready to be written as they are. It stays valid for as long
// as it is referenced, whatever happens to the log. It is a value: making one allocates nothing.
type Chunk struct {
	// Bytes are the frames of the entries [From, Next), without anything between them. Read-only.
	Bytes []byte
	// From is the index asked for.
	From Index
	// Next is the index to continue from.
	Next Index
	// Gap is set if the entry at From is a gap. Bytes is empty then, and Next is the index after
	// the gap.
	Gap *Gap
	// Behind is true if From has left the log. No other field is set then.
	Behind bool
	// Made has the meaning of Read.Made.
	Made bool

	start   uint32  // where Bytes begins in its arena
	entries []entry // of [From, Next); do not read entry.next, which needs the log's lock
}

// Split says how far a write of n bytes of the chunk got. next is the index of the first record of
// which no byte was written. rest is the unwritten part of the record before it, or nil if that was
// written whole.
func (c Chunk) Split(n int) (next Index, rest []byte) {
	if n <= 0 {
		return c.From, nil
	}
	if n >= len(c.Bytes) {
		return c.Next, nil
	}
	k := sort.Search(len(c.entries), func(k int) bool { return c.frameEnd(k) >= n })
	next = c.From + Index(k) + 1
	if end := c.frameEnd(k); end > n {
		rest = c.Bytes[n:end:end]
	}
	return next, rest
}

func (c Chunk) frameEnd(k int) int { return int(c.entries[k].end - c.start) }

// Item returns record k of the chunk, with k from 0 to Count-1.
func (c Chunk) Item(k int) Item {
	from := 0
	if k > 0 {
		from = c.frameEnd(k - 1)
	}
	to, e := c.frameEnd(k), &c.entries[k]
	return Item{Index: c.From + Index(k), Pos: Position{e.epoch, e.seqno}, Timestamp: e.timestamp, Frame: c.Bytes[from:to:to]}
}

// Last returns the position of the last record in the chunk, or of its gap. It is zero for an empty
// chunk.
func (c Chunk) Last() Position {
	if len(c.entries) == 0 {
		return Position{}
	}
	e := &c.entries[len(c.entries)-1]
	return Position{e.epoch, e.seqno}
}

// Count returns the number of records in the chunk.
func (c Chunk) Count() int {
	if c.Gap != nil {
		return 0
	}
	return len(c.entries)
}

// startingAt returns the chunk without the records before index i, which must be one of its own.
func (c Chunk) startingAt(i Index) Chunk {
	if k := int(i - c.From); k > 0 {
		skipped := c.frameEnd(k - 1)
		c.Bytes, c.From, c.start, c.entries = c.Bytes[skipped:], i, c.start+uint32(skipped), c.entries[k:]
	}
	return c
}

// limitedTo returns the chunk's first records: at most maxBytes of frames, but at least one record if it has one.
func (c Chunk) limitedTo(maxBytes int) Chunk {
	if c.Count() == 0 {
		return c
	}
	n := max(1, sort.Search(len(c.entries), func(k int) bool { return c.frameEnd(k) > maxBytes }))
	end := c.frameEnd(n - 1)
	c.Bytes, c.Next, c.entries = c.Bytes[:end:end], c.From+Index(n), c.entries[:n:n]
	return c
}
