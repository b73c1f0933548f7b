package format

import (
	"bytes"
	"errors"
	"fmt"
	"strings"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/jsontext"
	"github.com/tidewire/tidewire/internal/protoschema"
	"github.com/tidewire/tidewire/kafkaio/schema"
)

var (
	errNotJSON    = errors.New("it is not JSON and names no schema: see the converter's settings")
	errNoRegistry = errors.New("it seems to have a schema of a registry: set TIDEWIRE_SCHEMA_REGISTRY, or correct TIDEWIRE_KAFKA_FORMATS")
	errKeyText    = errors.New("it is not text")
)

// payload returns a key or value as JSON without its schema, whichever converter has written it.
func (t *Topic) payload(written []byte, find finder) ([]byte, error) {
	if _, _, ok := port.SplitSchema(written); ok {
		return t.bySchema(written, find, true)
	}
	json, err := t.json.Read(bytes.TrimPrefix(written, []byte("\ufeff")))
	if errors.Is(err, schema.ErrNotJSON) {
		return nil, errNotJSON
	}
	return json, err
}

// bySchema decodes with a schema of the registry. row: Kafka Connect has written it.
func (t *Topic) bySchema(written []byte, find finder, row bool) ([]byte, error) {
	id, rest, ok := port.SplitSchema(written)
	switch {
	case !ok:
		return nil, errors.New("it names no schema")
	case !t.registry:
		return nil, errNoRegistry
	}
	reader := find(id)
	if reader == nil {
		return nil, fmt.Errorf("its schema %v is not available", id)
	}
	if rows, ok := reader.(port.RowReader); ok && row {
		return rows.AppendRow(nil, rest)
	}
	return protoschema.AppendKeyJSON(reader, nil, rest) // What is no row is the key inside a window.
}

// escapeColumn keeps the keys ("a/b", "c") and ("a", "b/c") apart, and the first out of a/*.
var escapeColumn = strings.NewReplacer("~", "~0", "/", "~1")

// columns returns the columns of a key with slashes between them.
func (c *conversion) columns(key []byte, find finder) ([]byte, error) {
	if isBare(key) {
		c.reviseBare(key)
		return key, nil
	}
	json, err := c.payload(key, find)
	switch {
	case errors.Is(err, errNotJSON):
		return key, nil
	case err != nil || string(json) == "null":
		return nil, err
	}
	c.reviseByContent(json)
	c.checkKeyTypes(key, json)
	if id := c.documentID(json); id != nil {
		json = id
	}
	if json[0] != '{' {
		return c.keyText(json)
	}
	var columns []string
	err = jsontext.EachField(json, func(_, value []byte) error {
		text, err := c.keyText(value)
		columns = append(columns, string(text))
		return err
	})
	if len(columns) > 1 {
		for i, text := range columns {
			columns[i] = escapeColumn.Replace(text)
		}
	}
	return []byte(strings.Join(columns, "/")), err
}

// isBare reports whether a key has no schema, and does not start like a JSON object or string. Nothing then shows that
// it is JSON: StringConverter writes the text 20E-1 with the bytes that a number has, so the key must stay as it is.
func isBare(key []byte) bool {
	_, _, hasSchema := port.SplitSchema(key)
	start := bytes.TrimLeft(bytes.TrimPrefix(key, []byte("\ufeff")), " \t\r\n")
	return !hasSchema && (len(start) == 0 || start[0] != '{' && start[0] != '"')
}

// A column is a field of a key, with its JSON.
type column struct {
	name  string
	value []byte
}

// keyColumns returns the first columns of a key. Callers search a row for each, so their number is limited.
func keyColumns(key []byte) (columns []column) {
	const most = 32 // as in PostgreSQL
	if !isObject(key) {
		return nil
	}
	_ = jsontext.EachField(key, func(name, value []byte) error {
		if len(columns) == most {
			return port.ErrStop
		}
		columns = append(columns, column{string(nameOf(name)), value})
		return nil
	})
	return columns
}

// keyAsJSON returns the record's key without its schema, or nil if it has none that can be read.
func (c *conversion) keyAsJSON() []byte {
	json, err := c.payload(c.writtenKey, c.ofKeys)
	switch {
	case errors.Is(err, errNotJSON) && len(c.writtenKey) > 0:
		return jsontext.AppendQuoted(nil, c.writtenKey)
	case err != nil || string(json) == "null":
		return nil
	}
	return json
}

// keyText returns the text that a key, or one of its columns, has in a subject.
func (t *Topic) keyText(json []byte) ([]byte, error) {
	json, isChanged := port.WriteOutNumber(json)
	if isChanged {
		t.met.Raise(port.Revision1)
	}
	return textOf(json)
}

// textOf returns the content of a JSON string, and any other value as it is written.
func textOf(json []byte) ([]byte, error) {
	if json[0] != '"' {
		return json, nil
	}
	text, ok := jsontext.AppendUnquoted([]byte{}, json)
	if !ok {
		return nil, errKeyText
	}
	return text, nil
}
