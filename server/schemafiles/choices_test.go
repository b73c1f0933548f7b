package schemafiles

import (
	"errors"
	"strings"
	"testing"
)

const (
	oldMoney   = proto3 + `package shop; message Money { int32 pence = 1; }`
	shortOrder = proto3 + `package shop; import "money.proto"; message Order { string state = 1; Money total = 2; }`
)

// wantNotes checks that a type has one note for each text, and lacks no extension.
func wantNotes(t *testing.T, typ *Type, want ...string) {
	t.Helper()
	notes := typ.Notes()
	if len(notes) != len(want) || typ.Skipped() != nil {
		t.Fatalf("the notes are %q, and %v is skipped; want %q", notes, typ.Skipped(), want)
	}
	for i := range want {
		wantError(t, errors.New(notes[i]), want[i])
	}
}

func TestImportsThatCouldMeanSeveralFiles(t *testing.T) {
	const other = proto3 + `package users; message Name {}`
	for what, c := range map[string]struct {
		files map[string]string
		notes []string
	}{
		"the top folder comes first": {
			map[string]string{"shop/order.proto": shortOrder, "money.proto": moneyProto, "shop/money.proto": oldMoney},
			[]string{`shop/order.proto:1: the import "money.proto" could mean files that differ: nodes use money.proto, and not shop/money.proto`},
		},
		"also if another import is not there": {
			map[string]string{
				"shop/order.proto": shortOrder + `import "name.proto";`, "money.proto": moneyProto, "shop/money.proto": oldMoney,
				"shop/name.proto": other, "build/name.proto": other,
			},
			[]string{"use money.proto, and not shop/money.proto"},
		},
		"copies of the topic's file": {
			map[string]string{"a/order.proto": shortOrder, "a/money.proto": moneyProto, "b/order.proto": shortOrder, "b/money.proto": oldMoney},
			[]string{"use a/money.proto, and not b/money.proto"},
		},
		"an import of an import": {
			map[string]string{
				"order.proto": strings.Replace(shortOrder, "money.", "all.", 1), "all.proto": `import public "money.proto";`,
				"money.proto": moneyProto, "old/money.proto": oldMoney,
			},
			[]string{"use money.proto, and not old/money.proto"},
		},
		"a mistake at the top": {
			map[string]string{"shop/order.proto": shortOrder, "money.proto": "message {", "shop/money.proto": moneyProto},
			[]string{"use shop/money.proto, and not money.proto (which cannot be parsed)"},
		},
		"another package at the top": {
			map[string]string{"shop/order.proto": shortOrder, "money.proto": other, "shop/money.proto": moneyProto},
			[]string{"use shop/money.proto, and not money.proto"},
		},
		"copies and other packages are no choice": {
			map[string]string{"shop/order.proto": shortOrder, "shop/money.proto": moneyProto, "a/money.proto": "// Built.\n" + moneyProto, "b/money.proto": other}, nil,
		},
		"an unparsed message of another package": {
			shop("new.proto", `edition = "2024"; package billing; message Order {}`), nil,
		},
	} {
		t.Run(what, func(t *testing.T) {
			typ := mustLoad(t, writeFolder(t, c.files), "protobuf:shop.Order")
			wantJSON(t, typ, paidOrder, paidJSON)
			wantNotes(t, typ, c.notes...)
		})
	}
}

func TestImportsOfAnExtensionThatCouldMeanSeveralFiles(t *testing.T) {
	typ := mustLoad(t, writeFolder(t, map[string]string{
		"stop.proto": stopProto, "money.proto": moneyProto, "old/money.proto": oldMoney,
		"fare.proto": `import "stop.proto"; import "money.proto"; extend rail.Stop { optional shop.Money fare = 100; }`,
	}), "protobuf:rail.Stop")
	wantNotes(t, typ, "use money.proto, and not old/money.proto")
}

func TestConcatenatedDescriptorSets(t *testing.T) {
	older := descriptorSet(t, shop("shop/money.proto", oldMoney), "shop/money.proto", "shop/order.proto")
	dir := writeFolder(t, map[string]string{"all": string(older) + string(descriptorSet(t, shop(), "shop/money.proto", "shop/order.proto"))})
	typ := mustLoad(t, dir+"/all", "protobuf:shop.Order")
	wantJSON(t, typ, paidOrder, paidJSON)
	wantNotes(t, typ, "2 files named shop/money.proto, which differ: nodes use number 2")
}

