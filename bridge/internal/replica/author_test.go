package replica

import (
	"bytes"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/bridge/internal/keyoffsets"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/mapping"
	"github.com/tidewire/tidewire/bridge/port"
)

func TestOnlyARecordWithCopiedHeadersLosesItsAuthor(t *testing.T) {
	record := func(key, value string) port.Record { return port.Record{Key: []byte(key), Value: []byte(value)} }
	upperCase := &port.RecordFormat{Convert: func(_ port.TopicID, r port.Record, _ func(port.SchemaID, bool) port.ValueReader) (port.Record, error) {
		r.Value = bytes.ToUpper(r.Value)
		return r, nil
	}}
	for name, c := range map[string]struct {
		topic      string
		writtenFor []byte
		hasAuthor  bool
	}{
		"the publish":          {"chat", ledger.WrittenFor("chat", record("k", "v")), true},
		"an earlier release":   {"chat", nil, true},
		"a mirror":             {"eu.chat", ledger.WrittenFor("chat", record("k", "v")), true},
		"a topic of a backend": {"results", ledger.WrittenFor("chat", record("k", "w")), true},
		"another value":        {"chat", ledger.WrittenFor("chat", record("k", "w")), false},
		"another key":          {"chat", ledger.WrittenFor("chat", record("l", "v")), false},
		"another topic":        {"chat", ledger.WrittenFor("drafts", record("k", "v")), false},
		"a mirror of a copy":   {"eu.chat", ledger.WrittenFor("chat", record("k", "w")), false},
	} {
		for _, format := range []*port.RecordFormat{nil, upperCase} {
			b := New(&Config{
				Groups: 1, Formats: func(string) *port.RecordFormat { return format },
				ChecksAuthors: func(topic string) bool { return topic != "results" },
			}, func(bool) {})
			author := port.Header{Key: port.HeaderUser, Value: []byte("eva")}
			raw := []port.Record{record("k", "v")}
			raw[0].Headers = []port.Header{author, author}
			if c.writtenFor != nil {
				raw[0].Headers = append(raw[0].Headers, port.Header{Key: port.HeaderFor, Value: c.writtenFor})
			}
			got := b.Decode(t.Context(), port.TopicPartition{Topic: c.topic}, raw)[0]
			if slices.ContainsFunc(got.Headers, isAuthor) != c.hasAuthor {
				t.Errorf("%s, with a format %v: the headers are %s", name, format != nil, got.Headers)
			}
			if !isAuthor(raw[0].Headers[0]) {
				t.Errorf("%s: the record for the state file has changed", name)
			}
		}
	}
}

// An edge must not copy frames from a voter that checks no authors, nor may a key index have their subjects.
func TestCheckedAuthorsChangeOnlyTheSettingsThatDependOnThem(t *testing.T) {
	var mappings []*mapping.Mapping
	for _, text := range []string{"by=chat:${header.tidewire-user}", "rooms=chat:${header.room}"} {
		m, err := mapping.ParseMapping(text)
		if err != nil {
			t.Fatal(err)
		}
		mappings = append(mappings, m)
	}
	without := New(&Config{Mappings: mappings}, nil)
	with := New(&Config{Mappings: mappings, ChecksAuthors: func(topic string) bool { return topic == "chat" }}, nil)
	for topic, differs := range map[string]bool{"chat": true, "prices": false} {
		if (with.cfg.settings(topic) != without.cfg.settings(topic)) != differs {
			t.Errorf("the settings of the cache of %s differ: %v", topic, !differs)
		}
	}
	for name, differs := range map[string]bool{"by": true, "rooms": false, "chat": false} {
		topic := keyoffsets.Topic{Name: name, Source: "chat"}
		if (with.keySettings(topic) != without.keySettings(topic)) != differs {
			t.Errorf("the settings of the key index of %s differ: %v", name, !differs)
		}
	}
}
