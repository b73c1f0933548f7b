// Package fields is the one language in which filters, mappings and TIDEWIRE_FIELDS name the parts
// of a record, and their one idea of a number, a time and a JSON text. It also cuts values and their
// schemas down to a list of names.
package fields

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/jsontext"
)

// A Part is the part of a record that a name is in.
type Part uint8

// The parts.
const (
	Value Part = iota
	Key
	Header
	Subject
)

// Each is the step of a path that stands for every element of an array.
const Each = "[*]"

// A Name names a part of a record, or a field in it.
type Name struct {
	In Part
	// Path has the names of fields and Each, the outermost first. It is empty for the whole key and
	// the subject. For a header it is the header's name.
	Path []string
}

// extensionName matches the name of a Protobuf extension in JSON. It has dots, so a path has it in quotes.
var extensionName = regexp.MustCompile(`^\[\w+(\.\w+)+\]$`)

// Parse reads a name: total, who.city or items[*].sku for fields of the value, key or key.id,
// header.NAME, or subject. value.key is the value's field key. A step with dots in it has
// quotes, as in labels."app.name". The error says what would be right.
func Parse(text string) (Name, error) {
	n := Name{In: Value}
	first, rest, dotted := strings.Cut(text, ".")
	switch {
	case text == "key":
		return Name{In: Key}, nil
	case text == "subject":
		return Name{In: Subject}, nil
	case first == "header" && rest != "":
		return Name{Header, []string{rest}}, nil
	case first == "header", first == "headers" && dotted:
		return n, fmt.Errorf("write header.NAME for a header, value.%s for a field of the value", text)
	case first == "key"+Each, first == "value"+Each:
		return n, fmt.Errorf("only fields have elements: write value.%s for a field of the value that is called so", text)
	case text == "value":
		return n, fmt.Errorf("value needs a name: write value.NAME for a field of the value, value.value if it is called value")
	case first == "key":
		n.In = Key
	case first != "value":
		rest = text
	}
	for _, name := range splitSteps(rest) {
		arrays := 0
		for ; strings.HasSuffix(name, Each); arrays++ {
			name = strings.TrimSuffix(name, Each)
		}
		if name == "" || strings.ContainsAny(name, "[]") && !extensionName.MatchString(name) {
			return n, fmt.Errorf("%.80q is not a field: write names with dots between them, and [*] for the elements of an array, as in items[*].sku. A name with a dot in it needs quotes: \"log.level\"", text)
		}
		n.Path = append(append(n.Path, name), slices.Repeat([]string{Each}, arrays)...)
	}
	return n, nil
}

// byteOrderMark is what some editors write at the start of a file. It is not JSON, but parsers may
// ignore it (RFC 8259, section 8.1).
var byteOrderMark = []byte("\ufeff")

// JSON returns the JSON of a key or value without a byte-order mark and the spaces around it, or nil
// if it is not JSON.
func JSON(text []byte) []byte {
	if text = bytes.TrimPrefix(text, byteOrderMark); !jsontext.Valid(text) {
		return nil
	}
	return bytes.TrimSpace(text)
}
