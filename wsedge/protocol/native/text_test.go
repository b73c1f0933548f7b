package native

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
)

// A model's tokens begin with a space, which a JSON parser would drop.
func TestValueThatBeginsWithWhiteSpace(t *testing.T) {
	for value, want := range map[string]string{
		" 12": `"text":" 12"`, " 1.0": `"text":" 1.0"`, " true": `"text":" true"`, " null": `"text":" null"`, ` "no"`: `"text":" \"no\""`,
		"\n12": `"text":"\n12"`, "\t-1": `"text":"\t-1"`, "\r\nfalse": `"text":"\r\nfalse"`, " ": `"text":" "`, " {": `"text":" {"`,
		" {}": `"data": {}`, "\n\t[1]": "\"data\":\n\t[1]", "12": `"data":12`, "1.0": `"data":1.0`, "12\n": "\"data\":12\n", "12 ": `"data":12 `,
	} {
		if got := encode(nil, bridge.Record{Value: []byte(value)}, nil); !strings.HasSuffix(got, ","+want+"}") {
			t.Errorf("%q: got %s, want %s", value, got, want)
		}
	}
	for _, format := range []Format{FormatJSON, FormatSchema} {
		if got := encode(map[string]Format{"t": format}, bridge.Record{Value: []byte(" 12")}, nil); !strings.HasSuffix(got, `,"data": 12}`) {
			t.Errorf("format %d: got %s", format, got)
		}
	}
}
