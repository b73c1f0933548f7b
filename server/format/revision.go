package format

import (
	"bytes"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fields"
)

// revise notes a record of which release 01220a2f may have made another key, value or subject: see
// port.RecordFormat.Revised. A needless call costs clients their whole lists, once, in an upgrade.
func (t *Topic) revise() {
	if !t.revised.Load() { // mostly only read, because all partitions share it
		t.revised.Store(true)
	}
}

// reviseByContent looks in the JSON of a key or value for what that release did not know: infinite dates
// and floats, Extended JSON, and an event inside a text.
func (t *Topic) reviseByContent(json []byte) {
	if bytes.Contains(json, []byte(`finity"`)) || bytes.Contains(json, []byte(`{"$`)) || bytes.HasPrefix(json, []byte(`"{`)) {
		t.revise()
		if bytes.Contains(json, []byte(`infinity"`)) { // Before port.Revision2, it may have arrived as a date far away.
			t.met.Raise(port.Revision2)
		}
	}
}

// reviseBare notes a bare key that got another subject before port.Revision2, because it was read as JSON.
func (t *Topic) reviseBare(key []byte) {
	json := fields.JSON(key)
	if json == nil || len(bytes.Trim(key, "0123456789eE")) == 0 {
		return
	}
	if _, hasExponent := port.WriteOutNumber(json); hasExponent || len(json) < len(key) || string(json) == "null" {
		t.met.Raise(port.Revision2)
	}
}

// reviseLiteralID notes an id that got another subject before port.Revision2, because the content of its string was
// read as a number or an array. The format debezium did that unless the value was a table's.
func (c *conversion) reviseLiteralID(id []byte) {
	_, hasExponent := port.WriteOutNumber(id)
	if (hasExponent || id[0] == '[') && (c.hasDocumentKeys || c.origin != fromTable) {
		c.met.Raise(port.Revision2)
	}
}
