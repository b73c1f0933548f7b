package mapping

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/internal/jsontext"
)

// Every node makes the keys of every record while it applies the log, so the cost must grow only
// with the record's size: its JSON is checked once, each path is followed once, and only the part
// that differs is repeated for each element of an array.

// maxKeyBytes is how long the keys of one record may be in total. The text of a key that a client
// can name has 64 KiB.
const maxKeyBytes = 1 << 20

// KeysOf appends the keys under which clients see a record, and returns the kinds of its sort fields.
// Every node has the record in its Raft log and applies it again after each start, so a panic must cost only this record, not the node.
func KeysOf(m *Mapping, keys [][]byte, r port.Record) (_ [][]byte, kinds Kinds, err error) {
	defer func() {
		if fault := recover(); fault != nil {
			err = fmt.Errorf("a bug in this release, please report it: %v", fault)
		}
	}()
	keys = m.buildKeys(keys, r, &kinds)
	if tooManyKeys(keys) {
		return nil, 0, fmt.Errorf("the record has more than %d subjects, or their keys have more than %d bytes in total", ledger.MaxKeys, maxKeyBytes)
	}
	return keys, kinds, nil
}

// buildKeys appends the keys of a record: one, or with [*] one for each distinct element. It stops
// after the first key over the limit. A record has no key if a part is missing, empty or not a
// single value, or has a slash, which would put the record into other clients' subjects. Only the
// record's own key may have slashes, at the end and after a slash. It adds the kinds of the sort fields to kinds.
func (m *Mapping) buildKeys(keys [][]byte, r port.Record, kinds *Kinds) [][]byte {
	var value, recordKey []byte
	if m.values {
		value = fields.Open(fields.JSON(r.Value))
	}
	if m.keys {
		recordKey = fields.JSON(r.Key)
	}
	var key, array []byte // key lacks the text of the array's element, which belongs at hole
	hole := 0
	for i, p := range m.parts {
		in := value
		if p.from == fromKey {
			in = recordKey
		}
		var found []byte
		switch {
		case p.from == 0:
			key = append(key, p.text...)
			continue
		case p.isSorted():
			var kind fields.Kind
			key, kind = p.appendSorted(key, in, &r)
			if kind == fields.KindUnknown {
				return keys
			}
			kinds.set(p.sortIndex, kind)
			continue
		case p.each:
			array, hole = fields.Open(fieldIn(in, p.path)), len(key)
			if len(array) == 0 || array[0] != '[' || fields.Unavailable(array) {
				return keys
			}
			continue
		case p.from == fromHeader:
			found = lastHeader(r.Headers, p.header)
		case p.isKeySegment():
			found = fields.KeySegment(r.Key, p.keySegment)
		case p.path == nil: // the record's own key
			found = r.Key
			if last := i == len(m.parts)-1; last && bytes.HasSuffix(key, []byte("/")) && len(found) > 0 {
				key = append(key, found...)
				continue
			}
		default:
			found = p.textOf(fieldIn(in, p.path))
		}
		if !single(found) {
			return keys
		}
		key = append(key, found...)
	}
	if !m.each {
		return append(keys, key)
	}
	each := &m.parts[slices.IndexFunc(m.parts, func(p keyPart) bool { return p.each })]
	seen := make(map[string]struct{})
	_ = jsontext.EachElement(array, func(element []byte) error {
		element = each.textOf(fieldIn(element, each.inner))
		if _, again := seen[string(element)]; again || !single(element) {
			return nil
		}
		seen[string(element)] = struct{}{}
		if keys = append(keys, slices.Concat(key[:hole], element, key[hole:])); tooManyKeys(keys) {
			return port.ErrStop
		}
		return nil
	})
	return keys
}

// tooManyKeys reports whether a record has more or longer keys than a mapping may make.
func tooManyKeys(keys [][]byte) bool {
	size := 0
	for _, key := range keys {
		size += len(key)
	}
	return len(keys) > ledger.MaxKeys || len(keys) > 1 && size > maxKeyBytes
}

// single reports whether a text may be one level of a key: it is not empty, has no slash, and does not
// stand for a value that Debezium lacked.
func single(text []byte) bool {
	return len(text) > 0 && bytes.IndexByte(text, '/') < 0 && !fields.IsPlaceholder(text)
}

func lastHeader(headers []port.Header, name string) (value []byte) {
	for _, h := range headers {
		if h.Key == name {
			value = h.Value
		}
	}
	return value
}

// fieldIn returns a field of a JSON value from fields.JSON, or nil if there is none.
func fieldIn(value []byte, path []string) []byte {
	for _, name := range path {
		value = fields.Open(value)
		if len(value) == 0 || value[0] != '{' {
			return nil
		}
		var found []byte
		_ = jsontext.EachField(value, func(quoted, of []byte) error {
			if isName(quoted, name) {
				found = of // the last one counts, as in most JSON parsers
			}
			return nil
		})
		value = found
	}
	return value
}

// textOf returns what a JSON value becomes in a key. An id of plain digits stays as it is, however long:
// tokens have it so.
func (p *keyPart) textOf(value []byte) []byte {
	value = fields.Unwrap(value)
	if p.byValue && (bytes.ContainsAny(value, ".eE") || string(value) == "-0") {
		if n, ok := fields.ParseNumber(value); ok && !n.Huge() {
			return []byte(n.String())
		}
	}
	return text(value)
}

// text returns the text of a JSON value: of a string its content, of a number, true or false the
// literal. Other values have none: nil.
func text(value []byte) []byte {
	switch {
	case len(value) == 0 || value[0] == '{' || value[0] == '[' || string(value) == "null":
		return nil
	case value[0] == '"':
		text, ok := jsontext.Unquote(value)
		if !ok {
			return nil
		}
		return []byte(text)
	}
	return value
}

// isName reports whether a JSON string has this text. Each node calls it for each field of each
// record, so it copies only if it must.
func isName(quoted []byte, name string) bool {
	if bytes.IndexByte(quoted, '\\') < 0 {
		return string(quoted[1:len(quoted)-1]) == name
	}
	text, ok := jsontext.Unquote(quoted)
	return ok && text == name
}
