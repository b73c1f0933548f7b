package schema

import (
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
)

const wholeDecimal = `{"type":"bytes","logicalType":"decimal","precision":10,"scale":0}`

// Without a length, the ids from 512 to 767 start with what looks like a length of one byte.
func TestBareDecimalIsNeverReadAsAnother(t *testing.T) {
	const ofConnect = `{"type":"bytes","connect.name":"org.apache.kafka.connect.data.Decimal","connect.parameters":{"scale":"0"}}`
	for _, text := range []string{wholeDecimal, ofConnect} {
		r := readerOf(t, bridge.Schema{Text: text})
		with := r.(port.DecimalReader).ForLength(port.DecimalWithLength)
		without := r.(port.DecimalReader).ForLength(port.DecimalWithoutLength)
		for id := -1000; id <= 1000; id++ {
			digits := []byte{byte(id >> 8), byte(id)}
			if id == int(int8(id)) {
				digits = digits[1:]
			}
			check := func(r port.ValueReader, value []byte, isAmbiguous bool) {
				t.Helper()
				got, err := r.(port.RowReader).AppendRow([]byte("id "), value)
				if isAmbiguous && !errors.Is(err, errAmbiguousDecimal) || !isAmbiguous && string(got) != fmt.Sprintf(`id "%d"`, id) {
					t.Fatalf("%s: %d, written as %x, is read as %s, %v", text, id, value, got, err)
				}
			}
			sized := append([]byte{byte(2 * len(digits))}, digits...)
			check(without, digits, false)
			check(with, sized, false)
			check(r, digits, 512 <= id && id <= 767)
			check(r, sized, true)
		}
		if got, err := r.(port.RowReader).AppendRow(nil, nil); !errors.Is(err, errNoDigits) {
			t.Errorf("%s: no bytes are read as %s, %v", text, got, err)
		}
	}
	for _, value := range []string{"\x04\x0f\xda\x04", "\x08\x04\x0f\xda\x04"} {
		if got, err := readerOf(t, bridge.Schema{Text: bigDecimal}).AppendJSON(nil, []byte(value)); string(got) != `"40.58"` {
			t.Errorf("the big-decimal %x is read as %s, %v", value, got, err)
		}
	}
	for _, text := range []string{bigDecimal, `"bytes"`, `["null",` + wholeDecimal + `]`} {
		if readerOf(t, bridge.Schema{Text: text}).(port.DecimalReader).ForLength(port.DecimalWithLength) != nil {
			t.Errorf("%s asks for a setting", text)
		}
	}
}

func TestLengthOfAPublishedDecimalIsRemovedOnce(t *testing.T) {
	for _, c := range []struct{ schema, published, want string }{ // Without want, the value must stay as it is.
		{wholeDecimal, "022a", `"42"`}, {wholeDecimal, "04022a", `"554"`}, {wholeDecimal, "0200", `"0"`},
		{wholeDecimal, "0280", `"-128"`}, {wholeDecimal, "040080", `"128"`}, {bigDecimal, "08040fda04", `"40.58"`},
		{wholeDecimal, "2a", ""}, {wholeDecimal, "00", ""}, {wholeDecimal, "022a00", ""}, {wholeDecimal, "", ""},
		{`"bytes"`, "022a", ""}, {`"string"`, "022a", ""}, {`["null",` + wholeDecimal + `]`, "0200", ""},
	} {
		r := readerOf(t, bridge.Schema{Text: c.schema})
		published, _ := hex.DecodeString(c.published)
		bare := r.(port.DecimalReader).WithoutLength(published)
		if (bare == nil) != (c.want == "") {
			t.Errorf("%s: %s becomes %x", c.schema, c.published, bare)
		}
		if bare == nil {
			continue
		}
		if got, err := r.AppendJSON(nil, bare); string(got) != c.want {
			t.Errorf("%s: %s is read as %s, %v, want %s", c.schema, c.published, got, err, c.want)
		}
		if again := r.(port.DecimalReader).WithoutLength(bare); again != nil {
			t.Errorf("%s: %s becomes %x, and then %x", c.schema, c.published, bare, again)
		}
	}
}

func TestBareDecimalIsNotPublished(t *testing.T) {
	for text, isRefused := range map[string]bool{wholeDecimal: true, bigDecimal: true, `["null",` + wholeDecimal + `]`: false} {
		synctest.Test(t, func(t *testing.T) {
			answers := &registryAnswers{newest: map[string]any{"id": 1, "schema": `"string"`}}
			r := answers.client(t, nil)
			publishBoth(t, r, `"42"`, "42") // Nodes must not keep using this schema.
			answers.register(map[string]any{"id": 2, "schema": text})
			for _, err := range publishBoth(t, r, `"42"`, "42") {
				saysWhatToDo := errors.As(err, new(*bridge.SchemaError)) && strings.Contains(err.Error(), "put the decimal into a record")
				if isRefused && !saysWhatToDo || !isRefused && err != nil {
					t.Errorf("%s: %v", text, err)
				}
			}
		})
	}
}

func TestDecimalOfASchemaFileKeepsItsLength(t *testing.T) {
	plain, err := NewPlain(bridge.Schema{Text: wholeDecimal}, false)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := plain.EncodeKey([]byte("42")); string(got) != "\x02\x2a" {
		t.Errorf("the key 42 is written as %x, %v", got, err)
	}
}
