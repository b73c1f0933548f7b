package replica

import (
	"github.com/tidewire/tidewire/bridge/internal/mapping"
	"github.com/tidewire/tidewire/bridge/port"
)

// rekeys reports whether clients know the records under other keys than Kafka has.
func (p *Partition) rekeys() bool { return p.mappedView != nil || p.decoder.KeysDecoded }

// Rekey returns records under the keys that clients know. The partition must be a mapped one, or have decoded keys.
func (p *Partition) Rekey(records []port.Record, at []port.Position) Rekeyed {
	if p.mappedView == nil {
		return p.decodeKeys(records, at)
	}
	return p.mappedView.mapRecords(records, at)
}

// Rekeyed is what clients see of some records: those with a key that clients can read, under that
// key, and their positions.
type Rekeyed struct {
	Records   []port.Record
	Positions []port.Position
	// Missed is the position of the last record that clients cannot get, because its key or value
	// cannot be decoded or it has too many keys: it is unknown who subscribes to it. Zero: none.
	// Before is how many of Records come before it. None of them follows another missed record: see hasPassedGap.
	Missed port.Position
	Before int
	// missedOffsets has all such records, because a reader with the key index may fetch only some of them.
	missedOffsets []port.Offset
	// Used is how many of the given records it covers: decoded values are longer, so only some are
	// in memory at a time, and it ends with the first record after a gap.
	Used int
	// Omitted has those of them that are in nobody's list, in order.
	Omitted []Omission
	// Kinds has the kinds of the sort fields for each of Records. It is nil unless the mapping is sorted.
	Kinds []mapping.Kinds
}

// omit notes why clients get nothing of the record at an offset.
func (to *Rekeyed) omit(offset port.Offset, fault mapping.Fault) {
	to.Omitted = append(to.Omitted, Omission{offset, fault})
}

// miss notes that the subscribers of the record at a position are unknown, so that all readers get a gap.
func (to *Rekeyed) miss(offset port.Offset, at port.Position) {
	to.Missed, to.Before, to.missedOffsets = at, len(to.Records), append(to.missedOffsets, offset)
}

// hasPassedGap reports whether a record has followed the missed ones, so that Rekey must end. A further miss would move
// the gap behind that record, and a client that disconnects between the two might never get the gap.
func (to *Rekeyed) hasPassedGap(records []port.Record) bool {
	n := len(to.missedOffsets)
	return n > 0 && to.missedOffsets[n-1] != records[to.Used-1].Offset
}

// decodeKeys is Rekey for a partition that is not mapped. It leaves the values to the partition's encoder, which
// decodes them only when a client reads them.
func (p *Partition) decodeKeys(records []port.Record, positions []port.Position) Rekeyed {
	d := p.decoder
	var to Rekeyed
	for i := 0; i < len(records) && !to.hasPassedGap(records); i++ {
		r := records[i]
		to.Used++
		key, readable := d.key(p.find, r.Key, recordLocation{p.TP, r.Offset, positions[i]})
		switch {
		case d.isNoRow(r.Key): // Its format warns of it.
		case !readable:
			to.omit(r.Offset, mapping.FaultUnreadableKey)
		case d.isWithheld(r.Value):
			to.omit(r.Offset, mapping.FaultUnreadableValue)
		case d.CannotCut(r.Value):
			to.omit(r.Offset, mapping.FaultProjection)
		}
		if !readable {
			to.miss(r.Offset, positions[i])
			continue
		}
		r.Key = key
		to.Records, to.Positions = append(to.Records, r), append(to.Positions, positions[i])
	}
	return to
}

// emitMapped calls emit with the records that a partition shows for a run that was read from Kafka,
// starting at an offset: a reader may already have a record under some of its keys.
func (p *Partition) emitMapped(run port.Replayed, from port.Offset, emit func(port.Replayed) error) error {
	if !p.rekeys() || len(run.Records) == 0 {
		return emit(run)
	}
	plain, positions := make([]port.Record, len(run.Records)), make([]port.Position, len(run.Records))
	for i, r := range run.Records {
		plain[i], positions[i] = r.Record, r.Pos
	}
	for len(plain) > 0 {
		to := p.Rekey(plain, positions)
		had := 0
		for had < len(to.Records) && to.Records[had].Offset < from {
			had++
		}
		to.Records, to.Positions, to.Before = to.Records[had:], to.Positions[had:], max(0, to.Before-had)
		records := make([]port.ReplayedRecord, len(to.Records))
		for i, r := range to.Records {
			records[i] = port.ReplayedRecord{Record: r, Pos: to.Positions[i]}
		}
		if n := to.Before; n > 0 {
			if err := emit(port.Replayed{Records: records[:n], At: to.Positions[n-1]}); err != nil {
				return err
			}
		}
		if to.Missed != (port.Position{}) {
			if err := emit(port.Replayed{At: to.Missed, Gap: port.ReasonUnreadable}); err != nil {
				return err
			}
		}
		part := port.Replayed{Records: records[to.Before:], At: positions[to.Used-1]}
		if plain, positions = plain[to.Used:], positions[to.Used:]; len(plain) == 0 {
			part.At = run.At
		}
		if err := emit(part); err != nil {
			return err
		}
	}
	return nil
}
