package format

import (
	"bytes"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/jsontext"
)

// This file tells Debezium's envelope from a row. A row may have columns that are called before, after,
// source or op, and in a document or an outbox's event these may be objects. An envelope may have lost or
// gained fields by transformations.

// An event has the fields of an object that matter, as JSON; nil: it lacks the field.
type event struct {
	before, after, source, op []byte
	deleted                   []byte // __deleted, which ExtractNewRecordState adds
	extra                     bool   // it has fields that isExtra selects
	foreign                   bool   // it has fields that Debezium does not write in an envelope
	wrapped                   bool   // it seems to have an envelope inside
	cloudEvent                bool   // Debezium's converter for CloudEvents has written it
	flat                      bool   // it has a field that Kafka Connect's Flatten makes of an envelope's source
}

// eventOf reads an object, and looks for envelopes in so many levels of objects inside it.
func eventOf(object []byte, levels int) (e event) {
	_ = jsontext.EachField(object, func(quoted, value []byte) error {
		name := nameOf(quoted)
		e.extra = e.extra || isExtra(name)
		switch string(name) {
		case "before":
			e.before = value
		case "after":
			e.after = value
		case "source":
			e.source = value
		case "op":
			e.op = value
		case "ts_ms", "ts_us", "ts_ns", "transaction", "updateDescription", "patch", "filter":
		case "__deleted":
			e.deleted = value
		case "iodebeziumop":
			e.foreign = true
			e.cloudEvent = true
		case "source.connector", "source_connector":
			e.foreign = true
			e.flat = true
		case "payload", "data": // as in CloudEvents
			e.foreign = true
			if levels > 0 && isObject(value) {
				inner := eventOf(value, levels-1)
				e.wrapped = e.wrapped || inner.wrapped || inner.mayBeEnvelope()
			}
		default:
			e.foreign = true
		}
		return nil
	})
	return e
}

// hasOperation reports whether op is one of Debezium's.
func (e *event) hasOperation() bool {
	return slices.Contains([]string{`"c"`, `"r"`, `"u"`, `"d"`, `"t"`, `"m"`}, string(e.op))
}

// mayBeEnvelope judges by the object alone.
func (e *event) mayBeEnvelope() bool {
	before, after := e.before, e.after
	if !e.foreign { // MongoDB's documents are text
		before, after = openDocument(before), openDocument(after)
	}
	if e.op == nil {
		return isObject(before) || isObject(after) && before != nil
	}
	bareDeletion := !e.foreign && string(e.op) == `"d"` && string(after) == "null"
	return isObject(before) || isObject(after) || isObject(e.source) || bareDeletion
}

// isEnvelope decides what an object is. If the record does not show it, there is an error.
func (c *conversion) isEnvelope(object []byte, e *event) (bool, error) {
	switch mayBe := e.mayBeEnvelope(); {
	case !mayBe && !e.wrapped, e.deleted != nil:
		return false, nil
	case e.cloudEvent: // one of its many attributes may equal the key by chance
		return false, errWrapped
	case mayBe && (!e.foreign || field(e.source, "connector") != nil):
		return true, nil
	case mayBe && !e.wrapped && !e.hasOperation() && !isObject(e.before) && !isObject(e.after):
		return false, nil // only its source is an object
	}
	// The row is the object that has the record's key.
	key := c.keyAsJSON()
	outside := hasKey(object, key)
	inside := hasKey(e.before, key) || hasKey(e.after, key)
	switch {
	case outside && !inside:
		return false, nil
	case !e.mayBeEnvelope():
		return false, errWrapped
	case e.hasOperation() || inside && !outside:
		return true, nil
	}
	return false, errAmbiguous
}

// isFlatEnvelope reports whether an object is an envelope after Kafka Connect's Flatten, with fields such as
// before.id and after.id. A row with such columns would have those of its key too.
func (c *conversion) isFlatEnvelope(object []byte, e *event) bool {
	if !e.flat || !e.hasOperation() || e.deleted != nil {
		return false
	}
	key := c.keyAsJSON()
	return !isObject(key) || !hasKey(object, key)
}

// hasKey reports whether an object has all columns of a key. A key without names may be any of its fields.
func hasKey(object, key []byte) (has bool) {
	if !isObject(object) || len(key) == 0 {
		return false
	}
	if !isObject(key) {
		_ = jsontext.EachField(object, func(_, value []byte) error {
			has = has || sameText(value, key)
			return nil
		})
		return has
	}
	columns := keyColumns(key)
	return len(columns) > 0 && !slices.ContainsFunc(columns, func(c column) bool {
		isDocument := c.name == "id" && sameText(field(object, "_id"), c.value)
		return !isDocument && !sameText(field(object, c.name), c.value)
	})
}

// sameText reports whether two JSON values differ at most in their quotes.
func sameText(a, b []byte) bool {
	unquoted := func(json []byte) []byte { return bytes.TrimSuffix(bytes.TrimPrefix(json, []byte(`"`)), []byte(`"`)) }
	return a != nil && bytes.Equal(unquoted(a), unquoted(b))
}

func isObject(json []byte) bool { return len(json) > 0 && json[0] == '{' }

// field returns a field of a JSON value, or nil.
func field(json []byte, name string) (found []byte) {
	if !isObject(json) {
		return nil
	}
	_ = jsontext.EachField(json, func(quoted, value []byte) error {
		if string(nameOf(quoted)) != name {
			return nil
		}
		found = value
		return port.ErrStop
	})
	return found
}

// nameOf returns the text of a field's name.
func nameOf(quoted []byte) []byte {
	if bytes.IndexByte(quoted, '\\') < 0 {
		return quoted[1 : len(quoted)-1]
	}
	name, _ := jsontext.AppendUnquoted(nil, quoted)
	return name
}
