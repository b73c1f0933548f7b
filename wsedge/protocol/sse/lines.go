package sse

import (
	"bytes"
	"strings"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/jsontext"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// Lines converts records for event streams. A line break in the payload would end the data.
// Strings have none, because they are escaped. But a value that is JSON is sent as it was written,
// and may have line breaks between its tokens. They become spaces.
//
// JSON allows U+0085, U+2028 and U+2029 unescaped, but Python's requests and httpx end a line at them. They can only be
// in strings, so escaping them leaves the JSON the same.
type Lines struct{}

var _ protocol.Converter = Lines{}

// Fits reports whether every reader takes a payload for one line. Most payloads are.
func (Lines) Fits(frame []byte) bool {
	payload := wsframe.Payload(frame)
	return !jsontext.HasBreaks(payload) && !hasSeparators(payload)
}

// Convert replaces the line breaks, and escapes the separators.
func (Lines) Convert(_ bridge.TopicPartition, _ bridge.Position, frame []byte) []byte {
	payload := escapeSeparators(jsontext.OneLine(wsframe.Payload(frame)))
	return append(wsframe.AppendHead(nil, wsframe.Text, len(payload)), payload...)
}

// hasSeparators runs for each client of each record. So it first looks for the separators' first bytes, which most
// text lacks in any script.
func hasSeparators(json []byte) bool {
	return bytes.IndexByte(json, "\u0085"[0]) >= 0 && bytes.Contains(json, []byte("\u0085")) ||
		bytes.IndexByte(json, "\u2028"[0]) >= 0 && (bytes.Contains(json, []byte("\u2028")) || bytes.Contains(json, []byte("\u2029")))
}

var separators = strings.NewReplacer("\u0085", `\u0085`, "\u2028", `\u2028`, "\u2029", `\u2029`)

// escapeSeparators does not change json, and returns it if it has no separators.
func escapeSeparators(json []byte) []byte {
	if !hasSeparators(json) {
		return json
	}
	return []byte(separators.Replace(string(json)))
}
