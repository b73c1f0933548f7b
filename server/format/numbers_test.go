package format

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/server/schemafiles"
)

const (
	tinyDouble = "\x3e\x7a\xd7\xf2\x9a\xbc\xaf\x48" // It is 1e-7, with the highest byte first.
	tinyText   = "0.0000001"
)

// A row and its tombstone get the same key, and the revision rises exactly if release 0.10.0 gave them another.
func TestKeysWithAnExponent(t *testing.T) {
	for _, c := range []struct {
		formats, key, want string
		revision           port.Revision
	}{
		{"=connect", `{"id":4E+1}`, "40", 1},
		{"=connect", `{"a":"x","id":1.2E+3,"b":"1E+1"}`, "x/1200/1E+1", 1},
		{"=debezium", withSchema(`{"type":"double"}`, "1.0E7"), "10000000", 1},
		{"=mongodb", `{"id":"{\"$numberDouble\": \"1.0E7\"}"}`, "10000000", 1},
		{"windowed:connect=", `{"id":4E+1}` + start, "40/1700000000000", 1},
		{"double=", tinyDouble, tinyText, 1},
		{"=connect", `{"id":40.0}`, "40.0", 0},
		{"=connect", `12e4`, "12e4", 0},
		{"windowed=", "4E+1" + start, "4E+1/1700000000000", 0},
	} {
		for _, row := range [][]byte{[]byte(`{"n":1E+1}`), nil} {
			key, value, _ := strings.Cut(c.formats, "=")
			topic := New(key, value, false)
			got, err := topic.Convert(unknownTopic, port.Record{Key: []byte(c.key), Value: row}, nil)
			if string(got.Key) != c.want || string(got.Value) != string(row) || topic.Revision() != c.revision {
				t.Errorf("%v gives %q %q, revision %d, %v", c, got.Key, got.Value, topic.Revision(), err)
			}
		}
	}
}

func fileType(t *testing.T, encoding schemafiles.Encoding, name, path, text string) *schemafiles.Type {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, path), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	set, err := schemafiles.Load(dir)
	if err != nil {
		t.Fatal(err)
	}
	typ, err := set.Type(encoding, name, false)
	if err != nil {
		t.Fatal(err)
	}
	return typ
}

func TestPublishToAWrittenOutKey(t *testing.T) {
	const produced = "\x48\xaf\xbc\x9a\xf2\xd7\x7a\x3e"
	topic := New("avro:id.avsc", "", false)
	topic.UseFiles(Files{Key: fileType(t, schemafiles.Avro, "id.avsc", "id.avsc", `"double"`)})
	if got, err := topic.Convert(unknownTopic, port.Record{Key: []byte(produced)}, nil); string(got.Key) != tinyText {
		t.Errorf("the key is %q, %v", got.Key, err)
	}
	req := port.PublishRequest{Key: []byte(tinyText)}
	if err := topic.Encode(&req); err != nil || string(req.Key) != produced {
		t.Errorf("a publish has the key %q, %v", req.Key, err)
	}
	if err := topic.Encode(&port.PublishRequest{Key: []byte("1e-07")}); err == nil || !strings.Contains(err.Error(), tinyText) {
		t.Errorf("a publish to the former subject gives %v", err)
	}
}

func TestTopicHasTheRevisionOfItsFiles(t *testing.T) {
	for label, want := range map[string]port.Revision{"optional": 0, "repeated": 1} {
		text := `import "google/protobuf/timestamp.proto"; message M { ` + label + ` google.protobuf.Timestamp at = 1; }`
		topic := New("", "protobuf:M", false)
		topic.UseFiles(Files{Value: fileType(t, schemafiles.Protobuf, "M", "m.proto", text)})
		if topic.Revision() != want {
			t.Errorf("%s: the revision is %d", label, topic.Revision())
		}
	}
}
