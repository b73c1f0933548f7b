package format

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
)

// Under debezium, the key of the document anna would be the subject of the user "anna" with the quotes.
func TestMongoDBUnderDebeziumNeedsAKeyFormat(t *testing.T) {
	const source, text = `"source":{"connector":"mongodb"}`, `"{\"n\":1}"`
	for value, isDocument := range map[string]bool{
		`{"before":null,"after":` + text + `,` + source + `,"op":"c"}`:               true,
		`{"before":null,"after":null,` + source + `,"op":"d"}`:                       true,
		`{"before":null,"after":null,` + source + `,"op":"u"}`:                       true,
		`{"before":null,"after":{"n":1},` + source + `,"op":"c"}`:                    true,
		`{"before":null,"after":` + text + `,"op":"c"}`:                              true,
		`{"after":` + text + `,"source_connector":"mongodb","op":"c"}`:               true,
		`{"before":null,"after":null,"op":"d"}`:                                      false,
		`{"before":null,"after":null,"source":{"connector":"mysql"},"op":"d"}`:       false,
		`{"after":{"n":1},"source":{"connector":"mysql","db":"mongodb"},"op":"c"}`:   false,
		`{"id":"\"anna\"","note":"an unwrapped row","__source_connector":"mongodb"}`: false,
	} {
		record := port.Record{Key: []byte(`{"id":"\"anna\""}`), Value: []byte(value)}
		topic := New("", Debezium, false)
		got, err := topic.Convert(unknownTopic, record, nil)
		isWithheld := string(got.Key) == port.Withheld && string(got.Value) == port.Withheld
		isSaid := strings.Contains(fmt.Sprint(topic.Warnings("docs", unknownTopic)), "which apps do not get")
		if isWithheld != isDocument || (err != nil) != isDocument || isSaid != isDocument || (topic.Revision() == port.Revision3) != isDocument {
			t.Errorf("%s gives %q: %q, %v, revision %d, a warning: %v", value, got.Key, got.Value, err, topic.Revision(), isSaid)
		}
		for key, want := range map[string]string{MongoDB: "anna", Connect: `"anna"`, Text: string(record.Key)} {
			other := New(key, Debezium, false)
			if got, err := other.Convert(unknownTopic, record, nil); err != nil || string(got.Key) != want || other.Revision() == port.Revision3 {
				t.Errorf("with key=%s, %s gets the key %q, %v", key, value, got.Key, err)
			}
			if other.Name == topic.Name {
				t.Errorf("key=%s would not make a node load its lists again", key)
			}
		}
	}
}
