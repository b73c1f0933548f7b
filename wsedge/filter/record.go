package filter

import (
	"bytes"
	"hash/maphash"
	"net/url"
	"slices"
	"unicode/utf8"

	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/internal/jsontext"
)

// A Record has the fields of one record. The zero value is ready for Read, which reuses its memory.
// Between two calls of Read, any goroutine may use it.
type Record struct {
	fields  *Fields
	payload []byte
	slots   []slot  // one for each of the names in fields
	found   []int32 // the slots that are used. A name comes after the one that it is below
	decoded []byte  // the texts of strings with escapes
	name    []byte  // the text of the last name with escapes
	// elements has the values of the names with [*], by their slots.
	elements map[int32]*elements
}

// A slot says where a name was found in the payload.
type slot struct {
	// in is where the object with this name begins. from and end enclose the name's last value.
	in, from, end int
	value
	dotted bool // the value is an object in which readDotted finds something
}

// A value is the text of a field.
type value struct {
	text    []byte // nil if there is none
	json    bool   // the text is a JSON number
	decimal bool   // the text is a number, which is in number
	timed   bool   // the text is a time, which is in time
	number  fields.Number
	time    fields.Time
}

// Read finds the fields in the payload of a record's frame, in one pass. r keeps a reference to
// payload.
func (r *Record) Read(named *Fields, payload []byte) {
	// The payload comes from users. If it causes a panic, only the fields of this record are lost,
	// and the node continues.
	defer func() {
		if recover() != nil {
			r.clear()
			r.payload = payload
		}
	}()
	r.read(named, payload)
}

func (r *Record) read(named *Fields, payload []byte) {
	r.clear()
	r.fields, r.payload = named, payload
	if len(r.slots) < len(named.names) {
		r.slots = make([]slot, len(named.names))
	}
	r.object(0, atPayload, 0)
	r.setTexts(0)
	for _, e := range r.elements {
		e.sort()
	}
}

func (r *Record) clear() {
	for _, at := range r.found {
		r.slots[at] = slot{}
	}
	r.found, r.decoded = r.found[:0], r.decoded[:0]
	r.elements = nil
}

// object finds the names below parent in the object that begins at i, and returns its end. It goes
// only into objects with names that are searched, so it is never deeper than a filter's levels.
func (r *Record) object(i int, parent int32, path uint64) (end int) {
	p, in := r.payload, i
	for i = jsontext.SkipSpace(p, i+1); p[i] != '}'; {
		end, _ := jsontext.EndOfString(p, i)
		at := r.nameAt(p[i:end], parent, path)
		i = jsontext.SkipSpace(p, end)
		i = jsontext.SkipSpace(p, i+1) // the colon
		if at == 0 {
			end = jsontext.EndOfValue(p, i)
		} else {
			s, n := &r.slots[at], &r.fields.names[at]
			if s.end == 0 {
				r.found = append(r.found, at)
			}
			s.in, s.from, s.end = in, i, i+1
			if n.inner && p[i] == '{' {
				end = r.object(i, at, n.hash)
			} else {
				end = jsontext.EndOfValue(p, i)
			}
			s.end = end
		}
		if end <= i {
			panic("the payload is not JSON") // without this check, the loop might not end
		}
		if i = jsontext.SkipSpace(p, end); p[i] == ',' {
			i = jsontext.SkipSpace(p, i+1)
		}
	}
	return i + 1
}

// nameAt returns the index of a quoted name in Fields, or 0 if no filter uses the name.
func (r *Record) nameAt(quoted []byte, parent int32, path uint64) int32 {
	text := quoted[1 : len(quoted)-1]
	if bytes.IndexByte(text, '\\') >= 0 {
		var ok bool
		if r.name, ok = jsontext.AppendUnquoted(r.name[:0], quoted); !ok {
			return 0
		}
		text = r.name
	}
	at := r.fields.child(parent, under(path, maphash.Bytes(seed, text)), text)
	if at == 0 && r.fields.nested && r.fields.dottedAt(parent, text) != 0 {
		r.slots[parent].dotted = true
	}
	return at
}

