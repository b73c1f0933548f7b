package schema

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/jsontext"
)

// Schemas are parsed as leniently as by Avro's Java library and by the registries, because such
// schemas are in use: parts that are not needed to decode a value may be anything. So no library
// checks them here. An invalid part becomes an avroUnknown, and only values that use it fail.

// newAvro returns the type of a schema, with the schemas that it refers to. If writes is set, it
// also encodes the default values.
func newAvro(s bridge.Schema, writes bool) (*avroType, error) {
	b := avroBuilder{named: make(map[string]*avroType)}
	for _, r := range s.References {
		if _, err := b.parse(r.Text); err != nil {
			return nil, fmt.Errorf("the schema %q that it refers to: %w", r.Name, err)
		}
	}
	root, err := b.parse(s.Text)
	if err == nil && root.kind == avroUnknown {
		err = root.unknown()
	}
	if err != nil {
		return nil, err
	}
	if s.Type == avroNamed {
		b.nameUnions()
	}
	if writes {
		b.defaults(s.Text)
	}
	return root, nil
}

type avroBuilder struct {
	named   map[string]*avroType // by full name; avroUnknown until it is defined
	records []*avroType
	unions  []*avroType
}

func (b *avroBuilder) parse(text string) (*avroType, error) {
	d := json.NewDecoder(bytes.NewReader(jsontext.BlankComments(text)))
	d.UseNumber()
	var n any
	if err := d.Decode(&n); err != nil {
		return nil, fmt.Errorf("it is not JSON: %w", err)
	}
	return b.build(n, "", 0), nil
}

func newType(kind avroKind, name string) *avroType {
	return &avroType{kind: kind, base: kind, name: name}
}

// invalidType returns the type for an invalid or unknown part.
func invalidType(what string) *avroType { return newType(avroUnknown, what) }

var avroPrimitives = map[string]avroKind{
	"null": avroNull, "boolean": avroBoolean, "int": avroInt, "long": avroLong,
	"float": avroFloat, "double": avroDouble, "bytes": avroBytes, "string": avroString,
}

// build returns the type of a part of a schema. Names in it are looked up in the namespace first.
func (b *avroBuilder) build(n any, space string, depth int) *avroType {
	if depth > maxAvroDepth {
		return invalidType("a type that is nested too deeply")
	}
	switch n := n.(type) {
	case string:
		if kind, ok := avroPrimitives[n]; ok {
			return newType(kind, n)
		}
		return b.find(n, space)
	case []any:
		t := newType(avroUnion, "union")
		b.unions = append(b.unions, t)
		for _, branch := range n {
			t.branches = append(t.branches, b.build(branch, space, depth+1))
		}
		return t
	case map[string]any:
		return b.object(n, space, depth)
	}
	return invalidType(fmt.Sprint(n))
}

func (b *avroBuilder) object(n map[string]any, space string, depth int) *avroType {
	of, _ := n["type"].(string)
	switch of {
	case "array":
		t := newType(avroArray, of)
		t.elements = b.build(n["items"], space, depth+1)
		return t
	case "map":
		t := newType(avroMap, of)
		t.elements = b.build(n["values"], space, depth+1)
		return t
	case "record", "error", "enum", "fixed":
	default:
		t := b.build(n["type"], space, depth+1)
		if _, own := avroPrimitives[t.name]; own {
			t.logical(t.name, n)
		}
		return t
	}
	t, space := b.define(n, space)
	t.doc, _ = n["doc"].(string)
	switch of {
	case "enum":
		t.kind = avroEnum
		symbols, _ := n["symbols"].([]any)
		for _, symbol := range symbols {
			t.symbols = append(t.symbols, string(jsontext.AppendQuoted(nil, fmt.Sprint(symbol))))
		}
	case "fixed":
		var ok bool
		if t.size, ok = wholeNumber(n["size"]); !ok || t.size < 0 {
			t.name += " without a size"
			return t
		}
		t.kind = avroFixed
	default:
		fields, ok := n["fields"].([]any)
		if !ok {
			t.name += " without fields"
			return t
		}
		t.kind = avroRecord // set before its fields are built, because they may refer to this type
		b.records = append(b.records, t)
		t.byName = make(map[string]int, len(fields))
		for i, f := range fields {
			t.byName[b.field(t, f, space, depth)] = i
		}
	}
	t.base = t.kind
	t.logical(of, n)
	return t
}

