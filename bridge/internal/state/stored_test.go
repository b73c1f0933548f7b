package state

import (
	"encoding/json"
	"testing"

	"github.com/tidewire/tidewire/bridge/internal/mapping"
	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/port"
)

// releasedManifest is a manifest with every field that release 01220a2f writes.
const releasedManifest = `{"Format":2,"SchemaKeys":true,"Records":"debezium","Followed":"2026-12-01T02:03:04Z","Age":5,"Keeps":3600000000000,` +
	`"Saved":"2026-12-01T02:02:04Z","Swept":"2026-12-01T01:03:04Z","Holes":true,"Strays":true,"Partitions":1,` +
	`"Schemas":[{"ID":[0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,7],"Key":true,"Missed":true}],` +
	`"Indexes":{"orders":{"Settings":6,"Places":[{"Topic":[1,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0],"Next":8,"At":{"Epoch":3,"Seqno":4}}],` +
	`"Doubt":{"Open":true,"Heads":[{"Epoch":3,"Seqno":4}],"Changed":9}}}}`

// JSON decoding ignores unknown names, so a changed JSON name would silently lose saved data such as a resync point.
func TestManifestOfARelease(t *testing.T) {
	var m manifest
	if err := json.Unmarshal([]byte(releasedManifest), &m); err != nil {
		t.Fatal(err)
	}
	again, err := json.Marshal(m)
	if err != nil || string(again) != releasedManifest {
		t.Errorf("it is written again as\n%s, %v; want\n%s", again, err, releasedManifest)
	}
}

type encoderWithSettings struct{ encoderWithoutSettings }

func (encoderWithSettings) Settings(topic string) string { return "fields of " + topic }

type encoderWithoutSettings struct{ replica.Encoder }

func (encoderWithoutSettings) Settings(string) string { return "" }
func (encoderWithoutSettings) Cuts(string) bool       { return false }

// The expected hashes are those of release 01220a2f. If they changed, an upgrade would rebuild all indexes.
func TestSettingsOfARelease(t *testing.T) {
	mine, err := mapping.ParseMapping("mine+state=orders:${value.customer}/${key}")
	if err != nil {
		t.Fatal(err)
	}
	orders := map[string]bool{"orders": true}
	debezium := func(string) *port.RecordFormat { return &port.RecordFormat{Name: "debezium"} }
	for name, c := range map[string]struct {
		cfg     replica.Config
		mapping *mapping.Mapping
		want    uint64
	}{
		"plain":   {replica.Config{}, nil, 0x71c2ff435aa1da1b},
		"values":  {replica.Config{SchemaTopics: orders, SchemaDialect: "d"}, nil, 0x27584b0f9c76da2e},
		"keys":    {replica.Config{SchemaKeys: orders}, nil, 0xf46edb60aa49d900},
		"format":  {replica.Config{Formats: debezium}, nil, 0xbd113fc9d17188fe},
		"fields":  {replica.Config{Encoder: encoderWithSettings{}}, nil, 0x393812cf824b2796},
		"mapping": {replica.Config{Encoder: encoderWithSettings{}}, mine, 0x83d59df0858088d9},
	} {
		if c.cfg.Encoder == nil {
			c.cfg.Encoder = encoderWithoutSettings{}
		}
		s := New(&c.cfg, replica.New(&c.cfg, nil))
		if got := s.settingsHash("orders", c.mapping); got != c.want {
			t.Errorf("%s: %#x, want %#x", name, got, c.want)
		}
	}
}
