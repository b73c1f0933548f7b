package mapping

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

// UnmappedCounts counts the unmapped records of a topic or mapping. The caller adds each record once, and does the
// locking. The counts are saved as JSON with an index, so the names in the tags must not change.
type UnmappedCounts struct {
	Counts    []ReasonCount `json:"Counts"`    // Counts has one entry for each Reason that has occurred.
	AnyMapped bool          `json:"AnyListed"` // AnyMapped means that at least one record has had a subject.
}

// A ReasonCount counts the records that are unmapped for one reason, and describes the last of them.
type ReasonCount struct {
	Reason    Reason      `json:"Reason"`
	Records   int64       `json:"Records"`
	Partition int32       `json:"Partition"`
	Offset    port.Offset `json:"Offset"` // Offset is the last record's offset in Kafka.
	LastSeen  time.Time   `json:"Seen"`
	Message   string      `json:"Why"`

	// last is the last record's fault until Snapshot renders it into Message.
	last Fault
}

// Add counts a record.
func (t *UnmappedCounts) Add(partition int32, at port.Offset, fault Fault) {
	i := slices.IndexFunc(t.Counts, func(c ReasonCount) bool { return c.Reason == fault.Reason })
	if i < 0 {
		i = len(t.Counts)
		t.Counts = append(t.Counts, ReasonCount{Reason: fault.Reason})
	}
	c := &t.Counts[i]
	c.Records++
	c.Partition = partition
	c.Offset = at
	c.LastSeen = time.Now()
	c.last = fault
}

// Snapshot returns a copy that can be saved or reported.
func (t *UnmappedCounts) Snapshot() UnmappedCounts {
	for i := range t.Counts {
		if c := &t.Counts[i]; c.last.Reason != "" {
			c.Message = c.last.Message()
			c.last = Fault{} // The fault would keep the record's memory alive.
		}
	}
	return UnmappedCounts{Counts: slices.Clone(t.Counts), AnyMapped: t.AnyMapped}
}

// RowsUnknown means that no index knows how many current rows are unmapped.
const RowsUnknown = -1

// warningTTL is how long an unmapped record causes a warning if the node cannot tell whether its row was corrected.
const warningTTL = time.Hour

// Report describes a snapshot for operators. m is nil if topic is a Kafka topic. rows is the number of the source's
// current rows that are unmapped, or RowsUnknown.
func (t UnmappedCounts) Report(topic string, m *Mapping, rows int64) (out []port.Unlisted) {
	which := "the"
	if t.AnyMapped {
		which = "some"
	}
	optional := m != nil && m.optional
	for _, c := range t.Counts {
		message := fmt.Sprintf("%s records of topic %s are unmapped, so no list shows them: %s", which, topic, c.Message)
		if m != nil && c.Reason != CannotProject {
			message = fmt.Sprintf("TIDEWIRE_SUBJECTS makes no subjects of %s from %s records of %s: %s", m.Name, which, m.Source, c.Message)
		}
		if c.Reason.isAbsence() && t.AnyMapped && !optional {
			message += ". If that is normal, write " + optionalSuffix + " after the mapping's name"
		}
		out = append(out, port.Unlisted{
			Topic: topic, Reason: string(c.Reason), Records: c.Records, Partition: c.Partition, Offset: c.Offset,
			Message: message, Warns: t.shouldWarn(c, rows, optional),
		})
	}
	return out
}

// shouldWarn reports whether the records of a count may still be missing from lists by mistake.
func (t UnmappedCounts) shouldWarn(c ReasonCount, rows int64, optional bool) bool {
	var emptyArrays int64 // Up to this many rows are unmapped on purpose.
	for _, other := range t.Counts {
		if other.Reason == EmptyArray {
			emptyArrays = other.Records
		}
	}
	// rows includes neither records without a key nor records that have a subject but cannot be projected.
	isRow := c.Reason != NoKey && c.Reason != UnreadableKey && c.Reason != CannotProject
	switch {
	case c.Reason == EmptyArray, isRow && rows == 0:
		return false
	case optional && c.Reason.isAbsence():
		return !t.AnyMapped // If no record was ever mapped, the field's name is probably wrong.
	case isRow && !optional && rows > emptyArrays:
		return true
	}
	return !t.AnyMapped || time.Since(c.LastSeen) < warningTTL
}
