package bridge

import (
	"fmt"

	"github.com/tidewire/tidewire/bridge/internal/dedup"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
)

// This file decides whether a publish with a message id is a retry, and under which id a new one is written.

// A claimOutcome says what the coordinator knows of a message, and so what a publish must do next.
type claimOutcome uint8

const (
	// midUncertain means that Kafka may have ids which the ledger lacks, after a seek or a write whose outcome is
	// unknown. The caller must call catchUp, and then claim again.
	midUncertain claimOutcome = iota
	// midNew means that the caller has got a new flight, and must write its record.
	midNew
	// midInFlight means that an earlier attempt has the flight. The caller shares its result.
	midInFlight
	// midWritten means that a deduplication window has the message.
	midWritten
	// midContended means that the client's id is being written for another subject. The caller must wait for that
	// flight, and then claim again. If it failed, two attempts of this message could otherwise get different ids.
	midContended
	// midKeyUnknown means that the ledger has the client's id without its record's key. The caller must read the key,
	// and then claim again.
	midKeyUnknown
)

// A midClaim is the result of claim.
type midClaim struct {
	outcome claimOutcome
	flight  *flight         // flight is set for midNew, midInFlight and midContended.
	record  ledger.MidEntry // record has an offset only for midWritten and midKeyUnknown.
}

// claim looks up a message, and adds a flight for it if it is new. Only a new message can be refused with ErrOverShare,
// if overShare is set, or because the partition has too many flights. read is what the caller has read after
// midKeyUnknown.
func (p *publishing) claim(tp TopicPartition, part *publishPart, id dedup.Identity, read ledger.MidEntry, overShare bool) (midClaim, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	lp := p.ledgerOf(tp)
	if derived, found := part.find(lp, id.Derived); found {
		return derived, nil
	}
	mid := id.Given
	if given, found := part.find(lp, id.Given); found {
		key := given.record.RecordKey
		if !key.IsKnown() && read.Offset == given.record.Offset {
			key = read.RecordKey
		}
		if !key.IsKnown() {
			given.outcome = midKeyUnknown
			return given, nil
		}
		if same, err := id.IsSubject(key); same || err != nil {
			return given, err
		}
		if given.flight != nil && !given.flight.isDone() {
			given.outcome = midContended
			return given, nil
		}
		mid = id.Derived
	}
	if lp != nil && !part.isCaughtUp(lp) {
		return midClaim{outcome: midUncertain}, nil
	}
	if overShare {
		return midClaim{}, ErrOverShare
	}
	if len(part.flights) >= maxFlights {
		return midClaim{}, replica.Unavailable(fmt.Errorf("%d publishes to %v are waiting to be read back", maxFlights, tp))
	}
	f := &flight{done: make(chan struct{}), recordKey: id.Key}
	part.flights[mid] = f
	return midClaim{outcome: midNew, flight: f, record: ledger.MidEntry{Key: mid}}, nil
}

// find looks an id up. lp is nil if no ledger reads the partition. The caller holds publishing.mu.
func (part *publishPart) find(lp *replica.Partition, mid ledger.MidKey) (c midClaim, found bool) {
	if f := part.flights[mid]; f != nil {
		return midClaim{outcome: midInFlight, flight: f, record: ledger.MidEntry{Key: mid, RecordKey: f.recordKey}}, true
	}
	// A flight is removed only after a window has its id, so checking the window second misses none.
	c.outcome = midWritten
	if lp == nil {
		c.record, found = part.written.Find(mid)
	} else {
		lp.View(func(l *ledger.Ledger) { c.record, found = l.FindMid(mid) })
	}
	return c, found
}

// isCaughtUp reports whether the ledger and the flights have all recent ids. The caller holds publishing.mu.
func (part *publishPart) isCaughtUp(lp *replica.Partition) bool {
	var lastMove Epoch
	lp.View(func(l *ledger.Ledger) { lastMove = l.LastMove() })
	if lastMove != part.lastMove {
		part.lastMove = lastMove
		part.mustCatchUp()
	}
	return part.caughtUp
}
