package format

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/internal/jsontext"
)

// Debezium writes an envelope with the row before and after a change, or with ExtractNewRecordState
// the row alone. The row before may be another customer's. So whatever may be an envelope and is not
// understood is withheld.

var (
	errNoRow     = errors.New("it is not about a row")
	errNoObject  = errors.New("it is neither a change event nor a row")
	errWrapped   = errors.New("it has a change event inside another object: use a converter for JSON, Avro or Protobuf")
	errAmbiguous = errors.New("it may be a change event, or a row with fields called before and after: " +
		"let change events keep their field op, or give a topic of rows the format connect")
)

// isExtra reports whether ExtractNewRecordState has added a field that apps must not get.
func isExtra(name []byte) bool {
	return string(name) == "__deleted" || string(name) == "__before" || bytes.HasPrefix(name, []byte("__before_"))
}

// isOfOldRow reports whether a field of a flattened envelope is from the row before the change.
func isOfOldRow(name []byte) bool { return bytes.HasPrefix(name, []byte("before")) }

// rowIn returns the row in a value, or nil if it was deleted.
func (c *conversion) rowIn(value []byte) ([]byte, error) {
	json := fields.Open(value) // the outbox router writes its events as text
	if !isObject(json) {
		return nil, errNoObject
	}
	e := eventOf(json, 2)
	isEnvelope, err := c.isEnvelope(json, &e)
	if isEnvelope && e.isFromMongoDB() {
		c.origin = fromMongoDB
	} else if err == nil {
		c.origin = fromTable
	}
	if c.origin == fromMongoDB || !isEnvelope && (e.wrapped || e.mayBeEnvelope()) {
		c.revise()
	}
	isFlat := err == nil && !isEnvelope && c.isFlatEnvelope(json, &e)
	switch {
	case err != nil:
		return nil, err
	case c.refusesDocuments && (isEnvelope || isFlat) && e.showsMongoDB(json):
		c.notice(unreadDocuments)
		c.met.Raise(port.Revision3)
		return nil, errDocumentKey
	case isEnvelope:
		return c.after(json, &e)
	case isFlat:
		c.revise()
		return c.after(json, &e)
	case string(e.deleted) == `"true"` || string(e.deleted) == "true":
		return nil, nil
	case e.extra:
		return without(json, isExtra), nil
	}
	return json, nil
}

// lacksColumn reports whether a column of a row has Debezium's placeholder.
func lacksColumn(row []byte) (lacks bool) {
	if !isObject(row) {
		return false
	}
	_ = jsontext.EachField(row, func(_, value []byte) error {
		lacks = lacks || fields.Unavailable(value)
		return nil
	})
	return lacks
}

// after returns the row that an envelope leaves in the table.
func (c *conversion) after(envelope []byte, e *event) ([]byte, error) {
	switch string(e.op) {
	case `"d"`:
		return nil, nil
	case `"t"`:
		c.notice(truncated)
		return nil, fmt.Errorf("%w: the table was truncated", errNoRow)
	case `"m"`:
		return nil, errNoRow
	case "":
		if string(e.after) == "null" {
			return nil, nil
		}
	}
	if isObject(e.after) {
		return bytes.Clone(e.after), nil // not a part of the envelope, which would stay in memory
	}
	if document := openDocument(e.after); isObject(document) {
		return document, nil
	}
	if e.flat && e.after == nil { // the other names stay, because mappings and apps use them
		return without(envelope, isOfOldRow), nil
	}
	if c.origin == fromMongoDB && string(e.op) == `"u"` && string(e.after) == "null" {
		// The document was deleted before the connector looked it up, or the connector sends only what has
		// changed. The old document cannot stay: it may be another customer's now, and compaction removes it.
		c.notice(noDocument)
		return nil, nil
	}
	return nil, errors.New("the change event has no row in its field after")
}

// without returns an object without the fields whose names are hidden.
func without(object []byte, isHidden func(name []byte) bool) []byte {
	row := append(make([]byte, 0, len(object)), '{')
	_ = jsontext.EachField(object, func(name, value []byte) error {
		if isHidden(nameOf(name)) {
			return nil
		}
		if len(row) > 1 {
			row = append(row, ',')
		}
		row = append(append(append(row, name...), ':'), value...)
		return nil
	})
	return append(row, '}')
}

// withoutOwnHeaders removes Debezium's headers. If a primary key has changed they have the other
// row's key.
func withoutOwnHeaders(headers []port.Header) []port.Header {
	own := func(h port.Header) bool { return strings.HasPrefix(h.Key, "__debezium") || isExtra([]byte(h.Key)) }
	if !slices.ContainsFunc(headers, own) {
		return headers
	}
	return slices.DeleteFunc(slices.Clone(headers), own)
}
