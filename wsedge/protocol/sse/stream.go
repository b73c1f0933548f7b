package sse

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// A Stream is the protocol of one event stream. It sends the same objects as Tidewire's own
// protocol, each as an event:
//
//	event: msg
//	data: the payload of the frame
//	id: the stream's token after this event
//	(an empty line)
//
// A WebSocket client keeps its vectors itself. An EventSource keeps only the id of the last event,
// so each event has a token with all vectors. The id comes after the data: a client that reads line
// by line must not keep the token of a record that it did not get.
type Stream struct {
	native.Protocol // Next is never called: the request has all subscriptions

	Chunked   bool // each event is sent as a chunk, see chunk.go; set once
	Completes bool // the last chunk follows the bye; set once, and only with Chunked

	subs  []*tokenPart // in the order of the request
	first []answer     // the messages that were made before the first was sent
	told  int          // so many subs have their subbed in the events so far
	count int          // how many marks all subs have together
	retry int64        // milliseconds, from the last bye
}

// tokenPart is a subscription's part of the token.
type tokenPart struct {
	stream *Stream
	hash   uint64
	marks  []mark
	// needsSubbed means that the client must not resume before it has the subbed. That tells it to forget the state
	// that it holds, or how far back since or last has reached.
	needsSubbed bool
	// asked is what the request's token had for it; nil: it is new. That stands in the ids before its subbed, or a
	// client that has missed that event would never learn that it could not resume.
	asked []protocol.PartitionPosition
}

// An answer is a message, and how many subscriptions there were when it was made. Events are not counted
// instead, because one that the socket did not take is made again.
type answer struct {
	hash uint64
	subs int
}

// mark is one position of a token.
type mark struct {
	partition int32
	pos       bridge.Position // everything of the subject up to here was sent or begun
	next      bridge.Position // what pos becomes when everything that this turn has wrapped is sent
}

// Append also keeps the retry time of a bye, because an event has it in a line of its own.
func (st *Stream) Append(dst []byte, m protocol.Message) []byte {
	if bye, ok := m.(protocol.Bye); ok {
		st.retry = bye.Retry
	}
	from := len(dst)
	dst = st.Protocol.Append(dst, m)
	if st.told == 0 {
		st.first = append(st.first, answer{Hash(string(dst[from:])), len(st.subs)})
	}
	return dst
}

// Resume adds nothing: a stream's subscriptions never resume within the stream.
func (st *Stream) Resume(*protocol.Op) {}

// Begin adds a subscription to the token.
func (st *Stream) Begin(op *protocol.Op, at []protocol.PartitionPosition) (protocol.SubscriptionWrapper, *protocol.Error) {
	if st.count+len(at) > MaxPositions {
		return nil, &protocol.Error{Code: protocol.CodeLimit, Message: "the subjects of an SSE connection must have at most " + strconv.Itoa(MaxPositions) + " partitions together: use several connections, or WebSocket"}
	}
	d := &tokenPart{stream: st, hash: Hash(op.Text), marks: make([]mark, len(at)), needsSubbed: op.State || op.StartsInKafka(), asked: op.Resume}
	for i, p := range at {
		d.marks[i] = mark{p.Partition, p.Position, p.Position}
	}
	st.subs = append(st.subs, d)
	st.count += len(at)
	return d, nil
}

// Turn resets the positions of records that were wrapped but not sent.
func (st *Stream) Turn() {
	for _, d := range st.subs {
		for i := range d.marks {
			d.marks[i].next = d.marks[i].pos
		}
	}
}

// Message turns a frame into an event. A close frame becomes the end of the stream, which says the
// same.
func (st *Stream) Message(scratch *[]byte, frame []byte) []byte {
	if frame[0] != wsframe.Text {
		return st.AppendEnd(nil)
	}
	payload, retry := wsframe.Payload(frame), int64(0)
	name := opOf(payload)
	if string(name) == "bye" {
		retry = st.retry
	}
	st.told = len(st.subs)
	hash := Hash(string(frame))
	if i := slices.IndexFunc(st.first, func(a answer) bool { return a.hash == hash }); i >= 0 {
		st.told = st.first[i].subs
	}
	from := len(*scratch)
	*scratch = AppendEvent(*scratch, name, payload, retry)
	st.appendID(scratch)
	event := (*scratch)[from:len(*scratch):len(*scratch)]
	if !st.Chunked {
		return event
	}
	from = len(*scratch)
	*scratch = AppendChunk(*scratch, event)
	return (*scratch)[from:len(*scratch):len(*scratch)]
}

// leastRetry is the shortest time after which an EventSource reconnects.
const leastRetry = 250 * time.Millisecond

// Retry returns after how many milliseconds a client should reconnect, with a random part. Each
// client gets it at the start of its stream, because a node that crashes cannot send it.
func Retry() int64 {
	return leastRetry.Milliseconds() + rand.Int64N(limits.ReconnectSpread.Milliseconds())
}

// Preface returns the lines with which a stream begins.
//
// If a connection breaks within an event, WebKit keeps what it has read and continues it with the
// next stream. The first line ends that line. The second takes the event's name away, so that no
// listener for records gets it. Other browsers ignore an event without data. See WithoutEmptyEvent.
func Preface() []byte {
	return append(strconv.AppendInt([]byte("retry: "), Retry(), 10), "\nevent: \n\n"...)
}

