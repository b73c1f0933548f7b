package schema

import (
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
)

func TestRevisionsOfSchemas(t *testing.T) {
	const decimal = `{"type":"bytes","logicalType":"decimal","precision":9}`
	proto := func(fields string) bridge.Schema {
		return bridge.Schema{Type: "PROTOBUF", Text: `package google.protobuf.test; import "google/protobuf/timestamp.proto";
			import "google/protobuf/duration.proto"; import "google/protobuf/struct.proto"; import "google/protobuf/any.proto";
			message M { ` + fields + ` }`}
	}
	for want, schemas := range [][]bridge.Schema{
		0: {
			{Text: `"bytes"`}, {Text: `["null",` + decimal + `]`}, {Type: "JSON", Text: `{}`},
			proto(`optional Timestamp at = 1; repeated M more = 2; map<string, int32> counts = 3;`),
		},
		port.Revision2: {
			{Text: decimal}, {Text: `{"type":"bytes","logicalType":"big-decimal"}`},
			{Text: `{"type":"bytes","connect.name":"org.apache.kafka.connect.data.Decimal","connect.parameters":{"scale":"2"}}`},
		},
		port.Revision1: {
			proto(`repeated Timestamp at = 1;`), proto(`map<string, Duration> took = 1;`), proto(`optional Struct s = 1;`),
			proto(`optional Any a = 1;`), proto(`extensions 1; extend M { repeated Timestamp at = 1; }`),
		},
	} {
		for _, s := range schemas {
			if reader, err := Reader(s); err != nil || revisionOf(reader) != port.Revision(want) {
				t.Errorf("%s: want revision %d, %v", s.Text, want, err)
			}
		}
	}
	if plain, err := NewPlain(bridge.Schema{Text: decimal}, false); err != nil || plain.Revision() != 0 {
		t.Errorf("a decimal of a file is revised, %v", err)
	}
}
