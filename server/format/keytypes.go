package format

import (
	"bytes"

	"github.com/tidewire/tidewire/internal/fields"
)

// A key is read by itself. Its types cannot come from the value's schema: a tombstone has no value, and
// would then delete another subject than its row had. This file notices the keys that an operator must mend.

const (
	untypedKeys notice = "the keys of topic %s have a decimal, a date or a time and no schema, so subjects do not show them as the rows do: " +
		"give the connector key.converter.schemas.enable=true, delete the topic, and let the connector take a new snapshot"
	changedKeys notice = "the schema in the keys of topic %s has changed, so compaction keeps old rows, which return once Kafka forgets their deletion: " +
		"delete the topic, and let the connector take a new snapshot"
)

// checkKeyTypes looks at a key that JsonConverter may have written. payload is its JSON without a schema.
func (c *conversion) checkKeyTypes(written, payload []byte) {
	if !isObject(written) || c.beginsWithLastSchema(written) {
		return
	}
	if schema := field(written, "schema"); isObject(schema) {
		last, hadOne := c.keySchemas.Swap(c.topicID, bytes.Clone(schema))
		if hadOne && !bytes.Equal(last.([]byte), schema) {
			c.notice(changedKeys)
		}
		return
	}
	if c.origin == fromMongoDB {
		return
	}
	for _, key := range keyColumns(payload) {
		if shown := field(c.row, key.name); !sameText(shown, key.value) && isDecimalOrTime(shown) {
			c.notice(untypedKeys)
		}
	}
}

// beginsWithLastSchema spares nearly all keys the parsing of their schema, which is most of their text.
func (c *conversion) beginsWithLastSchema(key []byte) bool {
	last, hadOne := c.keySchemas.Load(c.topicID)
	rest, hasSchema := bytes.CutPrefix(key, []byte(`{"schema":`))
	return hasSchema && hadOne && bytes.HasPrefix(rest, last.([]byte))
}

func isDecimalOrTime(json []byte) bool {
	if len(json) == 0 || json[0] != '"' {
		return false
	}
	text := json[1 : len(json)-1]
	_, isNumber := fields.ParseNumber(text)
	_, isTime := fields.ParseTime(text)
	return isNumber || isTime
}
