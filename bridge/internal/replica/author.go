package replica

import (
	"bytes"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

// This file removes the author from records that the user has not published. That precedes formats, schemas and
// mappings, because port.HeaderFor is a hash of the bytes in Kafka. The Raft log and the state files keep the header.

// AuthorsMark goes into the hashes of a topic's settings, because it changes frames and the subjects of mappings. It is
// no port.Revision, because it comes and goes with TIDEWIRE_KAFKA_PUBLISH_TOPICS. It is empty for most topics.
func (d Decoding) AuthorsMark() string {
	if d.ChecksAuthors {
		return " checked authors"
	}
	return ""
}

// withoutCopiedAuthors returns records from Kafka without port.HeaderUser where that belongs to another record. It does
// not change its argument.
func (d *Decoder) withoutCopiedAuthors(records []port.Record) []port.Record {
	if !d.ChecksAuthors {
		return records
	}
	isCopy := false
	for i := range records {
		r := &records[i]
		if !slices.ContainsFunc(r.Headers, isAuthor) || !hasCopiedHeaders(d.topic, r) {
			continue
		}
		if !isCopy {
			records, isCopy = slices.Clone(records), true
		}
		records[i].Headers = slices.DeleteFunc(slices.Clone(r.Headers), isAuthor)
	}
	return records
}

func isAuthor(h port.Header) bool { return h.Key == port.HeaderUser }

// hasCopiedHeaders reports whether a record's headers belong to another record. A stream processor copies them to what
// it writes with its own serializer.
func hasCopiedHeaders(topic string, r *port.Record) bool {
	var writtenFor []byte
	for _, h := range r.Headers {
		if h.Key == port.HeaderFor {
			writtenFor = h.Value
		}
	}
	if writtenFor == nil { // Earlier releases wrote it only with a message id, and the first ones never.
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
