package verify

import (
	"fmt"
	"strings"
	"time"
)

// HistoryVersion is increased when the meaning of a field of History changes.
const HistoryVersion = 1

// History has everything that a run recorded. It can be written as JSON, read back and judged
// again. All times are durations since Began, by the monotonic clock of one process.
type History struct {
	Version int       `json:"version"`
	Began   time.Time `json:"began"`
	// End is when the recording ended.
	End time.Duration `json:"end"`
	// Settled means that the recording continued long enough after the last write for all
	// subscribers to get everything. Without it, records that are missing at the end are no breach.
	Settled bool `json:"settled"`

	// Kafka has the records that a read_committed consumer finds at the end, by topic, partition
	// and offset.
	Kafka []Record `json:"kafka"`
	// Written has the results of the producers that write to Kafka directly.
	Written []Write `json:"written"`
	// Removed has the known removals of records from Kafka during the run.
	Removed []Removal `json:"removed,omitempty"`
	// Forgot has the times at which disks were lost or came back in an older state. The cluster may
	// not know positions that clients learned before these times.
	Forgot      []time.Duration `json:"forgot,omitempty"`
	Publishes   []Publish       `json:"publishes"`
	Subscribers []Subscriber    `json:"subscribers"`
	// Outages are the times in which a node was killed, stopped or cut off. Then its subscribers
	// may get nothing for a while.
	Outages []Outage `json:"away,omitempty"`
	Limits  Limits   `json:"limits"`
	// Compactions are those of the topic with state that the scenario made.
	Compactions []Compaction `json:"compactions,omitempty"`
	// State is the history of a compacted topic whose subscribers follow its state.
	State *History `json:"state,omitempty"`
}

// A Compaction removed replaced records up to the ends of the partitions, whether the cluster had
// read that far or not.
type Compaction struct {
	At   time.Duration   `json:"at"`
	Ends map[int32]int64 `json:"ends"`
}

// Limits are times that count as breaches when they are exceeded. Zero means no limit.
type Limits struct {
	Silence time.Duration `json:"silence,omitempty"` // longest wait for a record, if the node is up
	Resume  time.Duration `json:"resume,omitempty"`  // longest time without a subscription
}

// Partition is one partition of a topic.
type Partition struct {
	Topic string `json:"topic"`
	Index int32  `json:"partition"`
}

func (p Partition) String() string { return fmt.Sprintf("%s-%d", p.Topic, p.Index) }

// Pos is the epoch and seqno of a position, without the partition. The zero Pos is before all
// others.
type Pos struct {
	Epoch uint64 `json:"epoch"`
	Seqno uint64 `json:"seqno"`
}

// After reports whether p comes after q.
func (p Pos) After(q Pos) bool {
	return p.Epoch > q.Epoch || (p.Epoch == q.Epoch && p.Seqno > q.Seqno)
}

func (p Pos) String() string { return fmt.Sprintf("(%d,%d)", p.Epoch, p.Seqno) }

// Place is a position with its partition, as in a vector.
type Place struct {
	Partition int32 `json:"partition"`
	Pos
}

// Record is a record in Kafka. ID is the id that its writer gave it. If Kafka accepted a publish
// twice, there are two records with the same ID.
type Record struct {
	Partition
	Offset  int64  `json:"offset"`
	ID      string `json:"id"`
	Subject string `json:"subject"` // with the key as in the protocol
	TS      int64  `json:"ts"`      // Kafka's timestamp, in unix milliseconds
	Mid     string `json:"mid,omitempty"`
	User    string `json:"user,omitempty"`
	Damaged bool   `json:"damaged,omitempty"` // the value is not the one that was written
}

// Outcome is the result of a write or publish.
type Outcome string

const (
	Committed Outcome = "committed" // Kafka acknowledged it, and its transaction, if any
	Aborted   Outcome = "aborted"   // its transaction was aborted: no client may get it
	Unknown   Outcome = "unknown"   // Kafka may or may not have it
	Acked     Outcome = "acked"     // a publish that the node acknowledged
	Refused   Outcome = "refused"   // a publish that was answered with an error
)

// Write is a record that a producer wrote directly to Kafka.
type Write struct {
	Partition
	Offset  int64         `json:"offset"` // -1: unknown
	ID      string        `json:"id"`
	Subject string        `json:"subject"`
	Outcome Outcome       `json:"outcome"`
	At      time.Duration `json:"at"` // when the outcome became known
	Err     string        `json:"err,omitempty"`
}

// RemovalKind is the way in which records were removed from Kafka.
type RemovalKind string

const (
	Deleted   RemovalKind = "deleted"   // by retention or DeleteRecords: offsets stay unused
	Truncated RemovalKind = "truncated" // by an unclean election: offsets are used again
	Recreated RemovalKind = "recreated" // the topic was deleted and created again
)

// Removal means that the records of a partition with offsets in [From, To) were removed from Kafka.
// To 0 means all records from From on.
//
// It happened between Began and Ended. No node can report the loss before Began, and no client gets
// one of these records for the first time after Ended. Zero means unknown: the start or the end of
// the run.
type Removal struct {
	Partition
	Kind  RemovalKind   `json:"kind"`
	From  int64         `json:"from"`
	To    int64         `json:"to,omitempty"`
	Began time.Duration `json:"began,omitempty"`
	Ended time.Duration `json:"ended,omitempty"`
}

