package fields

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/tidewire/tidewire/internal/jsontext"
)

// The limits of a List. Cutting reads a value once for each level.
const (
	maxListed = 1000
	maxLevels = 16
)

// wholeValue is the name that shows all of a value, which then need not be JSON.
const wholeValue = "*"

// A List says which fields and headers of a topic's records clients see (TIDEWIRE_FIELDS). Any
// goroutine may use it.
type List struct {
	names   []Name
	root    branch
	headers map[string]bool
	text    string
	last    atomic.Int32 // the outcome of the last cut
	failed  atomic.Bool  // a cut has failed since the last call of Warning
}

// A branch is what is shown of a value.
type branch struct {
	whole    bool
	fields   map[string]*branch // if it is an object
	elements *branch            // if it is an array
}

// The outcomes of a cut.
const (
	cutSome = iota
	cutEmpty
	cutFailed
)

// ParseList reads names with | between them: id|address.city|items[*].sku|header.region. The name * is the whole value.
func ParseList(text string) (*List, error) {
	var names []Name
	for item := range strings.SplitSeq(text, "|") {
		if item = strings.TrimSpace(item); item == "" {
			return nil, errors.New("a name is empty: want names with | between them, such as id|state|address.city")
		}
		if item == wholeValue {
			names = append(names, Name{In: Value})
			continue
		}
		n, err := Parse(item)
		switch {
		case err != nil:
			return nil, err
		case n.In == Key || n.In == Subject:
			return nil, fmt.Errorf("the whole key is always in the subject, so %s would hide nothing: leave it out, and make other keys with TIDEWIRE_SUBJECTS. Write value.%[1]s for a field of the value", item)
		case slices.ContainsFunc(n.Path, func(name string) bool { return name != Each && strings.Contains(name, "*") }):
			return nil, fmt.Errorf("* in %s selects nothing: name each field. A name such as address shows all fields below it, and * alone the whole value", item)
		case len(n.Path) > maxLevels || len(names) >= maxListed:
			return nil, fmt.Errorf("want at most %d names, of at most %d levels", maxListed, maxLevels)
		}
		names = append(names, n)
	}
	return newList(names), nil
}

func newList(names []Name) *List {
	l := &List{names: names, root: branch{fields: map[string]*branch{}}, headers: map[string]bool{}}
	var texts []string
	for _, n := range names {
		if n.In == Header {
			l.headers[n.Path[0]] = true
		} else {
			l.root.add(n.Path)
		}
		texts = append(texts, n.String())
	}
	slices.Sort(texts)
	l.text = strings.Join(slices.Compact(texts), "|")
	return l
}

// clone returns the same list with warnings of its own, or nil for nil.
func (l *List) clone() *List {
	if l == nil {
		return nil
	}
	return &List{names: l.names, root: l.root, headers: l.headers, text: l.text}
}

// intersect returns a list that shows only what both show. Of address and address.city, that is the city.
func (l *List) intersect(other *List) *List {
	shownBy := func(by *List, names []Name) []Name {
		return slices.DeleteFunc(slices.Clone(names), func(n Name) bool { return !by.ShowsWhole(n) })
	}
	return newList(append(shownBy(other, l.names), shownBy(l, other.names)...))
}

// String returns the name in its long form, such as value.items[*].sku.
func (n Name) String() string {
	if n.In == Value && len(n.Path) == 0 {
		return wholeValue
	}
	text := [...]string{Value: "value", Key: "key", Header: "header", Subject: "subject"}[n.In]
	for _, step := range n.Path {
		if step != Each || n.In == Header {
			text += "."
		}
		if n.In != Header {
			step = QuoteStep(step)
		}
		text += step
	}
	return text
}

func (b *branch) add(path []string) {
	for _, step := range path {
		next := b.below(step)
		switch {
		case next != nil:
		case step == Each:
			next = &branch{}
			b.elements = next
		default:
			if next = (&branch{}); b.fields == nil {
				b.fields = map[string]*branch{}
			}
			b.fields[step] = next
		}
		b = next
	}
	b.whole = true
}

func (b *branch) below(step string) *branch {
	if step == Each {
		return b.elements
	}
	return b.fields[step]
}

// String returns the names as ParseList reads them, whatever their order was. It is empty if several entries have none
// in common. Nodes save its hash and compare it.
func (l *List) String() string { return l.text }

