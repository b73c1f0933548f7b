package state

import (
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/mapping"
	"github.com/tidewire/tidewire/bridge/port"
)

// This file tells operators which rows the lists lack, or may have wrong. An index gets each record once,
// so it counts those that are in nobody's list. The tally goes with its keys into the file and to edge nodes.

// countUnmapped notes a record that the index is about to get, unless it has it already. The caller holds mu.
func (x *index) countUnmapped(partition int32, r *port.Record, fault mapping.Fault) {
	switch {
	case r.Offset < x.keys.Progress(partition).Next:
	case fault.Reason != "":
		x.tally.Add(partition, x.scale().Kafka(r.Offset), fault)
	case r.Value != nil && string(r.Key) != port.NoRow:
		x.tally.AnyMapped = true
	}
}

// faultOf returns why a record gives no row in its topic's own state. known is the key that clients know.
func (t *table) faultOf(r *port.Record, known []byte) mapping.Fault {
	switch {
	case r.Key == nil:
		return mapping.FaultNoKey
	case known == nil && string(r.Key) == port.NoRow: // its format warns of it
	case known == nil:
		return mapping.FaultUnreadableKey
	case string(r.Value) == port.Withheld && t.decoding.Format.Value != port.Unchanged:
		return mapping.FaultUnreadableValue
	case t.decoding.CannotCut(r.Value):
		return mapping.FaultProjection
	}
	return mapping.Fault{}
}

func (x *index) scale() ledger.Scale {
	if x.mapping == nil {
		return 1
	}
	return mapping.Scale(x.mapping)
}

// visibleRows returns how many keys in Kafka the index shows, and the offsets up to which it has read.
func (x *index) visibleRows() (rows int, read []port.Offset) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for i := range x.checkpoints {
		read = append(read, x.scale().Kafka(x.keys.Progress(int32(i)).Next))
	}
	return x.keys.Counts().VisibleSourceKeys, read
}

// unmappedRows returns how many rows of the table have no subject in a mapping's index. That index forgets
// such rows like deleted ones, so it is compared with the topic's own. While one of them is ahead, the last
// result stays.
func (x *index) unmappedRows() int64 {
	if x.mapping == nil {
		return mapping.RowsUnknown
	}
	all, there := x.table.indexes[0].visibleRows()
	listed, here := x.visibleRows()
	if slices.Equal(here, there) {
		x.unmapped.Store(int64(max(0, all-listed)))
	}
	return x.unmapped.Load()
}

func (x *index) currentTally() mapping.UnmappedCounts {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.tally.Snapshot()
}

// Unlisted returns the counts of each topic and mapping with state.
func (s *Service) Unlisted() map[string][]port.Unlisted {
	all := make(map[string][]port.Unlisted)
	for _, t := range s.allTables() {
		for _, x := range t.indexes {
			if s.mayHaveState(x.name) {
				all[x.name] = x.currentTally().Report(x.name, x.mapping, x.unmappedRows())
			}
		}
	}
	return all
}

const (
	// The order of such records may be in their values, as Debezium's source has it. But clients apply the
	// same rule as the index, and would drop the record that a node had chosen by another.
	tiedWarning = "keys of topic %s have records with the same timestamp in several partitions, so lists may show the older one, " +
		"also to its former owner: let the producer choose partitions by the key alone (in Debezium, remove PartitionRouting), " +
		"and then write these rows again"
	// An earlier release has saved the index, without a tally.
	uncountedWarning = "TIDEWIRE_SUBJECTS makes no subjects of %s from some old rows of %s: tidewire check --kafka or tidectl explain says why. " +
		"If they are meant for nobody, write +optional after the mapping's name"
)

// Warnings returns what the indexes know of wrong lists, beyond Unlisted.
func (s *Service) Warnings() (out []port.TopicWarning) {
	for _, t := range s.allTables() {
		if t.serving() == nil { // later records may yet settle it
			continue
		}
		if counts, _ := t.indexes[0].size(); counts.Tied > 0 {
			out = append(out, port.TopicWarning{Topic: t.topic, Message: fmt.Sprintf(tiedWarning, t.topic)})
		}
		for _, x := range t.indexes[1:] {
			out = append(out, x.kindWarnings()...)
			mayBeUnmapped := x.scale() >= ledger.MaxKeys || mapping.IsOptional(x.mapping)
			if !mayBeUnmapped && x.unmappedRows() > 0 && len(x.currentTally().Counts) == 0 {
				out = append(out, port.TopicWarning{Topic: x.name, Message: fmt.Sprintf(uncountedWarning, x.name, t.topic)})
			}
		}
	}
	return append(out, s.permissionWarnings()...)
}
