package schema

import (
	"encoding/binary"
	"errors"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/jsontext"
)

// An avroWriter encodes JSON as Avro. It accepts the forms that an avroReader writes.
type avroWriter struct {
	budget *budget
	over   error // set when the budget is used up, so that a union tries no further type
	// plain: the JSON has the form of defaults in schemas, without logical types and with bytes as
	// characters.
	plain bool
	// key: the JSON comes from a key's text, whose type is unknown. The first type that accepts it
	// is used. The caller compares the decoded result with the key.
	key bool
	// exact: a value must decode to the same JSON again. A union tries that first.
	exact  bool
	failed map[attempt]error
}

// attempt is a try to encode a value as one of a union's types. Failed attempts are stored and not
// repeated: in nested unions, the time would otherwise multiply with each level.
type attempt struct {
	as    *avroType
	value *byte
	exact bool
}

// mismatchError says that a value does not fit its schema. path is the field, and why is the reason.
type mismatchError struct {
	path string
	why  string
}

func (e *mismatchError) Error() string {
	if e.path == "" {
		return e.why
	}
	return e.path + ": " + e.why
}

// in adds the name of the enclosing field or element to the path of an error.
func in(name string, err error) error {
	var mismatch *mismatchError
	if !errors.As(err, &mismatch) {
		return err
	}
	if mismatch.path != "" && mismatch.path[0] != '[' {
		name += "."
	}
	mismatch = &mismatchError{name + mismatch.path, mismatch.why}
	if _, ok := err.(errEither); ok {
		return errEither{mismatch}
	}
	return mismatch
}

func want(what string, got []byte) error {
	const most = 40
	text := string(got)
	if len(text) > most {
		text = strings.ToValidUTF8(text[:most], "") + "…"
	}
	return &mismatchError{why: "want " + what + ", not " + text}
}

func isAvro(s bridge.Schema) bool { return s.Type == "" || s.Type == "AVRO" || s.Type == avroNamed }

// codec returns the codec of a type that was built for writing.
func (t *avroType) codec(id int, keys bool) codec {
	writer := func(isKey bool) writer {
		return containedWriter(func(json []byte) ([]byte, error) { return t.toAvro(json, isKey) })
	}
	c := codec{id: uint32(id), read: containedReader{t}, write: writer(keys)}
	if keys {
		c.writeAsValue = writer(false)
	}
	return c
}

// toAvro encodes a valid JSON text.
func (t *avroType) toAvro(json []byte, key bool) ([]byte, error) {
	w := avroWriter{budget: forPublish(json), key: key}
	value, err := w.write(nil, t, json, 0)
	if w.over != nil {
		return nil, w.over
	}
	if err == nil && t.lacksLength() {
		_, n := binary.Varint(value)
		value = value[n:]
	}
	return value, err
}

func (w *avroWriter) write(dst []byte, t *avroType, json []byte, depth int) ([]byte, error) {
	if depth > maxAvroDepth {
		return dst, errTooDeep
	}
	if err := w.spend(1+len(json)/stepBytes+len(t.fields), 0); err != nil {
		return dst, err
	}
	switch t.kind {
	case avroUnknown:
		return dst, &mismatchError{why: t.unknown().Error()}
	case avroRecord:
		return w.record(dst, t, json, depth)
	case avroArray, avroMap:
		return w.elements(dst, t, json, depth)
	case avroUnion:
		return w.union(dst, t, json, depth)
	}
	from := len(dst)
	dst, err := w.scalar(dst, t, json)
	if err == nil {
		err = w.spend(0, len(dst)-from)
	}
	if err == nil && w.exact && !t.reads(dst[from:], json) {
		err = want("the form that apps get", json)
	}
	return dst, err
}

// stepBytes is how many bytes of JSON count as one step. Nested values are counted again at each
// level.
const stepBytes = 64

func (w *avroWriter) spend(steps, bytes int) error {
	if w.over == nil {
		w.over = w.budget.spend(steps, bytes)
	}
	return w.over
}

func (w *avroWriter) record(dst []byte, t *avroType, json []byte, depth int) ([]byte, error) {
	if json[0] != '{' {
		return dst, want("an object", json)
	}
	values := make([][]byte, len(t.fields))
	err := jsontext.EachField(json, func(quoted, value []byte) error {
		name, _ := jsontext.Unquote(quoted)
		i, ok := t.byName[name]
		if !ok {
			return &mismatchError{name, "the schema has no such field"}
		}
		values[i] = value
		return nil
	})
	for i := 0; i < len(values) && err == nil; i++ {
		f := &t.fields[i]
		switch {
		case values[i] != nil:
			dst, err = w.write(dst, f.avroType, values[i], depth+1)
		case w.exact:
			err = &mismatchError{why: "it is missing"}
		case f.hasDefault:
			dst, err = append(dst, f.inPlace...), w.spend(1, len(f.inPlace))
		case w.plain && f.byDefault != nil:
			dst, err = w.write(dst, f.avroType, f.byDefault, depth+1)
		default:
			err = &mismatchError{why: "it is missing, and has no default"}
		}
		err = in(f.plain, err)
	}
	return dst, err
}

func (w *avroWriter) elements(dst []byte, t *avroType, json []byte, depth int) ([]byte, error) {
	each, kind := jsontext.EachElement, "an array"
	if t.kind == avroMap {
		kind = "an object"
	}
	if (json[0] == '{') != (t.kind == avroMap) || json[0] != '{' && json[0] != '[' {
		return dst, want(kind, json)
	}
	n := int64(0)
	if t.kind == avroMap {
		each = func(json []byte, f func([]byte) error) error {
			return jsontext.EachField(json, func(name, value []byte) error {
				if n >= 0 { // n is -1 in the second pass; the first one only counts
					return f(value)
				}
				key, ok := jsontext.Unquote(name)
				if !ok || !utf8.ValidString(key) {
					return want("UTF-8 as a key", name)
				}
				dst = append(binary.AppendVarint(dst, int64(len(key))), key...)
				return in(key, f(value))
			})
		}
	}
	_ = each(json, func([]byte) error { n++; return nil })
	if n == 0 {
		return append(dst, 0), nil
	}
	dst, n = binary.AppendVarint(dst, n), -1
	at := 0
	err := each(json, func(value []byte) (err error) {
		if dst, err = w.write(dst, t.elements, value, depth+1); err != nil && t.kind == avroArray {
			err = in("["+strconv.Itoa(at)+"]", err)
		}
		at++
		return err
	})
	return append(dst, 0), err
}