// Shows reports whether clients see what has this name, or a part of it.
func (l *List) Shows(n Name) bool {
	if n.In != Value {
		return n.In != Header || l.headers[n.Path[0]]
	}
	return l.root.shows(n.Path)
}

// ShowsWhole reports whether clients see all of what has this name.
func (l *List) ShowsWhole(n Name) bool {
	if n.In != Value {
		return l.Shows(n)
	}
	b := &l.root
	for _, step := range n.Path {
		if b == nil || b.whole {
			break
		}
		b = b.below(step)
	}
	return b != nil && b.whole
}

// CutsValues reports whether the list hides a part of the values. If not, it hides only headers.
func (l *List) CutsValues() bool { return !l.root.whole }

// Revision is not empty if the list shows otherwise than in release 01220a2f, in which names did not lead
// into a text, and the author was always hidden. It goes into hashes beside String.
func (l *List) Revision() (revision string) {
	for _, field := range l.root.fields {
		if !field.whole {
			revision = " revision 1"
		}
	}
	if l.ShowsAuthor() {
		revision += " author"
	}
	return revision
}

// ShowsAuthor reports whether clients see the header in which a node names the publisher. That is bridge.HeaderUser,
// which this package may not import.
func (l *List) ShowsAuthor() bool { return l.headers["tidewire-user"] }

// ShowsHeader reports whether clients see a header.
func (l *List) ShowsHeader(name string) bool { return l.headers[name] }

// Cut appends a value with only the listed fields. JSON inside a text that a name leads into becomes an
// object or an array. If a name leads through something that has no
// fields or elements, that becomes null. ok is false if the value is not a JSON object: nobody knows
// what is in it, so nobody may get it. The result is at most three times as long as the value.
// A list that names the whole value appends any value as it is.
func (l *List) Cut(dst, value []byte) (cut []byte, ok bool) {
	if !l.CutsValues() {
		return append(dst, value...), true
	}
	defer func() { // every node cuts this value again after a restart
		outcome := int32(cutSome)
		if recover() != nil || !ok {
			cut, ok, outcome = dst, false, cutFailed
			l.failed.Store(true)
		} else if len(cut)-len(dst) == len("{}") && len(l.root.fields) > 0 {
			outcome = cutEmpty
		}
		if l.last.Load() != outcome { // mostly only read, because all partitions share it
			l.last.Store(outcome)
		}
	}()
	value = Object(value)
	if value == nil {
		return dst, false
	}
	return l.root.cut(dst, value), true
}

// Warning says what was wrong with the last value that was cut. Empty: nothing. A value that went to
// nobody is reported at least once, even if good ones have followed it.
func (l *List) Warning() string {
	switch last := l.last.Load(); {
	case len(l.names) == 0:
		return "the entries that match it have no field in common, so clients get {}: a topic shows only the fields that all its entries name"
	case l.failed.Swap(false), last == cutFailed:
		return "a value is not a JSON object, so it cannot be cut and goes to nobody: if it has a schema, see TIDEWIRE_KAFKA_FORMATS. To show whole values, name *"
	case last == cutEmpty:
		return "a value has none of these fields, so clients get {}: correct the names, or see with tidectl explain which fields it has"
	}
	return ""
}

func (b *branch) cut(dst, value []byte) []byte {
	start := len(dst) + 1
	separate := func() {
		if len(dst) > start {
			dst = append(dst, ',')
		}
	}
	if b.whole {
		return append(dst, value...)
	}
	value = Open(value)
	switch {
	case value[0] == '{' && b.fields != nil:
		dst = append(dst, '{')
		_ = jsontext.EachField(value, func(quoted, field []byte) error {
			if below := b.field(quoted); below != nil {
				separate()
				dst = below.cut(append(append(dst, quoted...), ':'), field)
			}
			return nil
		})
		return append(dst, '}')
	case value[0] == '[' && b.elements != nil:
		dst = append(dst, '[')
		_ = jsontext.EachElement(value, func(element []byte) error {
			separate()
			dst = b.elements.cut(dst, element)
			return nil
		})
		return append(dst, ']')
	}
	return append(dst, "null"...)
}

// field returns the branch for a name in quotes, or nil.
func (b *branch) field(quoted []byte) *branch {
	if !slices.Contains(quoted, '\\') {
		return b.fields[string(quoted[1:len(quoted)-1])]
	}
	if name, ok := jsontext.Unquote(quoted); ok {
		return b.fields[name]
	}
	return nil
}
