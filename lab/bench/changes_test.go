package bench

import (
	"encoding/json"
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/server/format"
)

func TestChangesAreEventsOfDebezium(t *testing.T) {
	const now = 1_800_000_000_000_000_000
	key, value := newChanges(10).record(7, 51, now)
	var k struct{ Payload struct{ ID string } }
	var v struct {
		Payload struct{ After json.RawMessage }
	}
	var row struct{ ID, Customer string }
	if json.Unmarshal(key, &k) != nil || json.Unmarshal(value, &v) != nil || json.Unmarshal(v.Payload.After, &row) != nil {
		t.Fatalf("no JSON: %s, %s", key, value)
	}
	at, count, _, _, err := nextStamp(v.Payload.After)
	if at != now || count != 51 || err != nil || row.ID != k.Payload.ID || row.Customer != keyName(7) {
		t.Errorf("the key is %s, and the row %s: %v", k.Payload.ID, v.Payload.After, err)
	}
	t.Logf("the key has %d bytes, the value %d, and the row %d", len(key), len(value), len(v.Payload.After))
}

// BenchmarkConvertChange measures what each node does with a record of peer-table.
func BenchmarkConvertChange(b *testing.B) {
	key, value := newChanges(1000).record(7, 1, 1_700_000_000_000_000_000)
	topic := format.New("", format.Debezium, false)
	b.ReportAllocs()
	for b.Loop() {
		if _, err := topic.Convert(port.TopicID{}, port.Record{Key: key, Value: value}, nil); err != nil {
			b.Fatal(err)
		}
	}
}