func TestOwnExtensionWins(t *testing.T) {
	const feed = `package rail; import "stop.proto"; message Feed { optional Stop stop = 1; } extend Stop { optional string note = 100; }`
	const written, json = "\x0a\x07\xa2\x06\x04late", `{"stop":{"[rail.note]":"late"}}`
	alone := mustLoad(t, writeFolder(t, map[string]string{"stop.proto": stopProto, "feed.proto": feed}), "protobuf:rail.Feed")
	for _, other := range []string{
		`package bus; import "stop.proto"; extend rail.Stop { optional int32 bay = 100; }`,
		`package rail; import "stop.proto"; extend Stop { optional int32 note = 101; }`,
		`package bus; import "stop.proto"; import "feed.proto"; extend rail.Stop { optional int32 bay = 100; }`,
	} {
		files := map[string]string{"stop.proto": stopProto, "feed.proto": feed, "bus.proto": other}
		set := writeFolder(t, map[string]string{"all": string(descriptorSet(t, files, "stop.proto", "feed.proto", "bus.proto"))})
		for _, root := range []string{writeFolder(t, files), set + "/all"} {
			typ := mustLoad(t, root, "protobuf:rail.Feed")
			wantJSON(t, typ, written, json)
			if got, err := typ.Encode([]byte(json)); string(got) != written {
				t.Errorf("%s: a publish gives %q, %v", other, got, err)
			}
			wantNotes(t, typ, "bus.proto")
			wantNotes(t, typ, "rail.note has the same number or name")
		}
		if mustLoad(t, writeFolder(t, files), "protobuf:rail.Feed").Digest != alone.Digest {
			t.Errorf("%s changes the digest", other)
		}
	}
}

func TestUnparsedFileThatMayHoldAnExtension(t *testing.T) {
	for text, isNamed := range map[string]bool{
		strings.Replace(trackProto, "101;", "101", 1):                                                       true,
		`edition = "2024"; ` + strings.Replace(trackProto, "optional", "", 1):                               true,
		`edition = "2024"; import "stop.proto"; message Trip { rail.Stop from = 1; }`:                       false,
		`edition = "2024"; import "bus.proto"; message Bus { extensions 1; } extend Bus { int32 bay = 1; }`: false,
	} {
		typ := mustLoad(t, writeFolder(t, map[string]string{"stop.proto": stopProto, "agency.proto": text}), "protobuf:rail.Stop")
		if isNamed {
			wantError(t, errors.Join(typ.Skipped()...), "the extensions of agency.proto are left out", "agency.proto:1:")
		} else {
			wantNotes(t, typ)
		}
	}
}

func TestAvroDefinitionsThatDiffer(t *testing.T) {
	for what, c := range map[string]struct {
		files map[string]string
		notes []string
	}{
		"a farther one is ignored": {
			shop("new/money.avsc", withTip(moneyAvro)),
			[]string{"shop.Money has definitions that differ: nodes read records with money.avsc, and not with new/money.avsc. Publishes use money.avsc"},
		},
		"copies of the topic's file": {
			map[string]string{"a/trip.avsc": tripAvro, "a/money.avsc": withTip(moneyAvro), "b/trip.avsc": tripAvro, "b/money.avsc": moneyAvro},
			[]string{"with a/money.avsc, b/money.avsc. Publishes use b/money.avsc"},
		},
		"versions":                     {shop("trip-next.avsc", withTip(tripAvro)), []string{"with trip-next.avsc, trip.avsc. Publishes use trip.avsc"}},
		"other comments are no choice": {shop("old/trip.avsc", strings.Replace(tripAvro, "wiki", "docs", 1)), nil},
		"a file that nobody needs":     {shop("bus.avsc", `{"name":"Bus",`), []string{"bus.avsc:1: it is not JSON"}},
	} {
		t.Run(what, func(t *testing.T) {
			typ := mustLoad(t, writeFolder(t, c.files), "avro:shop.Trip")
			wantJSON(t, typ, paidTrip, paidJSON)
			wantNotes(t, typ, c.notes...)
		})
	}
}

func TestAvroVersionWithAMistakeStopsTheStart(t *testing.T) {
	for path, text := range map[string]string{"trip-next.avsc": tripAvro + ",", "money-next.avsc": moneyAvro + ","} {
		for _, format := range []string{"avro:shop.Trip", "avro:trip.avsc", "avro:" + path} {
			_, err := loadType(writeFolder(t, shop(path, text)), format)
			wantError(t, err, path, "not JSON")
		}
	}
}
