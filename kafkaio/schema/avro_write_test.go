package schema

import (
	"encoding/hex"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tidewire/tidewire/bridge"
)

const (
	money   = `{"type":"bytes","logicalType":"decimal","precision":10,"scale":2}`
	events  = `["null",{"type":"record","name":"shop.Created","fields":[{"name":"id","type":"int"},{"name":"by","type":"string","default":""}]},{"type":"record","name":"shop.Paid","fields":[{"name":"id","type":"int"}]},{"type":"record","name":"shop.Sent","fields":[{"name":"id","type":"int"}]}]`
	date    = `{"type":"int","logicalType":"date"}`
	millis  = `{"type":"long","logicalType":"timestamp-millis"}`
	oracles = `{"type":"bytes","logicalType":"decimal","precision":5,"scale":-2}`
)

// A published value keeps its exact meaning, or is refused.
func TestPublishedAvroIsWhatWasMeant(t *testing.T) {
	for _, c := range []struct{ schema, published, want string }{ // want: the bytes, or "!" and the error
		{money, `"12.5"`, "0404e2"}, {money, `12.5`, "0404e2"}, {money, `"-0.01"`, "02ff"},
		{money, `""`, "!want a decimal"}, {money, `"-"`, "!"}, {money, `"."`, "!"}, {money, `"5."`, "!"}, {money, `".5"`, "!"}, {money, `"1_0"`, "!"},
		{money, `" 1"`, "!"}, {money, `"+1"`, "!"}, {money, `"007"`, "!"}, {money, `"12.505"`, "!"}, {money, `"123456789.00"`, "!"},
		{money, `1.25E+1`, "0404e2"}, {money, `0E-8`, "0200"}, {money, `1e-3`, "!"}, {money, `1e700`, "!"}, {money, `1e99999999`, "!"},
		{oracles, `"1200"`, "020c"}, {oracles, `1.2e3`, "020c"}, {oracles, `"1250"`, "!"},
		// In a union, text stays text if there is a string, and a number gets the first number type
		// that can hold it exactly.
		{`["null","long","string"]`, `"42"`, "04043432"}, {`["null","long","string"]`, `42`, "0254"}, {`["null","long"]`, `"42"`, "0254"},
		{`["null",` + money + `,"string"]`, `"12.50"`, "040a31322e3530"}, {`["double","string"]`, `"NaN"`, "02064e614e"},
		{`[{"type":"int","logicalType":"date"},"string"]`, `"2023-11-14"`, "0214323032332d31312d3134"},
		{`["double","long"]`, `12345678901234567`, "028eaedad68b95ee2b"}, {`["float","double"]`, `0.123456789`, "025f633937dd9abf3f"},
		{`[` + money + `,"double"]`, `1.5`, "02000000000000f83f"}, {`["int","double"]`, `2147483648`, "02000000000000e041"},
		{`["null","double"]`, `{"double":1.5}`, "02000000000000f83f"}, {`["null",` + money + `,"string"]`, `{"bytes":"12.50"}`, "020404e2"},
		// One object may fit several records of a union.
		{events, `{"id":1,"by":"x"}`, "02020278"}, {events, `{"id":1}`, "!it may be shop.Paid or shop.Sent"}, {events, `{"shop.Sent":{"id":1}}`, "0602"},
		{events, `{"shop.Created":{"id":1}}`, "020200"}, {events, `{"of":1}`, "!want a value that matches one"},
		{`["string",{"type":"record","name":"o","fields":[{"name":"e","type":` + events + `}]},{"type":"array","items":"int"}]`, `{"e":{"id":1}}`, "!e: it may be shop.Paid"},
		// Apps get each of these, so they can publish it.
		{`["long","double"]`, `-0`, "020000000000000080"}, {`"double"`, `"NaN"`, "000000000000f87f"}, {`"float"`, `"NaN"`, "0000c07f"},
		{money, `"-1.28"`, "0280"}, {`[{"type":"string","logicalType":"uuid"},"bytes"]`, `"AP8="`, "020400ff"},
		{date, `"5881580-07-11"`, "feffffff0f"}, {date, `"-5877641-06-23"`, "ffffffff0f"},
		{date, `"5881580-07-12"`, "!want a date"}, {date, `"10100-02-29"`, "!"}, {date, `"010000-01-01"`, "!"}, {date, `"-1-01-01"`, "!"}, {date, `""`, "!"},
		{millis, `"292278994-08-17T07:12:55.807Z"`, "feffffffffffffffff01"}, {millis, `"-292275055-05-16T16:47:04.192Z"`, "ffffffffffffffffff01"},
		{millis, `"292278994-08-17T07:12:55.808Z"`, "!want a time"}, {millis, `"2000000000-01-01T00:00:00Z"`, "!"},
		{`[{"type":"map","values":"int"},{"type":"record","name":"o","fields":[{"name":"id","type":"int"}]}]`, `{"id":1}`, "0202"},
		// Values that the type cannot hold.
		{`"int"`, `2147483648`, "!want a whole number of 32 bits"}, {`"long"`, `9223372036854775808`, "!"}, {`"long"`, `"007"`, "!"}, {`"long"`, `"+7"`, "!"},
		{`"float"`, `1e39`, "!want a number that a float can hold"}, {`"float"`, `16777217`, "!"}, {`"float"`, `1e-50`, "!"}, {`"float"`, `0.1`, "cdcccc3d"},
		{`"double"`, `12345678901234567`, "!want a number that a double can hold"}, {`"double"`, `1152921504606847000`, "000000000000b043"}, {`"double"`, `0e5`, "0000000000000000"},
		{`{"type":"int","logicalType":"time-millis"}`, `"24:00:00.000"`, "!want a time"}, {`{"type":"int","logicalType":"time-millis"}`, `86400000`, "!"},
		{`{"type":"int","logicalType":"time-millis"}`, `"00:00:00.0015"`, "!"}, {`{"type":"long","logicalType":"time-micros"}`, `"00:00:00.0000000001"`, "!"},
		{`{"type":"long","logicalType":"timestamp-nanos"}`, `"9999-12-31T00:00:00Z"`, "!want a time such as"},
		{`{"type":"long","logicalType":"timestamp-nanos"}`, `"2262-04-11T23:47:16.854775807Z"`, "feffffffffffffffff01"},
		{`{"type":"long","logicalType":"timestamp-nanos"}`, `"1677-09-21T00:12:43.145224192Z"`, "ffffffffffffffffff01"},
		{`{"type":"long","logicalType":"timestamp-nanos"}`, `"1677-09-21T00:12:43.145224191Z"`, "!"},
		{`{"type":"string","logicalType":"uuid"}`, `"x"`, "!want a UUID"}, {`{"type":"fixed","name":"u","size":16,"logicalType":"uuid"}`, `"000102030405-0607-0809-0a0b0c0d0e0f"`, "!"},
		{`{"type":"fixed","name":"f","size":2}`, `"AP8="`, "00ff"}, {`{"type":"fixed","name":"f","size":2}`, `"AP9="`, "!"}, {`"bytes"`, `"AP\n8="`, "!want Base64"},
		{`{"type":"fixed","name":"f","size":12,"logicalType":"duration"}`, `"P1D"`, "!want Base64"},
		{`{"type":"enum","name":"e","symbols":["A","B"],"default":"A"}`, `"C"`, "!want one of"}, {`"string"`, "\"\xff\"", "!want text"}, {`"string"`, `"\ud800"`, "!want text"},
		{`{"type":"map","values":"int"}`, "{\"\xff\":1}", "!want UTF-8 as a key"},
	} {
		s := bridge.Schema{Text: `{"type":"record","name":"r","fields":[{"name":"a","type":` + c.schema + `}]}`}
		value, err := writerFor(t, s)([]byte(`{"a":` + c.published + `}`))
		why, refused := strings.CutPrefix(c.want, "!")
		if refused && (!errors.As(err, new(*mismatchError)) || !strings.HasPrefix(strings.Replace(err.Error(), "a.", "a: ", 1), "a: "+why)) || !refused && (err != nil || hex.EncodeToString(value) != c.want) {
			t.Errorf("%s %s: %x %v, want %s", c.schema, c.published, value, err, c.want)
		}
	}
}

// The time to encode nested unions must not multiply with each level. Before, each level took three
// times as long, even if the value fits.
func TestNestedUnionsTakeNoTime(t *testing.T) {
	s := bridge.Schema{Text: `{"type":"record","name":"a","fields":[{"name":"x","type":["null","int","a",{"type":"record","name":"b","fields":[
		{"name":"x","type":["null","a","b"]},{"name":"y","type":"int"}]},{"type":"record","name":"c","fields":[{"name":"x","type":["null","a","b","c"]},{"name":"z","type":"int"}]}]}]}`}
	deep := strings.Repeat(`{"x":`, 100) + "1" + strings.Repeat("}", 100)
	write, reader := writerFor(t, s), readerOf(t, s)
	// The clock stands still, so only the budget's steps count, and not how busy the machine is.
	synctest.Test(t, func(t *testing.T) {
		value, err := write([]byte(deep))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := reader.AppendJSON(nil, value); err != nil || string(got) != deep {
			t.Errorf("%s %v", got, err)
		}
	})
}
