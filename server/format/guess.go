package format

import (
	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/internal/jsontext"
)

// Guess returns the format of tables that a value seems to have, or nothing. It is only for warnings
// about topics without a format, so it wants clear signs: an audit log has before and after too.
func Guess(value []byte) string {
	outer := signsIn(fields.JSON(value))
	_, hasSchema := outer["schema"]
	_, hasPayload := outer["payload"]
	inner := outer
	if hasSchema && hasPayload {
		inner = signsIn(outer["payload"])
	}
	switch {
	case isDebeziums(inner) && string(signsIn(inner["source"])["connector"]) == `"mongodb"`:
		return MongoDB
	case isDebeziums(inner):
		return Debezium
	case hasPayload && signsIn(outer["schema"])["type"] != nil, hasPayload && string(outer["schema"]) == "null":
		return Connect
	}
	return ""
}

func isDebeziums(signs map[string][]byte) bool {
	hasRow := signs["before"] != nil || signs["after"] != nil
	switch string(signs["op"]) {
	case `"c"`, `"r"`, `"u"`, `"d"`:
		if hasRow || signs["source.connector"] != nil || signs["source_connector"] != nil {
			return true
		}
	}
	return signs["__deleted"] != nil || hasRow && signsIn(signs["source"])["connector"] != nil
}

// signsIn returns those fields of valid JSON that Guess looks at.
func signsIn(json []byte) map[string][]byte {
	if !isObject(json) {
		return nil
	}
	signs := make(map[string][]byte)
	_ = jsontext.EachField(json, func(quoted, value []byte) error {
		switch name := string(nameOf(quoted)); name {
		case "schema", "payload", "type", "before", "after", "op", "source", "connector", "__deleted", "source.connector", "source_connector":
			signs[name] = value
		}
		return nil
	})
	return signs
}