// WithoutEmptyEvent returns a Preface or a Refusal for clients other than a browser's EventSource. Many libraries
// pass an event without data to the app, which then fails to parse it. The retry time joins the first real event.
func WithoutEmptyEvent(lines []byte) []byte {
	before, after, _ := bytes.Cut(lines, []byte("event: \n\n"))
	return slices.Concat(bytes.TrimSuffix(before, []byte("event: \n")), after)
}

// Refusal returns a whole stream of one bye. lastID is the client's Last-Event-ID. The bye repeats
// it, or WebKit would continue with the id of an event that was cut. See Preface.
func Refusal(bye []byte, retry int64, lastID string) []byte {
	lines := AppendEvent([]byte("event: \nevent: \n\n"), []byte("bye"), bye, retry)
	if _, err := Parse(lastID); err == nil {
		lines = append(lines, "id: "+lastID+"\n"...)
	}
	return append(lines, '\n')
}

// AppendEvent appends the lines of an event, without the id and the empty line at its end. If retry
// is 0, it is left out.
func AppendEvent(dst, name, payload []byte, retry int64) []byte {
	dst = append(dst, "event: "...)
	dst = append(dst, name...)
	dst = append(dst, "\ndata: "...)
	dst = append(dst, escapeSeparators(payload)...)
	dst = append(dst, '\n')
	if retry > 0 {
		dst = append(dst, "retry: "...)
		dst = strconv.AppendInt(dst, retry, 10)
		dst = append(dst, '\n')
	}
	return dst
}

func (st *Stream) appendID(scratch *[]byte) {
	dst := append(*scratch, "id: "...)
	at := len(dst)
	dst = append(dst, Version)
	for k, d := range st.subs {
		if k >= st.told && d.asked == nil && d.needsSubbed {
			continue
		}
		dst = AppendSubject(dst, d.hash)
		if k >= st.told && d.asked != nil {
			for _, p := range d.asked {
				dst = AppendPosition(dst, p.Partition, p.Position)
			}
			continue
		}
		for i := range d.marks {
			dst = AppendPosition(dst, d.marks[i].partition, d.marks[i].next)
		}
	}
	*scratch = append(End(dst, at), "\n\n"...)
}

const opFront = `{"op":"`

// opOf returns the op of a payload of Tidewire's own protocol.
func opOf(payload []byte) []byte {
	rest := payload[len(opFront):]
	return rest[:bytes.IndexByte(rest, '"')]
}

// Converter puts each payload on one line.
func (d *tokenPart) Converter() protocol.Converter { return Lines{} }

var headMsg = []byte("event: msg\ndata: ")

// Record does not copy the payload. Only the lines around it are made for the client.
func (d *tokenPart) Record(scratch *[]byte, at protocol.PartitionPosition, frame []byte) protocol.Wrapped {
	m := d.mark(at.Partition)
	if m == nil {
		return protocol.Wrapped{End: protocol.CodeLimit}
	}
	m.willReach(at.Position)
	body, from := wsframe.Payload(frame), len(*scratch)
	*scratch = append(*scratch, '\n')
	d.stream.appendID(scratch)
	if !d.stream.Chunked {
		return protocol.Wrapped{Head: headMsg, Body: body, Tail: (*scratch)[from:len(*scratch):len(*scratch)]}
	}
	size := len(headMsg) + len(body) + len(*scratch) - from
	*scratch = append(*scratch, chunkEnd...)
	end := len(*scratch)
	*scratch = append(beginChunk(*scratch, size), headMsg...)
	return protocol.Wrapped{Head: (*scratch)[end:len(*scratch):len(*scratch)], Body: body, Tail: (*scratch)[from:end:end]}
}

func (d *tokenPart) Gap(scratch *[]byte, at protocol.PartitionPosition, frame []byte) protocol.Wrapped {
	m := d.mark(at.Partition)
	if m == nil {
		return protocol.Wrapped{End: protocol.CodeLimit}
	}
	m.willReach(at.Position)
	return protocol.Wrapped{Body: d.stream.Message(scratch, frame)}
}

// Reached adds a partition to the token if it is new and there is room.
func (d *tokenPart) Reached(at protocol.PartitionPosition) {
	m := d.mark(at.Partition)
	switch {
	case m != nil:
		if at.After(m.pos) {
			m.pos = at.Position
		}
	case d.stream.count < MaxPositions:
		d.marks = append(d.marks, mark{at.Partition, at.Position, at.Position})
		d.stream.count++
	}
}

func (m *mark) willReach(pos bridge.Position) {
	if pos.After(m.next) {
		m.next = pos
	}
}

// mark returns the mark of a partition, or nil.
func (d *tokenPart) mark(partition int32) *mark {
	i := int(partition)
	if i >= len(d.marks) || d.marks[i].partition != partition {
		i = slices.IndexFunc(d.marks, func(m mark) bool { return m.partition == partition })
	}
	if i < 0 {
		return nil
	}
	return &d.marks[i]
}

var _ protocol.Wrapper = (*Stream)(nil)
