package main

import (
	"encoding/json"
	"io"
	"reflect"
	"strings"
	"testing"

	tidewire "github.com/tidewire/tidewire/clients/go"
)

func TestPubNamesBrokenLines(t *testing.T) {
	_, vars := cluster(t, 1)
	for _, tc := range []struct {
		flag, input    string
		acks, warnings int
		want           string
	}{
		{"", "{\"id\":1}\n{\"id\":2}\n{\"id\":3,}\n", 3, 1, "line 3 is not valid JSON"},
		{"", "{\"id\":1,}\n", 1, 1, "line 1 is not valid JSON"},
		{"", "{\n\"id\": 1\n}\n\nConnection closed\n", 2, 1, "line 5 is not valid JSON"},
		{"", "[1,]\n[2]\n[3]\n", 3, 1, "line 2 is JSON, but line 1 was not"},
		{"", "{}\nnull\n", 2, 1, `line 2: the value "null" is not a tombstone`},
		{"", strings.Repeat("{a}\n", 12), 12, 11, "first 10 of 12"},
		{"", "[12:00] started\n\n7\ndone\n", 4, 0, ""},
		{"", "{}\n7\n\"text\"\n", 3, 0, ""},
		{"", "It\n 12\n null\n", 3, 0, ""},
		{"", "{}\n 12\n", 2, 1, "line 2 begins with white space"},
		{"--text", "{}\n{a}\nnull\n", 3, 0, ""},
	} {
		r := startCmd(t, vars, strings.NewReader(tc.input), strings.Fields("pub /t/k - "+tc.flag)...)
		r.wait(t, exitOK)
		out, said := r.out.String(), r.err.String()
		if strings.Count(out, "\n") != tc.acks || strings.Count(said, "warning:") != tc.warnings || !strings.Contains(said, tc.want) {
			t.Errorf("%q %s\nout: %s\nerr: %s", tc.input, tc.flag, out, said)
		}
	}
}

// A line that was cut off looks like the start of indented JSON. It used to swallow all later lines of an endless input.
func TestPubStopsSoonAfterALineThatIsCutOff(t *testing.T) {
	_, vars := cluster(t, 1)
	in, producer := io.Pipe()
	defer producer.Close()
	r := startCmd(t, vars, in, "pub", "/t/k", "-")
	_, err := io.WriteString(producer, "{\"id\":1}\n{\"id\":\n{\"id\":3}\n{\"id\":4}\n{\"id\":5}\n")
	if err != nil {
		t.Fatal(err)
	}
	r.wait(t, exitFailed)
	if strings.Count(r.out.String(), "\n") != 1 || !strings.Contains(r.err.String(), "begins in line 2") {
		t.Errorf("out: %s\nerr: %s", r.out.String(), r.err.String())
	}
}

func TestValueThatBeginsWithWhiteSpaceIsText(t *testing.T) {
	for _, tc := range []struct {
		flags messageFlags
		value string
		want  tidewire.Value
	}{
		{messageFlags{}, " 12", tidewire.Text(" 12")},
		{messageFlags{}, ` "no"`, tidewire.Text(` "no"`)},
		{messageFlags{}, " [1]", tidewire.JSON(json.RawMessage(" [1]"))},
		{messageFlags{}, "12\n", tidewire.JSON(json.RawMessage("12\n"))},
		{messageFlags{asJSON: true}, " 12", tidewire.JSON(json.RawMessage(" 12"))},
	} {
		if got, err := tc.flags.value(tc.value); err != nil || !reflect.DeepEqual(got, tc.want) {
			t.Errorf("%q: %v, %v", tc.value, got, err)
		}
	}
}

func TestWarnsOfBrokenJSONAfterInvisibleCharacters(t *testing.T) {
	for _, value := range []string{"\n\t{a:1}", "\ufeff{\"a\":1}", `"{"a":1}"`} {
		var said strings.Builder
		new(messageFlags).warnOfValue(&said, value)
		if !strings.Contains(said.String(), "not valid JSON") {
			t.Errorf("%q: %q", value, said.String())
		}
	}
}

func TestTokenWarnsOfAClaimThatLooksLikeJSON(t *testing.T) {
	vars := map[string]string{secretVariable: strings.Repeat("k", 32)}
	for claim, warns := range map[string]bool{`teams=["a","b"]`: true, `org={"id":1}`: true, "customer=42": false, "name=[draft]": false} {
		r := startCmd(t, vars, nil, "token", "-user", "anna", "-claim", claim)
		r.wait(t, exitOK)
		if strings.Contains(r.err.String(), "is a text") != warns {
			t.Errorf("%s: %q", claim, r.err.String())
		}
	}
}
