package state

import (
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/mapping"
	"github.com/tidewire/tidewire/bridge/port"
)

// This file tells operators about records that lists lack or may show wrongly. An index sees each record once, so it
// counts the unmapped records, which are in no list. The counts are saved with the index, and are transferred to edge
// nodes with it.

// countUnmapped counts a record that is about to be indexed if it has a fault, unless the index has already seen it.
// The caller holds mu.
func (x *index) countUnmapped(partition int32, r *port.Record, fault mapping.Fault) {
	switch {
	case r.Offset < x.keys.Progress(partition).Next:
	case fault.Reason != "":
		x.unmappedCounts.Add(partition, x.scale().Kafka(r.Offset), fault)
	case r.Value != nil && string(r.Key) != port.NoRow:
		x.unmappedCounts.AnyMapped = true
	}
}

// faultOf returns why a record is missing from its topic's own state, or the zero Fault. clientKey is the record's key
// as clients see it.
func (t *table) faultOf(r *port.Record, clientKey []byte) mapping.Fault {
	switch {
	case r.Key == nil:
		return mapping.FaultNoKey
	case clientKey == nil && string(r.Key) == port.NoRow:
		// The record is about a whole database table, and its format logs a warning itself.
	case clientKey == nil:
		return mapping.FaultUnreadableKey
	case string(r.Value) == port.Withheld && t.decoder.Format.Value != port.Unchanged:
		return mapping.FaultUnreadableValue
	case t.decoder.CannotCut(r.Value):
		return mapping.FaultProjection
	}
	return mapping.Fault{}
}

func (x *index) scale() ledger.Scale {
	if x.mapping == nil {
		return 1
	}
	return x.mapping.Scale()
}

// visibleRows returns how many source keys are visible in the index, and up to which Kafka offsets it has read.
func (x *index) visibleRows() (rows int, read []port.Offset) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for i := range x.checkpoints {
		read = append(read, x.scale().Kafka(x.keys.Progress(int32(i)).Next))
	}
	return x.keys.Counts().VisibleSourceKeys, read
}

// unmappedRows returns how many of the topic's current keys have no subject in a mapping's index. That index treats
// such keys like deleted ones, so the number is the difference to the topic's own index. While the two indexes are at
// different offsets, it returns the previous result.
func (x *index) unmappedRows() int64 {
	if x.mapping == nil {
		return mapping.RowsUnknown
	}
	all, there := x.table.indexes[0].visibleRows()
	listed, here := x.visibleRows()
	if slices.Equal(here, there) {
		x.lastUnmappedRows.Store(int64(max(0, all-listed)))
	}
	return x.lastUnmappedRows.Load()
}

func (x *index) currentUnmappedCounts() mapping.UnmappedCounts {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.unmappedCounts.Snapshot()
}

// HasUnreadableKeys reports whether the state of a topic or mapping lacks records because their keys cannot be read.
func (s *Service) HasUnreadableKeys(name string) bool {
	t := s.tableOf(name)
	if t == nil {
		return false
	}
	own := t.indexes[0] // The mappings of a topic lack these records too.
	own.mu.Lock()
	defer own.mu.Unlock()
	return slices.ContainsFunc(own.unmappedCounts.Counts, func(c mapping.ReasonCount) bool { return c.Reason == mapping.UnreadableKey })
}

// Unlisted returns the counts of unmapped records for each topic and mapping that has a state.
func (s *Service) Unlisted() map[string][]port.Unlisted {
	all := make(map[string][]port.Unlisted)
	for _, t := range s.allTables() {
		for _, x := range t.indexes {
			if s.mayHaveState(x.name) {
				all[x.name] = x.currentUnmappedCounts().Report(x.name, x.mapping, x.unmappedRows())
			}
		}
	}
	return all
}

const (
	// The true order of tied records may be in their values, as in Debezium's source field. The index does not use
	// that, because clients break ties by the index's rule, and would drop a record that a node had chosen by another.
	tiedWarning = "keys of topic %s have records with the same timestamp in several partitions, so lists may show the older one, " +
		"also to its former owner: let the producer choose partitions by the key alone (in Debezium, remove PartitionRouting), " +
		"and then write these rows again"
	// This applies to an index that an earlier release has saved without counts of unmapped records.
	uncountedWarning = "TIDEWIRE_SUBJECTS makes no subjects of %s from some old rows of %s: tidewire check --kafka or tidectl explain says why. " +
		"If they are meant for nobody, write +optional after the mapping's name"
)

// Warnings returns the indexes' warnings about wrong lists and denied permissions, other than those of Unlisted.
func (s *Service) Warnings() (out []port.TopicWarning) {
	for _, t := range s.allTables() {
		if t.serving() == nil { // The build is not complete, and later records may still resolve the problem.
			continue
		}
		out = append(out, t.skippedWarnings()...)
		if counts, _ := t.indexes[0].size(); counts.TiedConflicts > 0 {
			out = append(out, port.TopicWarning{Topic: t.topic, Message: fmt.Sprintf(tiedWarning, t.topic)})
		}
		for _, x := range t.indexes[1:] {
			out = append(out, x.kindWarnings()...)
			mayBeUnmapped := x.scale() >= ledger.MaxKeys || x.mapping.IsOptional()
			if !mayBeUnmapped && x.unmappedRows() > 0 && len(x.currentUnmappedCounts().Counts) == 0 {
				out = append(out, port.TopicWarning{Topic: x.name, Message: fmt.Sprintf(uncountedWarning, x.name, t.topic)})
			}
		}
	}
	return append(out, s.permissionWarnings()...)
}
