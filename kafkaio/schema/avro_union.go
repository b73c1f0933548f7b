package schema

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/internal/jsontext"
)

// union encodes a value as one of several types:
//
//   - A JSON string is encoded as a string if the union has that type, whatever else it could be.
//   - Otherwise a type whose own JSON form matches the value exactly is preferred, and then the
//     first type that accepts the value.
//     A string with the logical type uuid takes only UUIDs.
//   - An object that fits two records is ambiguous, and refused. One that fits a record and a map is
//     the record, unless the union names its records.
//   - The value may name its type, as in Avro's own JSON: {"string":"x"}.
func (w *avroWriter) union(dst []byte, t *avroType, json []byte, depth int) ([]byte, error) {
	if t.namesRecords && json[0] == '{' && !w.plain {
		if err := w.spend(len(json)/stepBytes, len(json)); err != nil { // it is copied
			return dst, err
		}
		if i, rest := t.typed(json); i >= 0 {
			out, err := w.branch(dst, t, i, rest, depth)
			if theMap := slices.IndexFunc(t.branches, isMap); err != nil && theMap >= 0 { // A map may have any key.
				if asMap, mapErr := w.branch(dst, t, theMap, json, depth); mapErr == nil {
					return asMap, nil
				}
			}
			return out, err
		}
	}
	values, only := 0, -1
	for i, b := range t.branches {
		if b.base == avroString && json[0] == '"' && !w.plain && !w.key {
			if out, err := w.branch(dst, t, i, json, depth); err == nil || b.kind != avroTextUUID {
				return out, err
			}
		}
		if b.kind != avroNull {
			values, only = values+1, i
		}
	}
	if values == 1 && string(json) != "null" {
		out, err := w.branch(dst, t, only, json, depth)
		if err == nil || json[0] != '{' || w.exact {
			return out, err
		}
		if named, ok := w.named(dst, t, json, depth); ok {
			return named, nil
		}
		return dst, err
	}
	exact := w.exact
	defer func() { w.exact = exact }()
	for _, w.exact = range []bool{true, false} {
		skipsExactPass, skipsInexactPass := w.plain || w.key, exact
		if w.exact && skipsExactPass || !w.exact && skipsInexactPass {
			continue
		}
		out, fits, err := w.first(dst, t, json, depth)
		if fits || err != nil {
			return out, err
		}
	}
	if !exact && json[0] == '{' {
		if named, ok := w.named(dst, t, json, depth); ok {
			return named, nil
		}
	}
	return dst, want("a value that matches one of the schema's types", json)
}

func isMap(t *avroType) bool { return t.kind == avroMap }

// errEither: a value, or a part of it, fits two types.
type errEither struct{ error }

func (e errEither) Unwrap() error { return e.error }

// first encodes a value as the first type that it fits. The error is set if the value is ambiguous.
func (w *avroWriter) first(dst []byte, t *avroType, json []byte, depth int) (
	out []byte, fits bool, err error,
) {
	// Apps get the records of a union that names them with their name, so an object without one is its map.
	theMap := slices.IndexFunc(t.branches, isMap)
	if theMap >= 0 && t.namesRecords && w.exact {
		if written, err := w.branch(dst, t, theMap, json, depth); err == nil {
			return written, true, nil
		}
	}
	var one string
	var doubt error // a part of the value is ambiguous
	for i, b := range t.branches {
		if i == theMap && w.exact {
			continue
		}
		if fits {
			if _, err := w.branch(nil, t, i, json, depth); err == nil {
				why := fmt.Sprintf(`it may be %s or %s: say which, as in {"%[1]s":{…}}`, one, b.name)
				return dst, false, errEither{&mismatchError{why: why}}
			}
			continue
		}
		written, err := w.branch(dst, t, i, json, depth)
		if _, ok := err.(errEither); ok && !w.exact {
			doubt = err
		}
		if err == nil && (json[0] != '{' || w.plain || w.key) {
			return written, true, nil
		}
		if err == nil {
			out, fits, one = written, true, b.name
		}
	}
	if !fits && theMap >= 0 && w.exact {
		written, err := w.branch(dst, t, theMap, json, depth)
		return written, err == nil, nil
	}
	if !fits && doubt != nil {
		return dst, false, doubt
	}
	return out, fits, nil
}

// branch encodes a value as one of the union's types.
func (w *avroWriter) branch(
	dst []byte, t *avroType, i int, json []byte, depth int,
) ([]byte, error) {
	this := attempt{t.branches[i], &json[0], w.exact}
	if err := w.failed[this]; err != nil {
		return dst, err
	}
	out, err := w.write(binary.AppendVarint(dst, int64(i)), t.branches[i], json, depth+1)
	if err != nil && (json[0] == '{' || json[0] == '[') {
		if w.failed == nil {
			w.failed = make(map[attempt]error)
		}
		w.failed[this] = err
	}
	return out, err
}

// named encodes a value that names its type.
func (w *avroWriter) named(dst []byte, t *avroType, json []byte, depth int) (out []byte, ok bool) {
	n := 0
	_ = jsontext.EachField(json, func(quoted, value []byte) error {
		n++
		name, _ := jsontext.Unquote(quoted)
		for i, b := range t.branches {
			if b.name == name {
				var err error
				out, err = w.branch(dst, t, i, value, depth)
				ok = err == nil
			}
		}
		return nil
	})
	return out, ok && n == 1
}
