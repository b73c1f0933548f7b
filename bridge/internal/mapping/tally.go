package mapping

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

// A Tally counts the records of a topic or mapping that are in nobody's list. Its owner gives it each
// record once, and guards it. It is saved as JSON with an index, so no field may be renamed.
type Tally struct {
	Counts    []Count `json:"Counts"`    // one for each Reason that has occurred
	AnyListed bool    `json:"AnyListed"` // a record has had a subject
}

// A Count has the records with one reason, and describes the last of them.
type Count struct {
	Reason    Reason      `json:"Reason"`
	Records   int64       `json:"Records"`
	Partition int32       `json:"Partition"`
	Offset    port.Offset `json:"Offset"` // in Kafka
	Seen      time.Time   `json:"Seen"`
	Why       string      `json:"Why"`

	// last is the fault of the last record, while Why still describes an earlier one.
	last Fault
}

// Add counts a record.
func (t *Tally) Add(partition int32, at port.Offset, fault Fault) {
	i := slices.IndexFunc(t.Counts, func(c Count) bool { return c.Reason == fault.Reason })
	if i < 0 {
		i = len(t.Counts)
		t.Counts = append(t.Counts, Count{Reason: fault.Reason})
	}
	c := &t.Counts[i]
	c.Records++
	c.Partition = partition
	c.Offset = at
	c.Seen = time.Now()
	c.last = fault
}

// Snapshot returns a copy that can be saved or reported.
func (t *Tally) Snapshot() Tally {
	for i := range t.Counts {
		if c := &t.Counts[i]; c.last.Reason != "" {
			c.Why = c.last.Why()
			c.last = Fault{} // it holds the record's memory
		}
	}
	return Tally{Counts: slices.Clone(t.Counts), AnyListed: t.AnyListed}
}

// RowsUnknown means that no index knows how many rows are in nobody's list now.
const RowsUnknown = -1

// warnFor is how long a record is worth a warning if nothing tells whether its row was mended.
const warnFor = time.Hour

// Report describes a snapshot for operators. m is nil if topic is one of Kafka. rows is how many of the
// source's current rows have no subject, or RowsUnknown.
func (t Tally) Report(topic string, m *Mapping, rows int64) (out []port.Unlisted) {
	which := "the"
	if t.AnyListed {
		which = "some"
	}
	optional := m != nil && m.optional
	for _, c := range t.Counts {
		message := fmt.Sprintf("%s records of topic %s are in nobody's list: %s", which, topic, c.Why)
		if m != nil && c.Reason != CannotCut {
			message = fmt.Sprintf("TIDEWIRE_SUBJECTS makes no subjects of %s from %s records of %s: %s", m.Name, which, m.Source, c.Why)
		}
		if c.Reason.isAbsence() && t.AnyListed && !optional {
			message += ". If that is normal, write " + optionalMark + " after the mapping's name"
		}
		out = append(out, port.Unlisted{
			Topic: topic, Reason: string(c.Reason), Records: c.Records, Partition: c.Partition, Offset: c.Offset,
			Message: message, Warns: t.warns(c, rows, optional),
		})
	}
	return out
}

// warns reports whether lists may still lack the records of a count by mistake.
func (t Tally) warns(c Count, rows int64, optional bool) bool {
	var forNobody int64 // at most so many rows are meant to have no subject
	for _, other := range t.Counts {
		if other.Reason == EmptyArray {
			forNobody = other.Records
		}
	}
	// rows lacks records without a key, and those that have a subject and are cut later.
	isRow := c.Reason != NoKey && c.Reason != UnreadableKey && c.Reason != CannotCut
	switch {
	case c.Reason == EmptyArray, isRow && rows == 0:
		return false
	case optional && c.Reason.isAbsence():
		return !t.AnyListed // then the field's name is probably wrong
	case isRow && !optional && rows > forNobody:
		return true
	}
	return !t.AnyListed || time.Since(c.Seen) < warnFor
}
