package replica

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

// Kafka may have two encodings of a schema that is only a decimal: see port.DecimalReader. The same bytes are 42 in one
// and 554 in the other, so only the record's headers tell which is meant.

// withoutDecimalLengths gives the bare decimals that Tidewire has published the encoding of other producers. A second
// call changes nothing.
func (d *Decoder) withoutDecimalLengths(find Finder, records []port.Record) []port.Record {
	if !d.HasSchemas() {
		return records
	}
	isCopy := false
	for i := range records {
		r := &records[i]
		if !slices.ContainsFunc(r.Headers, isOfPublish) {
			continue
		}
		key, value := r.Key, r.Value
		var hasKeyChanged, hasValueChanged bool
		if d.KeysWithSchema && !d.Format.HasWindow { // Nodes have never published a window.
			key, hasKeyChanged = d.withoutDecimalLength(find, true, key)
		}
		if d.ValuesWithSchema {
			value, hasValueChanged = d.withoutDecimalLength(find, false, value)
		}
		if !hasKeyChanged && !hasValueChanged || hasCopiedHeaders(d.topic, r) {
			continue
		}
		if !isCopy {
			records, isCopy = slices.Clone(records), true
		}
		records[i].Key, records[i].Value = key, value
	}
	return records
}

func isOfPublish(h port.Header) bool { return h.Key == port.HeaderMid || h.Key == port.HeaderUser }

func (d *Decoder) withoutDecimalLength(find Finder, isKey bool, written []byte) (_ []byte, hasChanged bool) {
	id, rest, ok := port.SplitSchema(written)
	if length, size := binary.Varint(rest); !ok || size <= 0 || length != int64(len(rest)-size) {
		return written, false // Most records end here, without the search for their schema.
	}
	known := find(id, isKey)
	if known == nil {
		return written, false
	}
	if reader, ok := d.schemas.readerOf(known, id).(port.DecimalReader); ok {
		if decimal := reader.WithoutLength(rest); decimal != nil {
			return slices.Concat(written[:len(written)-len(rest)], decimal), true
		}
	}
	return written, false
}

// hasCopiedHeaders reports whether a record's headers belong to another record. A stream processor copies them to what
// it writes with its own serializer.
func hasCopiedHeaders(topic string, r *port.Record) bool {
	var writtenFor []byte
	for _, h := range r.Headers {
		if h.Key == port.HeaderFor {
			writtenFor = h.Value
		}
	}
	if writtenFor == nil { // A publish without a message id has no such header.
		return false
	}
	// MirrorMaker keeps a record's bytes, but by default puts the source cluster's name and a dot before the topic's.
	for hasMore := true; hasMore; _, topic, hasMore = strings.Cut(topic, ".") {
		if bytes.Equal(writtenFor, ledger.WrittenFor(topic, *r)) {
			return false
		}
	}
	return true
}
