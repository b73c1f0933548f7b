package recordbatch

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// BatchError: a batch could not be read. Offset is where reading has to continue: the batch starts
// there, or was expected there. Next is where the following batch starts, as far as that is known.
type BatchError struct {
	TP     bridge.TopicPartition
	Offset bridge.Offset
	Next   bridge.Offset
	Err    error
}

func (e *BatchError) Error() string {
	return fmt.Sprintf("record batch of %s at offset %d: %v", e.TP, e.Offset, e.Err)
}
func (e *BatchError) Unwrap() error { return e.Err }

// Read parses the answer to a fetch at offset from with a limit of maxBytes. If more is not 0, the
// next fetch needs that limit to get a complete batch. bad is set if the batch after the returned
// records cannot be read.
func (p *Parser) Read(tp bridge.TopicPartition, resp *wire.PartitionResponse, from bridge.Offset, maxBytes int32) (out Parsed, more int32, bad *BatchError) {
	out, err := p.parseRecords(tp, resp.Raw, from, resp.Aborted)
	if err == nil && out.partial && out.Next == from {
		// There is no complete batch: use a larger limit. Brokers since 0.10.1 always send the
		// first batch complete.
		if out.needed <= wire.MaxFrame/2 && maxBytes < wire.MaxFrame/2 {
			return out, min(max(int32(out.needed), 2*maxBytes), wire.MaxFrame/2), nil
		}
		err = batchError(tp, from, resp.Raw, fmt.Errorf("%w: %d bytes", ErrBatchTooLarge, out.needed))
	}
	if bad, _ = errors.AsType[*BatchError](err); bad != nil {
		// A broken batch may claim any offsets, but it cannot go beyond the last stable offset.
		bad.Next = min(bad.Next, max(resp.Stable, from+1))
	}
	return out, 0, bad
}

// brokenTries is how often a batch is fetched before it is skipped. A wrong checksum may come from
// a damaged transfer, or the next leader may have an intact copy. Other faults are permanent.
const brokenTries = 5

// Skip reports whether to skip a batch that could not be read this many times.
func Skip(e *BatchError, tries int) bool {
	return tries >= brokenTries || errors.Is(e, ErrBatchTooLarge)
}

// batchError returns the error for the batch at the start of raw, which is at offset from.
func batchError(tp bridge.TopicPartition, from bridge.Offset, raw []byte, err error) *BatchError {
	return &BatchError{TP: tp, Offset: from, Next: offsetAfter(raw, from), Err: err}
}

// offsetAfter returns the offset after the batch at the start of raw, and at least from+1. Any part
// of the batch may be broken, so the start of the next batch counts more than the number of offsets
// that this one claims.
func offsetAfter(raw []byte, from bridge.Offset) bridge.Offset {
	next := from + 1
	if len(raw) <= magicAt {
		return next
	}
	last, size := bridge.Offset(binary.BigEndian.Uint64(raw)), batchSize(raw)
	isLegacy := raw[magicAt] < currentMagic // Such a message starts with its last offset.
	if !isLegacy && len(raw) >= batchHeader {
		last += bridge.Offset(max(0, int32(binary.BigEndian.Uint32(raw[lastDeltaAt:]))))
	}
	if last >= next && last < math.MaxInt64 {
		next = last + 1
	}
	if size <= magicAt || size > len(raw)-batchPrefix {
		return next
	}
	following := raw[size:]
	begins := bridge.Offset(binary.BigEndian.Uint64(following))
	switch {
	case begins <= from:
		return next
	case isLegacy && len(following) > magicAt && following[magicAt] == currentMagic:
		return begins // The magic may be what is broken, and the batch may have many offsets.
	}
	return min(next, begins)
}
