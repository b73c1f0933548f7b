package schema

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/bufbuild/protocompile/linker"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/jsontext"
)

// A Model describes the JSON that apps get for a schema's values. People read it, and programs
// generate types from it.
type Model struct {
	Root string // the name of the type of the whole value
	// Types are JSON Schemas (draft 7) by name. They refer to each other by ModelRefs and the name.
	Types map[string]json.RawMessage
}

// ModelRefs is where the documents that use a Model have its types.
const ModelRefs = "#/components/schemas/"

// ModelOf describes the values of a schema. If the value's type has no name of its own, it gets the
// given name. A schema may contain anything. What cannot be described is left out, so that the
// description is correct and valid.
func ModelOf(s bridge.Schema, name string) (*Model, error) {
	return contained(func() (*Model, error) { return modelOf(s, "", name, nil) })
}

// modelOf takes the message of a Protobuf schema as messageIn does.
func modelOf(s bridge.Schema, message, name string, extending map[string]linker.File) (m *Model, err error) {
	b := modelBuilder{types: make(map[string]any), made: make(map[string]int), names: make(map[any]string)}
	var root object
	switch s.Type {
	case "", "AVRO", avroNamed:
		t, err := newAvro(s, true)
		if err != nil {
			return nil, err
		}
		root = b.avro(t, 0)
	case "PROTOBUF":
		file, err := compileProtobuf(s, true)
		if err != nil {
			return nil, err
		}
		which, err := messageIn(file, message)
		if err != nil {
			return nil, err
		}
		b.extensions = findExtensions(file, which, extending)
		root = b.message(which)
	case "JSON":
		if root, err = b.document(s, name); err != nil {
			return nil, err
		}
	default:
		return nil, fmt.Errorf("its type is %q: want AVRO, PROTOBUF or JSON", s.Type)
	}
	m = &Model{Types: make(map[string]json.RawMessage, len(b.types)+1)}
	if ref, ok := root["$ref"].(string); ok {
		m.Root = strings.TrimPrefix(ref, ModelRefs)
	} else {
		m.Root = b.free(name)
		b.types[m.Root] = root
	}
	size := 0
	for name, t := range b.types {
		if m.Types[name], err = json.Marshal(t); err != nil {
			return nil, err
		}
		if size += len(m.Types[name]); size > maxModel {
			return nil, errTooLong
		}
		if !json.Valid(m.Types[name]) { // encoding/json can write deeper nesting than it can read
			return nil, errTooDeep
		}
	}
	return m, nil
}

// maxModel is the maximum size of a description, in bytes: it may repeat parts of a schema.
const maxModel = 4 * bridge.MaxSchema

type object = map[string]any

// orderedFields are the properties of an object, in the order of the schema.
type orderedFields []field

type field struct {
	name string
	of   any
}

// MarshalJSON implements json.Marshaler.
func (fs orderedFields) MarshalJSON() ([]byte, error) {
	out := []byte{'{'}
	for i, f := range fs {
		of, err := json.Marshal(f.of)
		if err != nil {
			return nil, err
		}
		if i > 0 {
			out = append(out, ',')
		}
		out = append(append(jsontext.AppendQuoted(out, f.name), ':'), of...)
	}
	return append(out, '}'), nil
}

type modelBuilder struct {
	extensions *extensions // It is nil unless the schema is Protobuf.

	types map[string]any
	made  map[string]int // how many numbered names were derived from a name
	names map[any]string // the name of each described thing
}

// named returns a reference to the type that describes a thing. If there is none yet, describe
// creates it, and it gets the first name that is free.
func (b *modelBuilder) named(of any, describe func() any, names ...string) object {
	name, ok := b.names[of]
	if !ok {
		name = b.free(names...)
		// Reserve the name, because the type may refer to itself.
		b.names[of], b.types[name] = name, object{}
		b.types[name] = describe()
	}
	return object{"$ref": ModelRefs + name}
}

var notInNames = regexp.MustCompile(`[^a-zA-Z0-9_]+`)

// free returns the first free name, or the last name with a number.
func (b *modelBuilder) free(names ...string) string {
	var name string
	for _, name = range names {
		if name = strings.Trim(notInNames.ReplaceAllString(name, "_"), "_"); name != "" && b.types[name] == nil {
			return name
		}
	}
	if name == "" {
		name = "Value"
	}
	for i := max(2, b.made[name]); ; i++ {
		if n := name + strconv.Itoa(i); b.types[n] == nil {
			b.made[name] = i + 1
			return n
		}
	}
}

// orNull describes a value that may also be null.
func orNull(t object) object {
	if kind, ok := t["type"].(string); ok && t["enum"] == nil {
		t["type"] = []string{kind, "null"}
		return t
	}
	return object{"anyOf": []any{t, object{"type": "null"}}}
}

// withDoc adds the documentation from the schema.
func withDoc(t object, doc string) object {
	if doc = strings.TrimSpace(doc); doc != "" {
		t["description"] = doc
	}
	return t
}
