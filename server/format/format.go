// Package format reads the records that Debezium, Kafka Connect and Kafka Streams write, and those whose
// schemas are files. It makes rows of them: a key as text, and a JSON value or a deletion. The result
// depends only on the record and its schemas, so all nodes get the same.
package format

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/kafkaio/schema"
)

// The formats of tables. They cover keys too.
const (
	Debezium = "debezium"
	MongoDB  = "mongodb" // Debezium, and Extended JSON becomes plain
	Connect  = "connect"
)

// Text is the format of keys that stay as they are even if they look like JSON.
const Text = "text"

// IsValue reports whether values can have this format.
func IsValue(name string) bool { return IsTable(name) || numbers[name] != nil }

// IsTable reports whether this is a format of tables, whose records may have schemas.
func IsTable(name string) bool { return name == Debezium || name == MongoDB || name == Connect }

// IsKey reports whether keys can have this format.
func IsKey(name string) bool {
	window, inner, has := strings.Cut(name, ":")
	if windows[window] > 0 {
		return !has || inner == "schema" || inner == Connect || numbers[inner] != nil
	}
	return name == Connect || name == MongoDB || name == Text || numbers[name] != nil
}

// NeedsRegistry reports whether keys of this format always have schemas.
func NeedsRegistry(key string) bool { return IsKey(key) && strings.HasSuffix(key, ":schema") }

// A Topic converts the records of one topic. Any goroutine may use it.
type Topic struct {
	port.RecordFormat
	notices

	key, value string
	window     int  // how many bytes of a key are its window
	registry   bool // there is one
	json       schema.ConnectJSON
	files      Files

	hasDocumentKeys  bool // The keys are those of MongoDB's documents.
	refusesDocuments bool // The format is debezium, and nothing says how to read the keys of MongoDB's events.

	revised atomic.Bool // see revise

	met port.HighestRevision // It is the result of port.RecordFormat.Revision.
}

// A conversion is the work on one record. Its key and its value each help to understand the other.
type conversion struct {
	*Topic
	topicID    port.TopicID
	writtenKey []byte
	ofKeys     finder
	// These are known once the value is read.
	origin origin
	row    []byte
}

// New returns the converter for a format of keys and one of values, which IsKey, IsValue or FileType accept.
// An empty one leaves that part as it is, but a table's keys are read like its values.
func New(key, value string, registry bool) *Topic {
	refusesDocuments := key == "" && value == Debezium
	if key == "" && IsTable(value) {
		key = Connect
	}
	t := &Topic{key: key, value: value, registry: registry, refusesDocuments: refusesDocuments}
	if window, inner, _ := strings.Cut(key, ":"); windows[window] > 0 {
		t.window, t.key = windows[window], inner
	}
	if t.hasDocumentKeys = key == MongoDB || value == MongoDB; key == MongoDB {
		t.key = Connect
	}
	decoding := func(name string, bySchema bool) port.Decoding {
		switch {
		case name == "":
			return port.Unchanged
		case bySchema && registry:
			return port.DecodedBySchema
		}
		return port.Decoded
	}
	t.RecordFormat = port.RecordFormat{
		Name: key + "=" + value, Convert: t.convert, HasWindow: t.window > 0, Revision: t.met.Load,
		Key: decoding(key, t.key == Connect || t.key == "schema"), Value: decoding(value, IsTable(value)),
	}
	if key == Connect && value == Debezium && !refusesDocuments { // The default for keys has this name too.
		t.Name += " with documents"
	}
	if !IsTable(value) {
		t.KeyName = key
	}
	if IsTable(value) || key == Connect || t.window > 0 {
		t.Revised = t.revised.Load
	}
	return t
}

type finder = func(port.SchemaID) port.ValueReader

var withheld = slices.Clip([]byte(port.Withheld))

// A node converts all records of a Raft entry at once, so a short one must not become very long.
const (
	minRoom   = 1 << 10
	maxGrowth = 64
)

var errTooLong = errors.New("it would become too long")

// convert implements port.RecordFormat.
func (t *Topic) convert(topicID port.TopicID, r port.Record, find func(port.SchemaID, bool) port.ValueReader) (_ port.Record, err error) {
	ofKeys := func(id port.SchemaID) port.ValueReader { return find(id, true) }
	ofValues := func(id port.SchemaID) port.ValueReader { return find(id, false) }
	c := conversion{Topic: t, topicID: topicID, writtenKey: r.Key, ofKeys: ofKeys}
	if t.Value != port.Unchanged && r.Value != nil {
		if r.Value, err = read("value", c.readValue, r.Value, ofValues, t.files.Value == nil); errors.Is(err, errNoRow) {
			r.Key = withheld // it is about the whole table: all its readers get a gap
			return r, err
		}
		if errors.Is(err, errDocumentKey) {
			r.Key, r.Headers = withheld, withoutOwnHeaders(r.Headers)
			return r, err
		}
	}
	if t.Key != port.Unchanged && r.Key != nil {
		var bad error
		if r.Key, bad = read("key", c.readKey, r.Key, ofKeys, t.files.Key == nil); err == nil {
			err = bad
		}
	}
	if t.value == Debezium || t.value == MongoDB {
		r.Headers = withoutOwnHeaders(r.Headers)
	}
	return r, err
}

// read converts a key or value. Records are in the nodes' logs, so a panic would end all nodes, and
// again at each start. Types from files have the limits of package schema instead of limitsGrowth, because even an empty
// Protobuf message has the names of all its fields.
func read(what string, with func([]byte, finder) ([]byte, error), written []byte, find finder, limitsGrowth bool) (out []byte, err error) {
	defer func() {
		if fault := recover(); fault != nil {
			err = fmt.Errorf("a bug in this release, please report it: %v", fault)
		}
		if err != nil {
			out, err = withheld, fmt.Errorf("the %s: %w", what, err)
		}
	}()
	if out, err = with(written, find); limitsGrowth && len(out) > minRoom+maxGrowth*len(written) {
		err = errTooLong
	}
	return out, err
}

func (c *conversion) readValue(value []byte, find finder) ([]byte, error) {
	if c.files.Value != nil {
		return c.byFile(c.files.Value, value, registryValues)
	}
	if number := numbers[c.value]; number != nil {
		return number(value)
	}
	row, isUsual := c.usualChange(value)
	var err error
	if !isUsual {
		if row, err = c.payload(value, find); err != nil || string(row) == "null" {
			return nil, err
		}
		c.reviseByContent(row)
		if c.value != Connect {
			row, err = c.rowIn(row)
		}
	}
	if c.value == MongoDB && row != nil {
		row = plainDocument(row)
	}
	if lacksColumn(row) {
		c.notice(unavailable)
		c.revise()
	}
	c.row = row
	return row, err
}