// field adds a field to a record, and returns its name.
func (b *avroBuilder) field(t *avroType, n any, space string, depth int) string {
	f, _ := n.(map[string]any)
	field := avroField{avroType: b.build(f["type"], space, depth+1)}
	field.plain, _ = f["name"].(string)
	field.about, _ = f["doc"].(string)
	if len(t.fields) > 0 {
		field.name = ","
	}
	field.name += string(append(jsontext.AppendQuoted(nil, field.plain), ':'))
	if v, ok := f["default"]; ok {
		field.byDefault, _ = json.Marshal(v)
	}
	t.fields = append(t.fields, field)
	return field.plain
}

// find returns the type with a name. The type may be defined later, as in Java.
func (b *avroBuilder) find(name, space string) *avroType {
	full := name
	if space != "" && !strings.Contains(name, ".") {
		full = space + "." + name
	}
	for _, name := range []string{full, name} {
		if t := b.named[name]; t != nil && t.kind != avroUnknown {
			return t
		}
	}
	if b.named[full] == nil {
		b.named[full] = invalidType(full)
	}
	return b.named[full]
}

// define returns the type for a definition, and the namespace for the names in it.
func (b *avroBuilder) define(n map[string]any, space string) (*avroType, string) {
	name, _ := n["name"].(string)
	if own, ok := n["namespace"].(string); ok {
		space = own
	}
	if i := strings.LastIndexByte(name, '.'); i >= 0 {
		space = name[:i]
	} else if space != "" {
		name = space + "." + name
	}
	t := b.named[name]
	if t == nil || t.kind != avroUnknown {
		t = invalidType(name)
		b.named[name] = t
	}
	return t, space
}

// logical applies a logical type. As in Java, it is ignored if it does not fit its base type. A
// decimal needs no precision to be decoded. Databases have decimals whose scale is negative or
// exceeds the precision.
func (t *avroType) logical(of string, n map[string]any) {
	logical, _ := n["logicalType"].(string)
	kind, ok := avroLogical[of+" "+logical]
	switch kind {
	case avroDecimal, avroFixedDecimal:
		t.precision, _ = wholeNumber(n["precision"])
		if scale, given := n["scale"]; given {
			t.scale, ok = wholeNumber(scale)
		}
		ok = ok && max(t.scale, -t.scale) <= maxScale && t.size <= maxDecimal
	case avroUUID:
		ok = t.size == 16
	}
	if ok {
		t.kind = kind
		return
	}
	name, _ := n["connect.name"].(string)
	parameters, _ := n["connect.parameters"].(map[string]any)
	t.connect = connectNamed(name, parameters["scale"])
}

// wholeNumber returns a whole number, which some tools write as text.
func wholeNumber(v any) (int, bool) {
	text, ok := v.(string)
	if number, is := v.(json.Number); is {
		text, ok = number.String(), true
	}
	n, err := strconv.Atoi(text)
	return n, ok && err == nil && int(int32(n)) == n
}

// defaults encodes the defaults of all fields. An invalid default is ignored.
func (b *avroBuilder) defaults(text string) {
	w := avroWriter{plain: true, budget: forPublish([]byte(text))}
	w.budget.time = 0 // the result must not depend on how busy the node is
	for _, t := range b.records {
		for i := range t.fields {
			if f := &t.fields[i]; f.byDefault != nil {
				var err error
				f.inPlace, err = w.write(nil, f.avroType, f.byDefault, 0)
				f.hasDefault = err == nil
			}
		}
	}
}
