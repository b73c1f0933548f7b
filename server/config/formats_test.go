package config

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// TIDEWIRE_KAFKA_FORMATS accepts regular expressions, as TIDEWIRE_KAFKA_TOPICS does. They used to
// select no topic, and no message said so.
func TestFormatsByPattern(t *testing.T) {
	setEnv(t, map[string]string{
		"TIDEWIRE_KAFKA_TOPICS": "/.*/", "TIDEWIRE_SCHEMA_REGISTRY": "http://r:8081",
		"TIDEWIRE_KAFKA_FORMATS": " /orders-[a-z]{1,2}/=schema , /orders-.*/=text,orders-xx=json,/orders-.*//key=schema,/a=b|notes/ = Text ,",
	})
	c, err := FromEnv()
	if err != nil {
		t.Fatal(err)
	}
	for topic, want := range map[string]struct {
		form native.Format
		key  bool
	}{
		"orders-eu": {native.FormatSchema, true}, "orders-asia": {native.FormatText, true}, "orders-xx": {native.FormatJSON, true},
		"notes": {native.FormatText, false}, "my-notes": {native.FormatByContent, false}, "__orders-eu": {native.FormatByContent, false},
	} {
		if form, key := c.Format(topic), c.Patterns.KeysWithSchema(topic); form != want.form || key != want.key {
			t.Errorf("%s has the format %d, with a schema for keys: %v", topic, form, key)
		}
	}
	// Frames have the formats of the patterns. Nodes with other formats must not copy frames from
	// each other, so the settings of both differ as text.
	plain := native.NewFrameEncoder(c.Formats)
	frame := func(e *native.FrameEncoder) string {
		return string(e.AppendMsg(nil, bridge.TopicPartition{Topic: "notes"}, bridge.Record{Value: []byte("1")}, bridge.Position{Epoch: 1, Seqno: 1}, bridge.Position{}, false))
	}
	with := plain.With(c.Patterns)
	if !strings.Contains(frame(plain), `"data":1`) || !strings.Contains(frame(with), `"text":"1"`) {
		t.Errorf("%s %s", frame(plain), frame(with))
	}
	if a, b, again := fmt.Sprintf("%#v", plain), fmt.Sprintf("%#v", with), fmt.Sprintf("%#v", plain.With(c.Patterns)); a == b || b != again || strings.Contains(b, "0xc0") {
		t.Errorf("%s %s %s", a, b, again)
	}
	if got := fmt.Sprintf("%#v", native.NewFrameEncoder(nil)); got != "&native.FrameEncoder{formats:map[string]native.Format(nil)}" {
		t.Errorf("the settings are %s, which nodes of release 0.1 would take for other settings", got)
	}
}

func TestRecordFormats(t *testing.T) {
	setEnv(t, map[string]string{
		"TIDEWIRE_KAFKA_TOPICS":  "/.*/",
		"TIDEWIRE_KAFKA_FORMATS": "shop.notes=text,/shop.raw.*/=json,/shop.*/=Debezium,shop.ids/key=long,counts=long,/count.*//key=windowed:int",
	})
	c, err := FromEnv()
	if err != nil {
		t.Fatal(err)
	}
	for topic, want := range map[string]string{
		"shop.orders": "connect=debezium", "shop.ids": "long=debezium", "counts": "windowed:int=long", "counted": "windowed:int=",
		"shop.notes": "", "shop.raw1": "", "prices": "",
	} {
		if f := c.Records.Of(topic); (f == nil) != (want == "") || f != nil && f.Name != want {
			t.Errorf("%s has the format %+v, want %q", topic, f, want)
		}
	}
	for formats, want := range map[string]string{
		"prices/key=debezium": "want topic=json", "prices=windowed": "want topic=json", "prices/key=windowed:text": "want topic=json",
		"prices=debezium:7": "want topic=json", "prices/key=windowed:schema": "needs the registry's address", "mine=debezium": "give that topic the format",
	} {
		setEnv(t, map[string]string{"TIDEWIRE_KAFKA_FORMATS": formats, "TIDEWIRE_SUBJECTS": "mine=prices:${key}"})
		if _, err := FromEnv(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", formats, err, want)
		}
	}
}

func TestDecimalLengths(t *testing.T) {
	setEnv(t, map[string]string{
		"TIDEWIRE_KAFKA_TOPICS":    "/.*/",
		"TIDEWIRE_SCHEMA_REGISTRY": "http://r:8081",
		"TIDEWIRE_KAFKA_FORMATS":   "ids=connect,ids/decimal=Without-Length,/i.{1,3}//decimal=with-length",
	})
	c, err := FromEnv()
	if err != nil {
		t.Fatal(err)
	}
	for topic, want := range map[string]string{"ids": "without-length", "ibs": "with-length", "prices": ""} {
		if got := c.DecimalLength(topic); string(got) != want {
			t.Errorf("%s has %q, want %q", topic, got, want)
		}
	}
	if got := c.Records.ValueFormat("ids"); got != "connect" {
		t.Errorf("the format is %q", got)
	}
	for _, formats := range []string{"ids/decimal=avro", "ids/decimal", "ids/decimal/key=with-length"} {
		setEnv(t, map[string]string{"TIDEWIRE_KAFKA_FORMATS": formats})
		if _, err := FromEnv(); err == nil || !strings.Contains(err.Error(), "want topic/decimal=without-length") {
			t.Errorf("%s: %v", formats, err)
		}
	}
}
