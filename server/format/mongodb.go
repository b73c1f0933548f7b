package format

import (
	"bytes"
	"errors"
	"regexp"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/internal/jsontext"
)

// Debezium writes MongoDB's documents, and their ids in keys, as Extended JSON inside a text.

const noDocument notice = "changes in topic %s have no document, so these documents have left all lists: " +
	"give the connector capture.mode=change_streams_update_full and capture.mode.full.update.type=post_image, and let it take a new snapshot"

// isFromMongoDB reports whether an envelope is one of the connector for MongoDB.
func (e *event) isFromMongoDB() bool {
	if isObject(e.before) || isObject(e.after) {
		return false
	}
	connector := field(e.source, "connector")
	return connector == nil || string(connector) == `"mongodb"`
}

// showsMongoDB is like isFromMongoDB, but is false for an envelope that may be a table's, such as a deletion without a
// source. It also knows an envelope after Kafka Connect's Flatten.
func (e *event) showsMongoDB(envelope []byte) bool {
	for _, connector := range [][]byte{
		field(e.source, "connector"), field(envelope, "source.connector"), field(envelope, "source_connector"),
	} {
		if connector != nil {
			return string(connector) == `"mongodb"`
		}
	}
	isText := func(row []byte) bool { return !isObject(row) && isObject(openDocument(row)) }
	return isText(e.before) || isText(e.after) || field(envelope, "updateDescription") != nil
}

// The key of the document anna would be read as "anna" with the quotes, which is the subject of another user.
var errDocumentKey = errors.New("it is an event of MongoDB, and the format debezium does not say how to read its key: " +
	"in TIDEWIRE_KAFKA_FORMATS, give the topic the format mongodb, or add topic/key=mongodb")

const unreadDocuments notice = "topic %s has events of MongoDB, which apps do not get until their keys have a format: " +
	"write %[1]s=mongodb in TIDEWIRE_KAFKA_FORMATS, or add %[1]s/key=mongodb if apps need Extended JSON in values"

// stringOrNonFinite matches strings too, so that the words inside them are passed over.
var stringOrNonFinite = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|-?Infinity|NaN`)

// openDocument is fields.Open for a document. Debezium writes the doubles NaN and Infinity there without
// quotes, which is not JSON.
func openDocument(value []byte) []byte {
	if opened := fields.Open(value); !bytes.HasPrefix(opened, []byte(`"{`)) {
		return opened
	}
	text, _ := textOf(value)
	text = stringOrNonFinite.ReplaceAllFunc(text, func(found []byte) []byte {
		if found[0] == '"' {
			return found
		}
		return jsontext.AppendQuoted(nil, found)
	})
	if document := fields.Inside(text); document != nil {
		return document
	}
	return value
}

const documentKeys notice = "topic %s has documents of MongoDB, so its subjects have their ids as Extended JSON, " +
	"such as \"anna\" with the quotes: write %[1]s=mongodb in TIDEWIRE_KAFKA_FORMATS, " +
	"or add %[1]s/key=mongodb if apps need Extended JSON in values"

// documentID returns the id in a document's key as plain JSON, or nil if the key is to be read as a table's.
//
// The key of the document anna is also that of a table's row whose id is "anna" with the quotes. A tombstone has no
// value to tell them apart, so only the topic's format decides.
func (c *conversion) documentID(key []byte) []byte {
	if c.value != Debezium && !c.hasDocumentKeys {
		return nil
	}
	columns := keyColumns(key)
	if len(columns) != 1 || columns[0].name != "id" || columns[0].value[0] != '"' {
		return nil
	}
	text, _ := textOf(columns[0].value)
	id := fields.JSON(text)
	switch {
	case id == nil || len(id) < len(text):
		return nil
	case id[0] != '"' && id[0] != '{': // The text is the id itself, whether it is a number or only looks like one.
		c.reviseLiteralID(id)
		return nil
	case c.value == MongoDB:
		id = plainDocument(id)
	case isObject(id) && isObject(fields.Unwrap(id)): // mappings may name its fields, as in ${key.tenant}
		return nil
	default:
		if c.origin != fromTable {
			c.revise()
		}
		id = fields.Unwrap(id)
	}
	if c.hasDocumentKeys {
		return id
	}
	if c.origin != fromTable {
		c.met.Raise(port.Revision2)
	}
	if c.origin == fromMongoDB {
		c.notice(documentKeys)
	}
	return nil
}

// An origin is what a value shows of its database.
type origin uint8

const (
	unknownOrigin origin = iota
	fromTable
	fromMongoDB
)

// plainDocument returns valid JSON without spaces, and with texts and numbers in the place of the objects
// of Extended JSON. Its time is linear, because it does not enter a wrapper that it does not know.
func plainDocument(json []byte) []byte {
	out := make([]byte, 0, len(json))
	for i := 0; i < len(json); {
		end := i + 1
		if json[i] == '"' || fields.IsWrapper(json[i:]) {
			end = jsontext.EndOfValue(json, i)
			out = append(out, fields.Unwrap(json[i:end])...)
		} else {
			out = append(out, json[i])
		}
		i = jsontext.SkipSpace(json, end)
	}
	return out
}
