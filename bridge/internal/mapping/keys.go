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

// Every node builds the keys of every record while it applies the Raft log, so the cost must be linear in the record's
// size. The JSON is validated once and each path is followed once. For an array, only the element's own segment is
// computed per element.

// maxKeyBytes limits the total size of one record's keys. A client can name keys of at most 64 KiB.
const maxKeyBytes = 1 << 20

// KeysOf appends the keys under which clients see a record, and returns the kinds of its sort fields. It turns a panic
// into an error. Every node applies the record from its Raft log again after each start, so a panic would otherwise
// crash the whole cluster repeatedly.
func (m *Mapping) KeysOf(keys [][]byte, r port.Record) (_ [][]byte, kinds Kinds, err error) {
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

// buildKeys appends one key for a record, or with [*] one for each distinct array element, and adds the kinds of the
// sort fields to kinds. It stops after the first key that exceeds the limit. A record gets no key if a field without a
// direction is missing, empty, not a scalar, or contains a slash. A slash would move the record into other clients'
// subjects, so only a final /${key} may contain one.
func (m *Mapping) buildKeys(keys [][]byte, r port.Record, kinds *Kinds) [][]byte {
	var value, recordKey []byte
	if m.usesValue {
		value = fields.Open(fields.JSON(r.Value))
	}
	if m.usesKey {
		recordKey = fields.JSON(r.Key)
	}
	var key, array []byte // Each array element is later inserted into key at elementAt.
	elementAt := 0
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
		case p.expandsArray:
			array, elementAt = fields.Open(lookupField(in, p.path)), len(key)
			if len(array) == 0 || array[0] != '[' || fields.Unavailable(array) {
				return keys
			}
			continue
		case p.from == fromHeader:
			found = lastHeader(r.Headers, p.header)
		case p.isKeySegment():
			found = fields.KeySegment(r.Key, p.keySegment)
		case p.path == nil: // The part is the whole Kafka key.
			found = r.Key
			if last := i == len(m.parts)-1; last && bytes.HasSuffix(key, []byte("/")) && len(found) > 0 {
				key = append(key, found...)
				continue
			}
		default:
			found = m.segmentText(&p, lookupField(in, p.path))
		}
		if !isValidSegment(found) {
			return keys
		}
		key = append(key, found...)
	}
	if !m.expandsArray {
		return append(keys, key)
	}
	arrayPart := &m.parts[slices.IndexFunc(m.parts, func(p templatePart) bool { return p.expandsArray })]
	seen := make(map[string]struct{})
	_ = jsontext.EachElement(array, func(element []byte) error {
		element = m.segmentText(arrayPart, lookupField(element, arrayPart.elementPath))
		if _, isDuplicate := seen[string(element)]; isDuplicate || !isValidSegment(element) {
			return nil
		}
		seen[string(element)] = struct{}{}
		if keys = append(keys, slices.Concat(key[:elementAt], element, key[elementAt:])); tooManyKeys(keys) {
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

// isValidSegment reports whether a text may be one segment of a key. It must not be empty, contain a slash, or be
// Debezium's placeholder for an unavailable value.
func isValidSegment(text []byte) bool {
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

// lookupField returns the field at a path in a valid JSON value, or nil if the field is missing.
func lookupField(value []byte, path []string) []byte {
	for _, name := range path {
		value = fields.Open(value)
		if len(value) == 0 || value[0] != '{' {
			return nil
		}
		var found []byte
		_ = jsontext.EachField(value, func(quoted, of []byte) error {
			if nameEquals(quoted, name) {
				found = of // Of duplicate names the last one wins, as in most JSON parsers.
			}
			return nil
		})
		value = found
	}
	return value
}

// segmentText returns the text that a JSON value has in a key, and notes if earlier releases gave it another.
func (m *Mapping) segmentText(p *templatePart, value []byte) []byte {
	value, isChanged := port.WriteOutNumber(p.normalized(fields.Unwrap(value)))
	if isChanged {
		m.met.Raise(port.Revision1)
	}
	return scalarText(value)
}

// normalized gives equal numbers the same text, if the part does that. An integer without a point or an exponent is
// never normalized, however long it is, because it must match the same id in a token's claim.
func (p *templatePart) normalized(value []byte) []byte {
	if p.normalizesNumbers && (bytes.ContainsAny(value, ".eE") || string(value) == "-0") {
		if n, ok := fields.ParseNumber(value); ok && !n.Huge() {
			return []byte(n.String())
		}
	}
	return value
}

// scalarText returns the content of a JSON string, or the literal text of a number or boolean. It returns nil for null,
// objects and arrays.
func scalarText(value []byte) []byte {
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

// nameEquals reports whether a quoted JSON string equals name. It runs for each field of each record, so it allocates
// only if the string has escapes.
func nameEquals(quoted []byte, name string) bool {
	if bytes.IndexByte(quoted, '\\') < 0 {
		return string(quoted[1:len(quoted)-1]) == name
	}
	text, ok := jsontext.Unquote(quoted)
	return ok && text == name
}
