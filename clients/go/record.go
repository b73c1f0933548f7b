package tidewire

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/jsontext"
)

// Item is what a subscription delivers, in order: *[Record], *[Live], *[Gap] or *[Resumed].
// With SubOptions.KeepAsking it may also be *[Refused].
type Item interface{ item() }

// Record is one Kafka record. Exactly one of Data, Text, Bytes and Null is set.
type Record struct {
	Subject  string // the record's own subject, even if the subscription is to a pattern
	Position Position
	// Prev is the previous record of the same subject and partition; nil if unknown.
	Prev    *Position
	Time    time.Time         // Kafka's timestamp, rounded to milliseconds
	Data    json.RawMessage   // the value, if it is JSON
	Text    *string           // the value, if it is other valid UTF-8
	Bytes   []byte            // the value, if it is neither
	Null    bool              // a tombstone, or Left
	Left    bool              // the record exists, but does not fit SubOptions.Filter any more
	Headers map[string][]byte // nil if there are none
	Frame   []byte            // the protocol's JSON object; usually as received

	ts int64 // Time, as in the protocol
}

// Value returns the record's value as bytes; nil for a tombstone. White space in JSON may differ
// from the original.
func (r *Record) Value() []byte {
	switch {
	case r.Null:
		return nil
	case r.Data != nil:
		return r.Data
	case r.Text != nil:
		return []byte(*r.Text)
	case r.Bytes != nil:
		return r.Bytes
	}
	return []byte{}
}

// Live follows the last record that existed when the subscription started.
type Live struct{}

// Lost is a range of records that cannot be delivered, including both ends.
type Lost struct {
	Partition int32
	From, To  Position
}

// Gap says, at its place in the stream, that records are missing and cannot be delivered.
type Gap struct {
	// Reason is "evicted", "truncated", "unreadable", "unknown_epoch", "failover", "seek" or "start" from the cluster,
	// or one of two reasons from the client. "missed": a record showed that one before it was never received,
	// and subscribing again did not bring it. "refused": the topic was created again with fewer
	// partitions, so the subscription started again too.
	//
	// A reason that starts with "since_" says that the subscription starts later than SubOptions.Since:
	// "since_limit" (the operator's bound), "since_retention" (Kafka no longer has the records), "since_start"
	// (they are from before the cluster read the topic) or "since_unsupported" (the node cannot read the time).
	// One that starts with "last_", such as "last_index", says why the subscription starts with
	// fewer records than SubOptions.Last.
	Reason string
	At     Vector // where the subscription continues
	Lost   []Lost // the missing records, if known
}

// Resumed says that the subscription continued after an interruption without missing or repeating
// records. (If records are missing, a Gap is delivered instead.)
type Resumed struct {
	Node, Previous string // names of the nodes; they differ if the client moved
	At             Vector
}

func (*Record) item()  {}
func (*Live) item()    {}
func (*Gap) item()     {}
func (*Resumed) item() {}

// decodeRecord decodes a msg op. The frame must not be changed afterwards.
func decodeRecord(frame []byte) (*Record, error) {
	var m struct {
		Subject string                     `json:"subject"`
		Pos     *Position                  `json:"pos"`
		Prev    *[2]uint64                 `json:"prev"`
		TS      int64                      `json:"ts"`
		Data    json.RawMessage            `json:"data"`
		Text    *string                    `json:"text"`
		B64     *[]byte                    `json:"b64"`
		Null    bool                       `json:"null"`
		Left    bool                       `json:"left"`
		Headers map[string]json.RawMessage `json:"headers"`
	}
	head, data := cutData(frame)
	if data != nil && json.Unmarshal(head, &m) == nil {
		m.Data = data
	} else if err := json.Unmarshal(frame, &m); err != nil {
		return nil, err
	}
	if m.Subject == "" || m.Pos == nil {
		return nil, fmt.Errorf("msg without subject or pos: %.200s", frame)
	}
	r := &Record{
		Subject: m.Subject, Position: *m.Pos, Time: time.UnixMilli(m.TS),
		Data: m.Data, Text: m.Text, Null: m.Null, Left: m.Left, Frame: frame, ts: m.TS,
	}
	if m.B64 != nil {
		r.Bytes = *m.B64
		if r.Bytes == nil {
			r.Bytes = []byte{}
		}
	}
	if m.Prev != nil {
		r.Prev = &Position{Partition: m.Pos.Partition, Epoch: m.Prev[0], Seqno: m.Prev[1]}
	}
	for name, raw := range m.Headers {
		value, err := decodeHeader(raw)
		if err != nil {
			return nil, fmt.Errorf("header %q: %w", name, err)
		}
		if r.Headers == nil {
			r.Headers = make(map[string][]byte, len(m.Headers))
		}
		r.Headers[name] = value
	}
	return r, nil
}

// cutData returns a frame without its last field, and a copy of that field's value, if it is "data". That is
// most of a usual frame, and encoding/json would need five times as long for it. If head is not JSON, the
// cut was within another value.
func cutData(frame []byte) (head, data []byte) {
	head, data, _ = bytes.Cut(frame, []byte(`,"data":`))
	data, last := bytes.CutSuffix(data, []byte("}"))
	if !last || !jsontext.Valid(data) {
		return nil, nil
	}
	return slices.Concat(head, []byte("}")), bytes.Clone(bytes.TrimSpace(data))
}

// decodeHeader decodes the value of a header: a string, {"b64":"…"} if it is not UTF-8, or null.
func decodeHeader(raw json.RawMessage) ([]byte, error) {
	if len(raw) > 0 && raw[0] == '{' {
		var b struct {
			B64 []byte `json:"b64"`
		}
		err := json.Unmarshal(raw, &b)
		return b.B64, err
	}
	var s *string
	if err := json.Unmarshal(raw, &s); err != nil || s == nil {
		return nil, err
	}
	return []byte(*s), nil
}
