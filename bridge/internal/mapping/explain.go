package mapping

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/internal/jsontext"
)

// maxNames limits how many names of fields or headers a message lists.
const maxNames = 20

// Explain returns the keys of a decoded record, or the reason why the record is unmapped. It counts a mapped record for
// SortWarnings.
func (m *Mapping) Explain(r port.Record) (keys [][]byte, why string) {
	keys, kinds, err := m.KeysOf(nil, r)
	switch {
	case err != nil:
		return nil, err.Error()
	case len(keys) > 0:
		m.explained.add(kinds)
		return keys, ""
	}
	return nil, m.FaultOf(r).Message()
}

// Excuses reports whether a decoded record is unmapped only because a field is missing or empty, which +optional
// declares normal.
func (m *Mapping) Excuses(r port.Record) bool { return m.optional && m.FaultOf(r).Reason.isAbsence() }

// SourceKey returns the Kafka key of the record from which a key of the mapping was built. ok is false if the template
// does not end in the whole Kafka key.
func (m *Mapping) SourceKey(key []byte) (own []byte, ok bool) {
	n := len(m.parts)
	last := m.parts[n-1]
	return m.SourceKeyOf(key), last.from == fromKey && last.path == nil && !last.isKeySegment() && (n == 1 || strings.HasSuffix(m.parts[n-2].text, "/"))
}

// FaultOf returns the reason why KeysOf builds no key for a record. The fault refers to the record's memory.
func (m *Mapping) FaultOf(r port.Record) (fault Fault) {
	defer func() { // KeysOf explains why a panic is recovered.
		if bug := recover(); bug != nil {
			fault = Fault{Reason: UnreadableValue, text: fmt.Sprint("a bug in this release, please report it: ", bug)}
		}
	}()
	for i, p := range m.parts {
		switch {
		case p.from == 0, p.from == fromHeader && p.isSorted():
		case p.from == fromHeader:
			fault = headerFault(p.header, r.Headers)
		case p.from == fromValue:
			fault = fieldFault("value", r.Value, p)
		case len(r.Key) == 0:
			fault = FaultNoKey
		case p.path != nil:
			fault = fieldFault("key", r.Key, p)
		case p.isKeySegment():
			fault = p.keySegmentFault(r.Key)
		case p.isSorted():
		case !isValidSegment(r.Key) && (i == 0 || i < len(m.parts)-1 || !strings.HasSuffix(m.parts[i-1].text, "/")):
			fault = Fault{Reason: Slash, text: "their keys have a slash, which only /${key} at the end may have"}
		}
		if fault.Reason != "" {
			break
		}
	}
	return fault
}

// keySegmentFault says why a record's key has no usable segment for a part such as ${key[1]}.
func (p *templatePart) keySegmentFault(key []byte) Fault {
	text := fields.KeySegment(key, p.keySegment)
	switch {
	case bytes.Count(key, []byte("/")) < p.keySegment:
		return Fault{Reason: Missing, text: "their keys have too few segments for " + p.name + "; key[0] is the first segment"}
	case p.isSorted() && len(text) > 0:
		return Fault{}
	}
	return textFault(p.name, text)
}

// textFault returns the reason why a text cannot be a segment of a key, or the zero Fault if it can.
func textFault(name string, text []byte) Fault {
	switch {
	case isValidSegment(text):
		return Fault{}
	case len(text) == 0:
		return Fault{Reason: Empty, text: name + " is null or empty"}
	case fields.IsPlaceholder(text):
		return placeholderFault(name)
	case bytes.HasSuffix(text, []byte("=")):
		return Fault{Reason: Slash, text: name + " seems to be Base64, and has a slash: give the connector binary.handling.mode=hex"}
	}
	return Fault{Reason: Slash, text: name + " has a slash"}
}

func placeholderFault(name string) Fault {
	return Fault{Reason: Unavailable, text: name + " is Debezium's placeholder for a long value that did not change: run ALTER TABLE … REPLICA IDENTITY FULL"}
}

func headerFault(name string, headers []port.Header) Fault {
	if slices.ContainsFunc(headers, func(h port.Header) bool { return h.Key == name }) {
		return textFault("their header "+name, lastHeader(headers, name))
	}
	return Fault{Missing, "they lack the header " + name + "; their headers are: ", func() string {
		var names []string
		for _, h := range headers {
			names = append(names, h.Key)
		}
		return quoteNames(names)
	}}
}

