package format

import (
	"encoding/json"
	"strings"
	"testing"
)

var guesses = map[string]string{
	`{"before":null,"after":{"id":1},"op":"c"}`:                         Debezium,
	`{"after":"{}","source":{"connector":"mongodb"}}`:                   MongoDB,
	`{"schema":{},"payload":{"before":{"id":1},"after":null,"op":"d"}}`: Debezium,
	`{"after.id":1,"source.connector":"mysql","op":"c"}`:                Debezium,
	` {"id":1,"__deleted":"false"}`:                                     Debezium,
	`{"schema":{"type":"struct"},"payload":{"id":1}}`:                   Connect,
	`{"schema":null,"payload":1}`:                                       Connect,
	`{"schema":"order/v2","payload":{"id":1}}`:                          "",
	`{"before":{"n":1},"after":{"n":2},"op":"rename","source":"web"}`:   "",
	`{"op":"c"}`:           "",
	`{"after":{},"op":"c"`: "",
	``:                     "",
}

func TestGuess(t *testing.T) {
	for value, want := range guesses {
		if got := Guess([]byte(value)); got != want {
			t.Errorf("%s: %q, want %q", value, got, want)
		}
	}
}

func FuzzGuess(f *testing.F) {
	for value := range guesses {
		f.Add(value)
	}
	f.Fuzz(func(t *testing.T, value string) {
		if got := Guess([]byte(value)); got != "" && !json.Valid([]byte(strings.TrimPrefix(value, "\ufeff"))) {
			t.Errorf("%q is not JSON, and looks like %s", value, got)
		}
	})
}
