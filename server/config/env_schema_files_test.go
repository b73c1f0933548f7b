package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
)

func TestSettingsOfSchemaFiles(t *testing.T) {
	type set = map[string]string
	const formats, files = "TIDEWIRE_KAFKA_FORMATS", "TIDEWIRE_SCHEMA_FILES"
	dir, longName := t.TempDir(), strings.Repeat("a", 2000)
	for name, text := range (set{
		"id.avsc":    `"long"`,
		"blob.avsc":  `{"type":"fixed","name":"Blob","size":12}`,
		"task.avsc":  `{"type":"record","name":"Task","fields":[{"name":"done","type":"boolean"},{"name":"at","type":"long"},{"name":"text","type":"string"}]}`,
		"event.avsc": `[{"type":"record","name":"A","fields":[]},{"type":"record","name":"B","fields":[]}]`,
		"shop.proto": `syntax = "proto3"; message Schema { int32 n = 1; } message Outer { Schema in = 1; } message Wide { int32 ` + longName + ` = 1; }`,
	}) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	allRefused(t, "", "", []refused{
		{set{formats: "prices=protobuf:Wide"}, []string{"set " + files}},
		{set{formats: "prices=avro"}, []string{"set " + files, "the format is schema"}},
		{set{formats: "prices=schema"}, []string{files}},
		{set{files: dir}, []string{formats + "=orders=protobuf:"}},
		{set{files: dir, formats: "prices=protobuf"}, []string{"protobuf:shop.Order"}},
		{set{files: dir, formats: "prices=protobuf:wide"}, []string{"Similar names: Wide"}},
		{set{formats: "prices=windowed:avro:A"}, []string{"avro:TYPE"}},
		{set{files: dir + "/id.avsc", formats: "prices=avro:A"}, []string{"want the folder"}},
	})

	const likeAHeader = "\xc3\x010123456789"
	// Without its first five bytes, which look like a registry's prefix, this is a task too.
	const task, taskJSON = "\x00\x80\xa0\xab\xfe\xf9\x62\x08milk", `{"done":false,"at":1700000000000,"text":"milk"}`
	for _, c := range []struct {
		formats, fields    string
		key, value         string
		wantKey, wantValue string
		takesPublishes     bool
		warning            string
	}{
		{"/pri.*/=Protobuf: Schema,prices/key=avro:id.avsc", "", "\x54", "\x08\x01", "42", `{"n":1}`, true, ""},
		{"prices=protobuf:Wide", "", "k", "", "k", `{"` + longName + `":0}`, true, ""},
		// A value may have fields that the file lacks. Without them, different keys would get one subject.
		{"prices=protobuf:Schema,prices/key=protobuf:Schema", "", "\x08\x01\x10\x02", "\x08\x01\x10\x02", port.Withheld, `{"n":1}`, true, ""},
		{"prices/key=protobuf:Outer", "", "\x0a\x02\x10\x02", "v", port.Withheld, "v", true, ""},
		{"prices/key=protobuf:Outer", "", "\x0a\x02\x08\x02", "v", `{"in":{"n":2}}`, "v", true, ""},
		{"prices=avro:event.avsc", "", "k", "\x02", "k", `{"@type":"B"}`, true, ""},
		{"prices/key=windowed:avro:id.avsc", "", "\x54\x00\x00\x00\x00\x00\x00\x00\x07", "v", "42/7", "v", false, ""},
		{"prices=avro:id.avsc,prices/key=int", "", "\x00\x00\x00\x07", "\x54", "7", "42", false, ""},
		{"prices=avro:Blob", "", "k", likeAHeader, "k", `"wwEwMTIzNDU2Nzg5"`, true, ""},
		{"prices=avro:Blob", "mine=n", "k", likeAHeader, "k", port.Withheld, true, "with avro-raw:Blob"},
		{"prices=avro-raw:Blob", "mine=n", "k", likeAHeader, "k", `"wwEwMTIzNDU2Nzg5"`, true, ""},
		{"prices=avro:Task", "mine=n", "k", task, "k", port.Withheld, true, "with avro-raw:Task"},
		{"prices/key=avro:Task", "mine=n", task, "v", port.Withheld, "v", true, "keys of topic prices are valid plain Avro"},
		{"prices=avro-raw:Task,prices/key=avro-raw:Task", "mine=n", task, task, taskJSON, taskJSON, true, ""},
		{"prices/key=windowed:avro-raw:Task", "mine=n", task + "\x00\x00\x00\x00\x00\x00\x00\x07", "v", taskJSON + "/7", "v", false, ""},
		{"prices=protobuf:Wide", "", "k", "\x00\x00\x00\x00\x07\x00", "k", port.Withheld, true, "write prices=schema"},
		{"prices/key=avro:id.avsc", "", "\x00\x00\x00\x00\x07\x54", "v", port.Withheld, "v", true, "write prices/key=schema"},
	} {
		env := set{files: dir, formats: c.formats, "TIDEWIRE_SCHEMA_UNIONS": "named", "TIDEWIRE_SUBJECTS": "mine=prices:${key}", "TIDEWIRE_KAFKA_PUBLISH_TOPICS": "prices"}
		if c.fields != "" {
			env["TIDEWIRE_FIELDS"] = c.fields
		}
		setEnv(t, env)
		cfg, err := FromEnv()
		if err != nil {
			t.Fatal(err)
		}
		format := cfg.Records.Of("prices")
		got, unreadable := format.Convert(port.TopicID{}, port.Record{Key: []byte(c.key), Value: []byte(c.value)}, nil)
		if string(got.Key) != c.wantKey || string(got.Value) != c.wantValue {
			t.Errorf("%s: %q %q, %v", c.formats, got.Key, got.Value, unreadable)
		}
		warnings := cfg.Records.Warnings(map[string]port.TopicMeta{"prices": {}})
		if (len(warnings) > 0) != (c.warning != "") || !strings.Contains(fmt.Sprint(warnings), c.warning) {
			t.Errorf("%s: the warnings are %v, want %q", c.formats, warnings, c.warning)
		}
		if strings.Contains(fmt.Sprint(cfg.Misconfigurations), "only read") == c.takesPublishes {
			t.Fatalf("%s: %v", c.formats, cfg.Misconfigurations)
		}
		if c.takesPublishes && unreadable == nil {
			req := port.PublishRequest{Key: got.Key, Value: got.Value}
			if err := format.Encode(&req); err != nil || string(req.Key) != c.key || string(req.Value) != c.value {
				t.Errorf("%s: a publish gives %q %q, %v", c.formats, req.Key, req.Value, err)
			}
		}
	}
}

