package main

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/jsontext"
)

// messageFlags are the flags of the commands that publish.
type messageFlags struct {
	asText, asJSON, asB64 bool
	mid                   string
	headers               map[string]string
}

func (m *messageFlags) register(f *flagSet) {
	f.BoolVar(&m.asText, "text", false, "the value is text")
	f.BoolVar(&m.asJSON, "json", false, "the value must be JSON")
	f.BoolVar(&m.asB64, "b64", false, "the value is base64 of the bytes to publish")
	f.StringVar(&m.mid, "mid", "", "message `id` for deduplication; default: a random one")
	m.headers = map[string]string{}
	f.Func("header", "a record header, `name=value`; may be repeated", func(s string) error {
		name, value, ok := strings.Cut(s, "=")
		if !ok || name == "" {
			return fmt.Errorf("%q is not name=value", s)
		}
		_, isRepeated := m.headers[name]
		if isRepeated {
			warn(f.stderr, "only the last header %q counts", name)
		}
		m.headers[name] = value
		return nil
	})
}

// forms returns how many formats of the value are set.
func (m *messageFlags) forms() (n int) {
	for _, set := range []bool{m.asText, m.asJSON, m.asB64} {
		if set {
			n++
		}
	}
	return n
}

func (m *messageFlags) value(s string) (tidewire.Value, error) {
	switch {
	case m.asText:
		return tidewire.Text(s), nil
	case m.asB64:
		b, err := base64.StdEncoding.DecodeString(s)
		if err != nil {
			return tidewire.Value{}, fmt.Errorf("--b64: %w", err)
		}
		return tidewire.Bytes(b), nil
	case json.Valid([]byte(s)) && (m.asJSON || !jsontext.BeginsAsText([]byte(s))):
		return tidewire.JSON(json.RawMessage(s)), nil
	case m.asJSON:
		return tidewire.Value{}, fmt.Errorf("--json: %.100q is not JSON", s)
	default:
		return tidewire.Text(s), nil
	}
}

// warnOfValue warns if an argument without a format probably does not become the record that was meant.
func (m *messageFlags) warnOfValue(w io.Writer, s string) {
	switch {
	case m.forms() > 0:
	case s == "" || s == "null":
		warn(w, "the value %q is not a tombstone: pub --null deletes a key", s)
	case s[0] == '@':
		warn(w, `the value is published as text, and not read as a file: write "$(cat FILE)", or confirm it with --text`)
	case strings.IndexAny(strings.TrimLeft(s, "'\" \t\r\n\ufeff"), "{[") == 0 && !json.Valid([]byte(s)):
		warn(w, "the value is not valid JSON, so it is published as text: check the quotes, or confirm it with --text")
	}
}
