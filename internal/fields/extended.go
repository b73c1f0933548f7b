package fields

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"strconv"
	"time"
	"uuid"

	"github.com/tidewire/tidewire/internal/jsontext"
)

// MongoDB's Extended JSON wraps the types that JSON lacks in objects, such as {"$oid":"65f0…"}. Debezium
// writes its first version in documents, and its second in keys.

// Unwrap returns the text or number, as JSON, that an object of Extended JSON stands for. It returns any
// other valid value as it is. value may be empty.
func Unwrap(value []byte) []byte {
	if !IsWrapper(value) {
		return value
	}
	var plain []byte
	switch names, first, second := twoFields(value); names {
	case `"$oid"`, `"$numberDecimal"`, `"$uuid"`, `"$symbol"`:
		if first[0] == '"' {
			plain = first
		}
	case `"$numberInt"`, `"$numberLong"`, `"$numberDouble"`:
		plain = plainNumber(first)
	case `"$date"`:
		plain = plainDate(first)
	case `"$binary""$type"`:
		plain = plainBinary(first, second)
	case `"$binary"`:
		if names, data, subtype := twoFields(first); names == `"base64""subType"` {
			plain = plainBinary(data, subtype)
		}
	}
	if plain == nil {
		return value
	}
	return plain
}

// IsWrapper reports whether JSON begins like an object of Extended JSON.
func IsWrapper(json []byte) bool {
	return len(json) > 0 && json[0] == '{' && bytes.HasPrefix(json[jsontext.SkipSpace(json, 1):], []byte(`"$`))
}

// twoFields returns the quoted names of an object with one or two fields, and their values. For any
// other value names is empty.
func twoFields(value []byte) (names string, first, second []byte) {
	if value[0] != '{' {
		return "", nil, nil
	}
	_ = jsontext.EachField(value, func(name, of []byte) error {
		names += string(name)
		switch {
		case first == nil:
			first = of
		case second == nil:
			second = of
		default:
			names = ""
			return errStop
		}
		return nil
	})
	return names, first, second
}

// content returns the text of a JSON string, and nil for other values.
func content(value []byte) (text []byte) {
	if value[0] == '"' {
		text, _ = jsontext.AppendUnquoted(nil, value)
	}
	return text
}

func plainNumber(quoted []byte) []byte {
	text := content(quoted)
	switch string(text) {
	case "NaN", "Infinity", "-Infinity":
		return quoted
	}
	if _, ok := ParseNumber(text); !ok || !jsontext.Valid(text) {
		return nil
	}
	return text
}

// plainDate reads milliseconds since 1970, which may be wrapped as a long, or an ISO time.
func plainDate(value []byte) []byte {
	if names, long, _ := twoFields(value); names == `"$numberLong"` {
		value = plainNumber(long)
	}
	millis, err := strconv.ParseInt(string(value), 10, 64)
	at := time.UnixMilli(millis)
	if err != nil {
		at, err = time.Parse(`"`+time.RFC3339+`"`, string(value))
	}
	if err != nil {
		return nil
	}
	return at.UTC().AppendFormat(nil, `"2006-01-02T15:04:05.000Z"`)
}

// plainBinary gives a UUID its usual form, and other bytes as hexadecimal digits: Base64 has slashes,
// which no part of a subject may have.
func plainBinary(data, subtype []byte) []byte {
	b, err := base64.StdEncoding.AppendDecode(nil, content(data))
	switch {
	case err != nil || data[0] != '"':
		return nil
	case len(b) == 16 && (string(subtype) == `"04"` || string(subtype) == `"4"`):
		return fmt.Appendf(nil, `"%s"`, uuid.UUID(b))
	}
	return fmt.Appendf(nil, `"%x"`, b)
}