// A projection lists what apps get, so it hides extensions that it does not name.
func TestProjectionOfExtensions(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"stop.proto":   `package rail; message Stop { optional int32 id = 1; optional Stop next = 2; extensions 3 to 9; }`,
		"agency.proto": `package a; import "stop.proto"; extend rail.Stop { optional int32 id = 3; optional int32 track = 4; }`,
		"broken.proto": `import "stop.proto"; extend rail.Stop { optional Absent x = 5; }`,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	setEnv(t, map[string]string{
		"TIDEWIRE_SCHEMA_FILES": dir, "TIDEWIRE_KAFKA_FORMATS": "prices=protobuf:rail.Stop", "TIDEWIRE_FIELDS": `prices=id|next."[a.track]"`,
		"TIDEWIRE_SUBJECTS": `tracks=prices:${next."[a.track]"}`,
	})
	cfg, err := FromEnv()
	if err != nil {
		t.Fatal(err)
	}
	whole, err := cfg.Records.ValueType("prices").Decode([]byte("\x08\x01\x18\x02\x20\x03\x12\x04\x18\x04\x20\x05"), true)
	if got, _ := cfg.Fields.Of("prices").Cut(nil, whole); string(got) != `{"id":1,"next":{"[a.track]":5}}` {
		t.Errorf("%s becomes %s, %v", whole, got, err)
	}
	if got := fmt.Sprint(cfg.Ineffective); !strings.Contains(got, "the extensions of broken.proto are left out") {
		t.Errorf("the warnings are %s", got)
	}
}