// setTexts sets the texts of the fields that were found, from an index on. If an object has a name
// twice, the last one counts, so fields within the first one are removed.
func (r *Record) setTexts(from int) {
	found := r.found[from:] // without those that are added meanwhile
	for _, at := range found {
		s, n := &r.slots[at], &r.fields.names[at]
		if parent := &r.slots[n.parent]; n.parent != atPayload && (parent.end == 0 || parent.from != s.in) {
			*s = slot{}
			continue
		}
		if r.setText(at); at == atSubject {
			// The key is what follows the topic: /topic/key.
			if i := bytes.IndexByte(s.text[1:], '/'); i >= 0 {
				r.setKey(s.text[i+2:])
			}
		}
	}
	// Backwards, because open may fill the slot of a removed name with a place in another text.
	for _, at := range slices.Backward(found) {
		r.open(at)
	}
}

// open finds the names below a field in the JSON inside its text, or in its names with dots. The
// field keeps its text.
func (r *Record) open(at int32) {
	if !r.fields.names[at].inner {
		return
	}
	own := r.slots[at]
	if own.dotted && r.payload[own.from] == '{' {
		r.readDotted(at, r.payload[own.from:own.end])
	}
	if own.text == nil || r.payload[own.from] != '"' {
		return
	}
	if inside := fields.Inside(own.text); inside != nil {
		r.within(at, inside)
		r.slots[at] = own
	}
}

func (r *Record) setText(at int32) {
	s, n := &r.slots[at], &r.fields.names[at]
	json := r.payload[s.from:s.end]
	if n.depth > 0 { // the object of all headers is no Extended JSON
		json = fields.Unwrap(json)
	}
	s.value = r.valueOf(json, n.isHeader())
	if n.each != 0 && json[0] == '[' && !fields.Unavailable(json) {
		r.readElements(n.each, json)
	}
}

// setKey sets the key from its text in the subject. Its fields are those of the JSON object with which
// it ends: a mapping puts other parts before the record's own key.
func (r *Record) setKey(text []byte) {
	r.slots[atKey].value, r.found = newValue(text), append(r.found, atKey)
	start := bytes.IndexByte(text, '{')
	if r.fields.inKey == 0 || start < 0 {
		return
	}
	own, err := url.PathUnescape(string(text[bytes.LastIndexByte(text[:start], '/')+1:]))
	if json := fields.JSON([]byte(own)); err == nil && json != nil && utf8.Valid(json) {
		r.within(r.fields.inKey, json)
	}
}

// within reads a JSON text that is not a field of the payload as the value of a name.
func (r *Record) within(at int32, json []byte) {
	payload := r.payload
	r.payload, r.slots[at], r.found = json, slot{end: len(json)}, append(r.found, at)
	from := len(r.found)
	if n := &r.fields.names[at]; n.inner && json[0] == '{' {
		r.object(0, at, n.hash)
	}
	r.setText(at)
	r.setTexts(from)
	r.open(at)
	r.payload = payload
}

// valueOf returns the text of a JSON value. The text of a header is the same as in the tags that
// SDKs get: null is the empty text, and bytes that are not UTF-8 are in base64.
func (r *Record) valueOf(json []byte, header bool) value {
	switch c := json[0]; {
	case c == '"':
		if bytes.IndexByte(json, '\\') < 0 {
			return newValue(json[1 : len(json)-1])
		}
		from := len(r.decoded)
		var ok bool
		if r.decoded, ok = jsontext.AppendUnquoted(r.decoded, json); !ok {
			return value{}
		}
		return newValue(r.decoded[from:])
	case c == 'n' && header:
		return newValue(json[:0])
	case c == '{' && header:
		return newValue(json[len(`{"b64":"`) : len(json)-len(`"}`)])
	case c == '{' || c == '[' || c == 'n':
		return value{}
	}
	v := newValue(json)
	v.json = v.decimal
	return v
}

func newValue(text []byte) value {
	v := value{text: text}
	v.number, v.decimal = fields.ParseNumber(text)
	if !v.decimal {
		v.number, v.decimal = fields.ParseInfinity(text)
		v.time, v.timed = fields.ParseTime(text)
	}
	return v
}