// fieldFault returns the reason why a part's field cannot be a segment of a key, or the zero Fault if it can. what is
// "key" or "value", and raw is that part of the record.
func fieldFault(what string, raw []byte, p templatePart) Fault {
	root := fields.Object(raw)
	if root == nil {
		why := "their " + what + "s are not JSON objects: if they have a schema, see TIDEWIRE_KAFKA_FORMATS"
		if what == "key" {
			why += ". With debezium or connect a key is text: take its columns from the value"
		}
		return Fault{Reason: WrongType, text: why}
	}
	if p.isSorted() {
		return Fault{}
	}
	for i := range p.path {
		if fields.Unavailable(lookupField(root, p.path[:i+1])) {
			return placeholderFault(what + "." + p.path[i])
		}
	}
	name, found := what+"."+strings.Join(p.path, "."), lookupField(root, p.path)
	if p.expandsArray {
		found = fields.Open(found)
	}
	switch {
	case found == nil:
		return Fault{Missing, "they lack " + name + "; ", func() string { return describeMissingField(what, root, p.path) }}
	case !p.expandsArray || string(found) == "null":
		return p.valueFault(name, found)
	case found[0] != '[':
		return Fault{Reason: WrongType, text: name + " is not an array"}
	}
	fault := Fault{Reason: EmptyArray, text: port.WhyEmptyArray}
	name = strings.Join(append([]string{name + "[*]"}, p.elementPath...), ".")
	_ = jsontext.EachElement(found, func(element []byte) error {
		if inner := lookupField(element, p.elementPath); inner != nil {
			fault = p.valueFault(name, inner)
		} else {
			fault = Fault{Missing, "they lack " + name + "; the elements' fields are: ", func() string { return quoteNames(fieldNames(element)) }}
		}
		if fault.Reason == "" { // One valid element is enough to map the record.
			return port.ErrStop
		}
		return nil
	})
	return fault
}

// valueFault returns the reason why a JSON value cannot be a segment of a key, or the zero Fault if it can.
func (p *templatePart) valueFault(name string, value []byte) Fault {
	text := scalarText(fields.Unwrap(value))
	switch {
	case len(text) > 0:
	case value[0] == '{':
		return Fault{WrongType, name + " is an object: name one of its fields: ", func() string { return quoteNames(fieldNames(value)) }}
	case value[0] == '[':
		return Fault{Reason: WrongType, text: name + " is an array: write [*] after it"}
	}
	return textFault(name, text)
}

// describeMissingField helps the operator to correct a path that root lacks. It names the envelope that contains the
// field, if there is one, and otherwise lists the fields that exist.
func describeMissingField(what string, root []byte, path []string) string {
	for _, in := range []struct{ envelope, whose, format string }{
		{"after", "Debezium's", "debezium"}, {"payload.after", "Debezium's", "debezium"}, {"payload", "Kafka Connect's", "connect"},
	} {
		if lookupField(lookupField(root, strings.Split(in.envelope, ".")), path) != nil {
			if what == "key" { // A format would turn the key into text, which has no fields.
				return fmt.Sprintf("they look like %s, so write ${key.%s.%s}", in.whose, in.envelope, strings.Join(path, "."))
			}
			if in.envelope == "payload" && lookupField(root, []string{"schema"}) == nil { // Debezium's outbox router writes a payload without a schema.
				return "it is inside their field payload, so write payload." + strings.Join(path, ".")
			}
			return fmt.Sprintf("they look like %s, so give their topic the format %s in TIDEWIRE_KAFKA_FORMATS", in.whose, in.format)
		}
	}
	for i, step := range path {
		dotted := strings.Join(path[i:], ".")
		if dotted != step && lookupField(root, []string{dotted}) != nil {
			return "the name of that field has a dot in it, so write " + fields.QuoteStep(dotted) + " with the quotes"
		}
		inner := fields.Open(lookupField(root, []string{step}))
		if len(inner) == 0 || inner[0] != '{' {
			break
		}
		root, what = inner, what+"."+step
	}
	return "the fields of " + what + " are: " + quoteNames(fieldNames(root))
}

// fieldNames returns the first field names of an object. It returns up to maxNames+1, so that quoteNames can tell that
// there are more.
func fieldNames(value []byte) (names []string) {
	if value[0] != '{' {
		return nil
	}
	_ = jsontext.EachField(value, func(quoted, _ []byte) error {
		name, _ := jsontext.Unquote(quoted)
		if names = append(names, name); len(names) > maxNames {
			return port.ErrStop
		}
		return nil
	})
	return names
}

// quoteNames joins names for a message. It quotes them, so that a producer's text cannot control a terminal.
func quoteNames(names []string) string {
	if len(names) == 0 {
		return "none"
	}
	shown := slices.Clone(names[:min(len(names), maxNames)])
	for i, name := range shown {
		shown[i] = fmt.Sprintf("%.60q", name)
	}
	if len(names) > maxNames {
		shown = append(shown, "…")
	}
	return strings.Join(shown, ", ")
}
