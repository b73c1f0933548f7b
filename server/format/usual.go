package format

import (
	"bytes"

	"github.com/tidewire/tidewire/internal/jsontext"
	"github.com/tidewire/tidewire/kafkaio/schema"
)

// Nearly all of Debezium's events in JSON have one form. This file reads that form in one pass, and converts
// only the new row. Whether a record takes this way depends on the schemas that the node has seen, so the
// result must be that of rowIn: FuzzUsualChange compares them.

// maxBareEvent is the longest event without a schema that is read here. It cannot be nested as deeply as
// jsontext.Valid allows, so its fields are valid alone exactly if they are valid inside it.
const maxBareEvent = 16 << 10

// usualChange returns the row that a table's event leaves, or nil for a deletion. It returns false for a value of
// any other form.
func (c *conversion) usualChange(value []byte) (row []byte, isUsual bool) {
	if c.value == Connect {
		return nil, false
	}
	payload, ok := c.json.Struct(value)
	if !ok {
		if len(value) > maxBareEvent {
			return nil, false
		}
		payload = schema.ConnectStruct{Text: value}
	}
	e, ok := usualEnvelope(payload.Text)
	if !ok || payload.Converts("op") {
		return nil, false
	}
	switch string(e.op) {
	case `"c"`, `"r"`, `"u"`:
		if !isObject(e.after) || !payload.KeepsObject("after") {
			return nil, false
		}
		var err error
		if row, err = payload.Field("after", e.after); err != nil {
			return nil, false
		}
		c.reviseByContent(row)
	case `"d"`:
		if !isObject(e.before) || !payload.KeepsObject("before") {
			return nil, false
		}
	default:
		return nil, false
	}
	if c.refusesDocuments && bytes.Contains(e.source, []byte("mongodb")) && e.showsMongoDB(nil) {
		return nil, false // A transformation has made an object of the document, and has left its key as it was.
	}
	c.origin = fromTable
	return row, true
}

// usualEnvelope reads any bytes. It reports whether they are a valid object with only the fields of a table's
// envelope, and without white space or escapes around and in their names.
func usualEnvelope(b []byte) (e event, ok bool) {
	for i, opening := 0, byte('{'); i+1 < len(b) && b[i] == opening && b[i+1] == '"'; opening = ',' {
		name, _, _ := bytes.Cut(b[i+2:], []byte(`"`))
		from := i + len(name) + len(`,"":`)
		if from >= len(b) || b[from-1] != ':' || b[from] <= ' ' {
			return e, false
		}
		var field *[]byte
		switch string(name) {
		case "before":
			field = &e.before
		case "after":
			field = &e.after
		case "op":
			field = &e.op
		case "source":
			field = &e.source
		case "transaction", "ts_ms", "ts_us", "ts_ns":
		default:
			return e, false
		}
		if i, ok = jsontext.ValidValue(b, from); !ok {
			return e, false
		}
		if field != nil {
			*field = b[from:i]
		}
		if string(b[i:]) == "}" {
			return e, true
		}
	}
	return e, false
}
