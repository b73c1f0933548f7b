package schema

import "bytes"

// A ConnectStruct is the payload of a value, for a caller that needs only some of its fields.
type ConnectStruct struct {
	// Text has not been checked. If it is a valid object, Read accepts the value, and gives each field
	// the form that Field gives it.
	Text []byte

	of    *connectType // nil: no field needs a conversion
	value []byte
}

// Struct finds a value's payload without reading it. It returns false if the caller must use Read: the value's
// schema has not come before or is not that of a struct, or Read might find the value too much work.
func (c *ConnectJSON) Struct(value []byte) (ConnectStruct, bool) {
	heads := c.heads.Load()
	if heads == nil {
		return ConnectStruct{}, false
	}
	for _, head := range *heads {
		rest, known := bytes.CutPrefix(value, head.text)
		rest, closed := bytes.CutSuffix(rest, []byte("}"))
		if known && closed && len(rest) <= maxQuickPayload {
			ok := head.of == nil || head.of.kind == avroRecord && mostSteps(rest) <= roomFor(value)
			return ConnectStruct{rest, head.of, value}, ok
		}
	}
	return ConnectStruct{}, false
}

// mostSteps is an upper bound of what connectType.append spends on a payload of any type. Nodes must agree on
// which records are withheld, so a field that is skipped must not be one that would have used up the budget.
func mostSteps(payload []byte) int {
	n, decimals := len(payload), 1+bytes.Count(payload, []byte(","))
	const levels = 2 * (maxConnectDepth + 1) // a map may be an array of pairs
	return n + levels*n/stepBytes + n*n/maxDecimal + decimals*(maxScale+maxDecimal)
}

// Converts reports whether the type of a field may change its JSON.
func (s ConnectStruct) Converts(name string) bool { return s.of != nil && s.of.fields[name] != nil }

// KeepsObject reports whether a field that is written as an object stays one.
func (s ConnectStruct) KeepsObject(name string) bool {
	return !s.Converts(name) || s.of.fields[name].kind == avroRecord
}

// Field returns a copy of a field's valid JSON in the form of its type.
func (s ConnectStruct) Field(name string, json []byte) ([]byte, error) {
	if !s.Converts(name) {
		return bytes.Clone(json), nil
	}
	return s.of.fields[name].convert(s.value, json)
}
