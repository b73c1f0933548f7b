package tidewire

import (
	"bytes"
	"encoding/json"
	"fmt"
	"time"
)

// Subprotocol is the WebSocket subprotocol that the client requests.
const Subprotocol = "tidewire.v1.json"

// request is any op of the client. Fields that an op does not have are left out.
type request struct {
	Op      string  `json:"op"`
	ID      int64   `json:"id,omitempty"`
	Token   string  `json:"token,omitempty"`
	User    string  `json:"user,omitempty"`
	Subject string  `json:"subject,omitempty"`
	History int     `json:"history,omitempty"`
	Last    int     `json:"last,omitempty"`
	Since   any     `json:"since,omitempty"`
	Resume  *Vector `json:"resume,omitempty"`
	State   bool    `json:"state,omitempty"`
	Filter  string  `json:"filter,omitempty"`
	Left    bool    `json:"left,omitempty"`
	Limit   int     `json:"limit,omitempty"`
	Order   Order   `json:"order,omitempty"`
	// Within asks only for the changes of the keys up to Next.
	Within    bool   `json:"within,omitempty"`
	Next      string `json:"next,omitempty"`
	Continues bool   `json:"continues,omitempty"`
	// Conflate is in milliseconds.
	Conflate int64             `json:"conflate_ms,omitempty"`
	Data     json.RawMessage   `json:"data,omitempty"`
	Text     *string           `json:"text,omitempty"`
	B64      *[]byte           `json:"b64,omitempty"`
	Headers  map[string]string `json:"headers,omitempty"`
	Mid      string            `json:"mid,omitempty"`
	Ack      string            `json:"ack,omitempty"`
	Previous string            `json:"previous,omitempty"`
}

// encode returns the op as one line of JSON. HTML characters are not escaped, because the text of a
// published value becomes the record's value.
func (r *request) encode() ([]byte, error) {
	var buf bytes.Buffer
	enc := json.NewEncoder(&buf)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(r); err != nil {
		return nil, err
	}
	return bytes.TrimSuffix(buf.Bytes(), []byte("\n")), nil
}

// answer is any op of the server except msg, which decodeRecord decodes.
type answer struct {
	Op      string `json:"op"`
	ID      int64  `json:"id"`
	Subject string `json:"subject"`
	// welcome
	Version     int    `json:"version"`
	Node        string `json:"node"`
	Session     string `json:"session"`
	HeartbeatMS int64  `json:"heartbeat_ms"`
	MaxFrame    int64  `json:"max_frame_bytes"`
	Auth        string `json:"auth"`
	Pipelining  bool   `json:"pipelining"`
	Now         int64  `json:"now"` // also in an error
	// authed; nil if the node does not tell
	User *string `json:"user"`
	// subbed, gap
	Next      string     `json:"next"`
	Within    bool       `json:"within"`
	KeyAt     int        `json:"key_at"`
	At        Vector     `json:"at"`
	Recovered *bool      `json:"recovered"`
	Gap       string     `json:"gap"`
	Lost      []wireLost `json:"lost"`
	Reason    string     `json:"reason"`
	// subbed, after a sub with since or last
	Since        *int64 `json:"since"`
	SinceLimited string `json:"since_limited"`
	LastMore     *bool  `json:"last_more"`
	LastLimited  string `json:"last_limited"`
	// any answer
	Warnings json.RawMessage `json:"warnings"`
	// stale
	BehindMS int64 `json:"behind_ms"`
	// hb
	ElapsedMS int64 `json:"elapsed_ms"`
	TimeoutMS int64 `json:"timeout_ms"`
	// acked
	Partition int32     `json:"partition"`
	Offset    int64     `json:"offset"`
	Pos       *Position `json:"pos"`
	Duplicate bool      `json:"duplicate"`
	// error, bye
	Code    string `json:"code"`
	Message string `json:"message"`
	RetryMS int64  `json:"retry_ms"`
	// Nodes is decoded separately, so that an unknown format from a newer server does no harm.
	Nodes json.RawMessage `json:"nodes"`
}

// wireLost is an entry of "lost": from and to are [epoch, seqno].
type wireLost struct {
	Partition int32      `json:"partition"`
	From      *[2]uint64 `json:"from"`
	To        *[2]uint64 `json:"to"`
}

// retry returns retry_ms, but at most ten minutes: a server must not stop a client for a year.
func (a *answer) retry() time.Duration {
	const most = 10 * time.Minute
	if a.RetryMS < 0 {
		return 0
	}
	return time.Duration(min(a.RetryMS, int64(most/time.Millisecond))) * time.Millisecond
}

func (a *answer) err() *Error {
	return &Error{Code: a.Code, Message: a.Message, Retry: a.retry()}
}

func (a *answer) lost() []Lost {
	var lost []Lost
	for _, w := range a.Lost {
		l := Lost{Partition: w.Partition}
		if w.From != nil {
			l.From = Position{w.Partition, w.From[0], w.From[1]}
		}
		if w.To != nil {
			l.To = Position{w.Partition, w.To[0], w.To[1]}
		}
		lost = append(lost, l)
	}
	return lost
}

// opOf returns the op of a frame. Most frames are msg, which is decoded separately.
func opOf(frame []byte) (string, error) {
	if bytes.HasPrefix(frame, []byte(`{"op":"msg",`)) {
		return "msg", nil
	}
	var head struct {
		Op string `json:"op"`
	}
	if err := json.Unmarshal(frame, &head); err != nil {
		return "", fmt.Errorf("frame %.100q: %w", frame, err)
	}
	return head.Op, nil
}