func (r *Removal) covers(offset int64) bool { return offset >= r.From && (r.To == 0 || offset < r.To) }

// over reports whether the removal had ended before a time.
func (r *Removal) over(at time.Duration) bool { return r.Ended != 0 && at > r.Ended }

// Outage is a time in which a node was down or cut off. To 0 means until the end.
type Outage struct {
	Node string        `json:"node"`
	From time.Duration `json:"from"`
	To   time.Duration `json:"to,omitempty"`
}

// Publish is one message of a publisher, with all attempts to publish it. They share ID and mid.
type Publish struct {
	Topic    string    `json:"topic"`
	Subject  string    `json:"subject"`
	ID       string    `json:"id"`
	Mid      string    `json:"mid"`
	User     string    `json:"user,omitempty"`
	Attempts []Attempt `json:"attempts"`
}

// Attempt is one attempt to publish a message, and its answer. If there was no answer, Outcome is
// Unknown.
type Attempt struct {
	Sent      time.Duration `json:"sent"`
	Answered  time.Duration `json:"answered,omitempty"`
	Node      string        `json:"node"`
	Ack       string        `json:"ack"` // the requested one: kafka or replicated
	Outcome   Outcome       `json:"outcome"`
	Code      string        `json:"code,omitempty"` // the error's code
	Message   string        `json:"message,omitempty"`
	Partition int32         `json:"partition"`
	Offset    int64         `json:"offset"`
	Pos       Pos           `json:"pos"` // zero: unknown
	Duplicate bool          `json:"duplicate,omitempty"`
}

// Subscriber is a client that keeps one subscription over any number of connections, with a list of
// everything that it received, oldest first.
type Subscriber struct {
	Name    string  `json:"name"`
	Subject string  `json:"subject"`
	History int     `json:"history,omitempty"` // requested in its first subscription
	State   bool    `json:"state,omitempty"`   // requests the current state first
	Slow    bool    `json:"slow,omitempty"`    // reads slowly on purpose: records may be late
	Left    bool    `json:"left,omitempty"`    // left before the end: lacks the last records
	Events  []Event `json:"events"`
}

// EventKind is the kind of an Event. The comments name the fields that it has.
type EventKind string

const (
	Connect    EventKind = "connect"    // Node
	Disconnect EventKind = "disconnect" // By, Message
	Subbed     EventKind = "subbed"     // At, Resume, Recovered, Reason, Lost
	Msg        EventKind = "msg"        // Place, Prev, Subject, ID
	Live       EventKind = "live"
	Gap        EventKind = "gap"      // At, Reason
	Unsubbed   EventKind = "unsubbed" // Reason
	SubRefused EventKind = "refused"  // Code, Message
	Violation  EventKind = "protocol" // Message: something that the protocol does not allow
)

// Event is something that happened to a subscriber. Most events are records. Fields of other events
// are in Detail, to save memory.
type Event struct {
	Time    time.Duration `json:"time"`
	Kind    EventKind     `json:"kind"`
	Place                 // of the record
	Prev    Pos           `json:"prev"` // position of the subject's previous record; zero: unknown
	Subject string        `json:"subject,omitempty"`
	ID      string        `json:"id,omitempty"`
	Damaged bool          `json:"damaged,omitempty"` // the value is not the one that was written
	*Detail
}

// Detail has the fields of an event that is not a record.
type Detail struct {
	Node      string      `json:"node,omitempty"`
	At        []Place     `json:"at,omitempty"`
	Resume    []Place     `json:"resume,omitempty"` // the vector that the client sent; empty: none
	Resumed   bool        `json:"resumed,omitempty"`
	Recovered bool        `json:"recovered,omitempty"`
	Reason    string      `json:"reason,omitempty"`
	Lost      []LostRange `json:"lost,omitempty"`
	By        string      `json:"by,omitempty"` // Ours, ByBreak, or the reason from the node
	Code      string      `json:"code,omitempty"`
	Message   string      `json:"message,omitempty"`
}

// Ours means that the client closed the connection, ByBreak that it ended without a reason.
const (
	Ours    = "client"
	ByBreak = "break"
)

// LostRange is a range of positions that a subbed reports as lost, including both ends.
type LostRange struct {
	Partition int32 `json:"partition"`
	From      Pos   `json:"from"`
	To        Pos   `json:"to"`
}

// topicOf returns the topic of a subject or pattern.
func topicOf(subject string) string {
	topic, _, _ := strings.Cut(strings.TrimPrefix(subject, "/"), "/")
	return topic
}

// matches reports whether a record with a subject belongs to a subscription. Escaped characters in
// a key do not matter: only a whole segment `*` makes a pattern.
func matches(subscription, subject string) bool {
	if subscription == subject {
		return true
	}
	prefix, ok := strings.CutSuffix(subscription, "/*")
	if !ok {
		return false
	}
	// The null key belongs to /topic/*, but the key `a` does not belong to /topic/a/*.
	if subject == prefix {
		return prefix == "/"+topicOf(subject)
	}
	return strings.HasPrefix(subject, prefix+"/")
}
