package native

import (
	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/fields"
)

// Fields are cut in the encoder, because a record reaches clients and their filters only as a frame
// of AppendMsg: from the cache, from Kafka or from a state, and converted for other protocols. Mappings
// come before it, and so see the whole record.

// Only returns an encoder that shows only the listed fields and headers of these topics.
func (e *FrameEncoder) Only(lists *fields.Projections) *FrameEncoder {
	return &FrameEncoder{e.formats, e.others, lists}
}

// Cuts reports whether the encoder hides fields of a topic.
func (e *FrameEncoder) Cuts(topic string) bool { return e.lists.CutsValues(topic) }

// Projects reports whether the encoder hides fields or headers of a topic.
func (e *FrameEncoder) Projects(topic string) bool { return e.lists.Has(topic) }

// appendListed appends the listed part of a record's value and headers. In the place of a value that
// cannot be cut it says that the key has left, so that no list keeps the key's previous value.
// That keeps its author, because a client could otherwise publish without one.
func appendListed(dst []byte, format Format, list *fields.List, r *bridge.Record) []byte {
	value, isCut := r.Value, true
	if value != nil && list.CutsValues() {
		value, isCut = list.Cut(make([]byte, 0, min(len(value), 512)), value)
	}
	var headers []bridge.Header
	for _, h := range r.Headers {
		if list.ShowsHeader(h.Key) && (isCut || h.Key == bridge.HeaderUser) {
			headers = append(headers, h)
		}
	}
	if isCut {
		dst = appendValue(dst, format, value)
	} else {
		dst = append(dst, `,"null":true,"left":true`...)
	}
	return appendHeaders(dst, headers, true)
}
