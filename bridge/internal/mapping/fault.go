package mapping

import "fmt"

// A Reason classifies a Fault. It is used as a metric label, so it never contains text from a record.
type Reason string

// docs/reference/subjects.md describes these reasons.
const (
	Missing         Reason = "missing"
	Empty           Reason = "null_or_empty"
	Slash           Reason = "slash"
	WrongType       Reason = "wrong_type"
	Unavailable     Reason = "unavailable"
	EmptyArray      Reason = "empty_array"
	NoKey           Reason = "no_key"
	UnreadableKey   Reason = "unreadable_key"
	UnreadableValue Reason = "unreadable_value"
	TooMany         Reason = "too_many_subjects"
	CannotProject   Reason = "cannot_cut"
)

// isAbsence reports whether the reason is a missing or empty field, such as the assignee of an unassigned ticket.
func (r Reason) isAbsence() bool { return r == Missing || r == Empty }

// A Fault describes why a record is unmapped, which means that it appears in no client's list. The zero value means
// that the record is mapped.
type Fault struct {
	Reason Reason
	text   string
	// detail returns the rest of the message, and may be nil. It is evaluated lazily, because listing a record's fields is
	// slow and a topic may have millions of unmapped records.
	detail func() string
}

const seeLog = " cannot be read: the node's log says why. See TIDEWIRE_KAFKA_FORMATS"

// These faults do not depend on a mapping.
var (
	FaultNoKey           = Fault{Reason: NoKey, text: "they have no keys: let the producer set them"}
	FaultUnreadableKey   = Fault{Reason: UnreadableKey, text: "their keys" + seeLog}
	FaultUnreadableValue = Fault{Reason: UnreadableValue, text: "their values" + seeLog}
	FaultProjection      = Fault{Reason: CannotProject, text: "their values are not JSON objects, so they cannot be projected to TIDEWIRE_FIELDS: if they have a schema, see TIDEWIRE_KAFKA_FORMATS"}
)

// FaultOfError returns the fault of a record for which KeysOf has returned an error.
func FaultOfError(err error) Fault { return Fault{Reason: TooMany, text: err.Error()} }

// Message describes the fault for operators. It names fields, but never includes their values.
func (f Fault) Message() (why string) {
	if f.detail == nil {
		return f.text
	}
	defer func() { // KeysOf explains why a panic is recovered.
		if bug := recover(); bug != nil {
			why = fmt.Sprint("a bug in this release, please report it: ", bug)
		}
	}()
	return f.text + f.detail()
}
