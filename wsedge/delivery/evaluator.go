package delivery

import (
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// A filterResult says what a filtered subscription gets for a record.
type filterResult uint8

const (
	// sendNothing means that the record does not match, and that the client does not need to hear of it.
	sendNothing filterResult = iota
	// sendLeft means that the client is told only that the key no longer matches.
	sendLeft
	sendRecord
)

// An evaluator evaluates filters on cached records. It caches the parsed fields of recent records, because many
// subscribers read the same ones.
type evaluator struct {
	recent *[cachedRecords]parsedRecord
	cost   int // the CPU cost so far, in bytes that could be compressed in the same time
}

const cachedRecords = 64

// These constants estimate evaluator.cost. An evaluation costs costPerFilter, plus costPerCondition for each
// condition. Parsing a record costs its size divided by parseCostDivisor.
const (
	costPerFilter    = 8
	costPerCondition = 3
	parseCostDivisor = 2
)

// maxCachedFields limits the fields that an evaluator caches for all records together, though it always caches
// two records. Each field takes about 100 bytes, even if the record does not have it.
const maxCachedFields = 1 << 14

type parsedRecord struct {
	log    *cache.Log
	at     cache.Index
	fields *filter.Fields
	record filter.Record
}

// evaluate returns what subscriptions with the filter w get for the record at index i. If frame is nil, the
// record is read from the cache. A record that was evicted counts as a match, so that the subscriber wakes up
// and notices that it has fallen behind.
//
// A record that does not match is skipped if its key's previous record did not match either, because the client
// then already knows that the key is not in its list. That holds only if the previous record is at or after
// begun, the index at which the cursor began to read. An earlier one may never have been sent, because a newer
// record replaced it.
func (e *evaluator) evaluate(w *sharedFilter, fields *filter.Fields, l *cache.Log, begun, i cache.Index, frame []byte) filterResult {
	return e.evaluateInRound(w, fields, l, begun, i, i, frame)
}

// maxSkipped limits how many records of a key evaluateInRound goes back.
const maxSkipped = 1024

// evaluateInRound is evaluate for a round of conflation that began at the index round. The key's previous record is
// then the last one before that index, because the client got none of the later ones.
func (e *evaluator) evaluateInRound(w *sharedFilter, fields *filter.Fields, l *cache.Log, begun, round, i cache.Index, frame []byte) filterResult {
	slots := uint64(max(2, min(len(e.recent), maxCachedFields/fields.Len())))
	slot := uint64(i) % slots
	if r := e.parse(slot, fields, l, i, frame); r == nil || e.matches(w, r) {
		return sendRecord
	}
	if !w.reportsLeft {
		return sendNothing
	}
	before, known := l.Previous(i)
	for skipped := 0; known && before >= round && skipped < maxSkipped; skipped++ {
		before, known = l.Previous(before)
		e.cost++
	}
	if known && before >= begun && before < round {
		other := uint64(before) % slots
		// The two records must not evict each other, since the next subscriber needs both.
		if other == slot {
			other = (slot + 1) % slots
		}
		if r := e.parse(other, fields, l, before, nil); r != nil && !e.matches(w, r) {
			return sendNothing
		}
	}
	return sendLeft
}

func (e *evaluator) matches(w *sharedFilter, r *filter.Record) bool {
	e.cost += costPerFilter + costPerCondition*w.Size()
	return w.Fits(r)
}

// parse returns the fields of the record at index i, and caches them in the given slot. It returns nil if the
// record was evicted.
func (e *evaluator) parse(slot uint64, fields *filter.Fields, l *cache.Log, i cache.Index, frame []byte) *filter.Record {
	if e.recent == nil {
		e.recent = new([cachedRecords]parsedRecord)
	}
	r := &e.recent[slot]
	if r.log == l && r.at == i && r.fields == fields {
		return &r.record
	}
	if frame == nil {
		ch := l.ReadAll(i, 1)
		if ch.Behind || ch.Count() == 0 || ch.Item(0).Index != i {
			return nil
		}
		frame = ch.Item(0).Frame
	}
	e.cost += len(frame) / parseCostDivisor
	r.log, r.at, r.fields = l, i, fields
	r.record.Read(fields, wsframe.Payload(frame))
	return &r.record
}

// clear frees the cached records. It is called when the evaluator's goroutine becomes idle.
func (e *evaluator) clear() { e.recent = nil }
