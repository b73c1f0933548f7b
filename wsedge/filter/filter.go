// Package filter decides which records fit a client's conditions on their fields and headers.
package filter

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"unicode/utf8"

	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/internal/jsontext"
)

// The limits of a filter. A node has many filters, and tests each record with all of them.
const (
	maxText   = 4 << 10 // bytes of the filter's text, or of all strings in its tree
	MaxNodes  = 64      // conditions, including and, or, not
	maxLevels = 8       // levels of nested conditions, and of names in a field
	maxFields = 16      // different fields
	maxNames  = 32      // different names in these fields: who.city and who.zip have three
	// Searching a text costs more than comparing it, and longer texts cost more.
	maxSearches = 8        // conditions with ct
	maxSearched = 64 << 10 // how many bytes ct searches, from the start of a text
	longText    = 128      // how many bytes of a filter's text count as a further condition
)

// A Filter is a condition on a record. It never changes; any goroutine may use it.
type Filter struct {
	root   condition
	fields []field // the different fields that the conditions name
	text   string
	size   int
	own    places // in Fields of this filter alone, for Test
	latest atomic.Pointer[places]
	bare   bool // whether records without any of the fields fit

	suspects []suspect // see Warnings
}

// places are where a Record that was read with certain Fields has those of a filter.
type places struct {
	in *Fields
	at []int32
}

// A Node is a condition as a tree, as the Centrifuge SDKs send it (their FilterNode): Op is "and",
// "or", "not", or "" for a leaf.
type Node struct {
	Op      string
	Key     string // value.a.b, value.a[*].b, header.name, key, key.a, subject
	Compare string // eq neq in nin ex nex sw ew ct gt gte lt lte
	Value   string
	Values  []string
	Nodes   []Node
}

// New returns the filter for a tree. The error says what would be right.
//
// A value that should be a number or a time and is not, such as "many" for gt, is not an error, but then no
// record fits. Centrifugo does the same.
func New(n Node) (*Filter, error) { return build(&n, maxText) }

// build makes a filter from a tree, whose strings may have up to room bytes.
func build(n *Node, room int) (*Filter, error) {
	b := builder{room: room}
	root, err := b.build(n, 1)
	if err != nil {
		return nil, err
	}
	f := &Filter{root: root, fields: b.fields, text: root.text}
	if root.op == opAnd && !root.not {
		f.text = joined(root.nodes)
	}
	own := FieldsOf([]*Filter{f})
	f.own = *f.placesIn(own)
	f.bare = f.root.fits(&Record{slots: make([]slot, len(own.names))}, f.own.at)
	if own.below() > maxNames {
		return nil, fmt.Errorf("the field paths of the filter have more than %d different names (who.city and who.zip have three)", maxNames)
	}
	f.size = max(b.nodes, own.below()) + len(f.text)/longText + b.searched
	return f, nil
}

// String returns a text that is the same for equal filters, and differs for others. The order of
// conditions makes no difference. Neither does the way in which a number is written, if it is
// compared by size. Parse reads the text if the filter has only conditions that Parse can read.
func (f *Filter) String() string { return f.text }

// Size returns how many conditions the filter has. Nested names and long texts count as several:
// the memory for filters is proportional to their size.
func (f *Filter) Size() int { return f.size }

// Names returns the names of the filter's fields, as in Node.Key.
func (f *Filter) Names() (names []string) {
	for todo := []condition{f.root}; len(todo) > 0; todo = append(todo[1:], todo[0].nodes...) {
		if key := todo[0].key; key != "" && !slices.Contains(names, key) {
			names = append(names, key)
		}
	}
	return names
}

// Fields returns the fields that the filter names.
func (f *Filter) Fields() *Fields { return f.own.in }

// Fits reports whether a record fits. If the record was read with Fields that lack a field of the
// filter, Fits finds that field by itself.
func (f *Filter) Fits(r *Record) (fits bool) {
	defer func() {
		if recover() != nil { // see Read
			fits = f.bare
		}
	}()
	p := f.latest.Load()
	switch {
	case r.fields == f.own.in:
		p = &f.own
	case p == nil || p.in != r.fields: // a topic's filters seldom change
		if p = f.placesIn(r.fields); p == nil {
			return f.Test(r.payload)
		}
		f.latest.Store(p)
	}
	return f.root.fits(r, p.at)
}

// placesIn returns nil if in lacks a field of the filter.
func (f *Filter) placesIn(in *Fields) *places {
	if in == nil {
		return nil
	}
	p := &places{in, make([]int32, len(f.fields))}
	for i := range f.fields {
		if p.at[i] = in.find(&f.fields[i]); p.at[i] == 0 {
			return nil
		}
	}
	return p
}

// Test reads one record's fields and reports whether the record fits the filter.
func (f *Filter) Test(payload []byte) bool {
	var r Record
	r.Read(f.own.in, payload)
	return f.Fits(&r)
}

// A condition is a Node that is ready to use.
type condition struct {
	op      op
	not     bool            // the condition fits if the rest of it does not
	key     string          // as in Node.Key
	field   uint8           // index in Filter.fields
	other   uint8           // index of the field's other meaning (see otherKey); 0: it has none
	each    bool            // the other meaning has [*]
	texts   [][]byte        // what the field's text is compared with, in order
	numbers []fields.Number // the texts that are numbers, in order
	times   []fields.Time   // the texts that are times, in order
	nodes   []condition     // for and, or: the conditions below
	text    string          // the same for equal conditions
}

type op uint8

const (
	opAnd op = iota
	opOr
	opExists
	opIs // one of several texts
	opStarts
	opEnds
	opContains
	opGreater
	opAtLeast
	opLess
	opAtMost
)

func (c *condition) fits(r *Record, places []int32) bool {
	fits := c.op == opAnd
	if c.op == opAnd || c.op == opOr {
		for i := range c.nodes {
			if c.nodes[i].fits(r, places) != fits {
				fits = !fits
				break
			}
		}
	} else if v := &r.slots[places[c.field]].value; v.text != nil {
		fits = c.compare(v)
	} else if c.each {
		e := r.elements[places[c.other]]
		fits = e != nil && c.compareAny(e)
	} else if c.other != 0 {
		v := &r.slots[places[c.other]].value
		fits = v.text != nil && c.compare(v)
	}
	return fits != c.not
}

func (c *condition) compare(v *value) bool {
	switch c.op {
	case opExists:
		return true
	case opIs:
		if v.timed {
			return hasTime(c.times, v.time)
		}
		if is := c.has(v.text); is || !v.json {
			return is
		}
		_, is := slices.BinarySearchFunc(c.numbers, &v.number, func(d fields.Number, e *fields.Number) int { return d.Compare(e) })
		return is
	case opStarts:
		return bytes.HasPrefix(v.text, c.texts[0])
	case opEnds:
		return bytes.HasSuffix(v.text, c.texts[0])
	case opContains:
		return bytes.Contains(v.text[:min(len(v.text), maxSearched)], c.texts[0])
	}
	var order int
	switch {
	case v.decimal && len(c.numbers) > 0:
		order = v.number.Compare(&c.numbers[0])
	case v.timed && len(c.times) > 0 && v.time.OfDay() == c.times[0].OfDay():
		order = v.time.Compare(c.times[0])
	default:
		return false
	}
	switch c.op {
	case opGreater:
		return order > 0
	case opAtLeast:
		return order >= 0
	case opLess:
		return order < 0
	default:
		return order <= 0
	}
}

func hasTime(sorted []fields.Time, t fields.Time) bool {
	_, has := slices.BinarySearchFunc(sorted, t, fields.Time.Compare)
	return has
}

// has reports whether a text is one of the condition's.
func (c *condition) has(text []byte) bool {
	if len(c.texts) > 8 {
		_, is := slices.BinarySearchFunc(c.texts, text, bytes.Compare)
		return is
	}
	for _, t := range c.texts { // cheap for few texts: most have another length
		if bytes.Equal(t, text) {
			return true
		}
	}
	return false
}

// compares has the meaning of each Node.Compare.
var compares = map[string]struct {
	op   op
	not  bool
	many bool // takes Values
}{
	"eq": {op: opIs}, "neq": {op: opIs, not: true},
	"in": {op: opIs, many: true}, "nin": {op: opIs, not: true, many: true},
	"ex": {op: opExists}, "nex": {op: opExists, not: true},
	"sw": {op: opStarts}, "ew": {op: opEnds}, "ct": {op: opContains},
	"gt": {op: opGreater}, "gte": {op: opAtLeast}, "lt": {op: opLess}, "lte": {op: opAtMost},
}

// opText is what String writes between a name and a value. Parse can read the signs, but not the
// words.
var opText = [...]string{
	opIs: "=", opStarts: "^=", opEnds: " ew ", opContains: " ct ",
	opGreater: ">", opAtLeast: ">=", opLess: "<", opAtMost: "<=",
}

// A builder turns Nodes into conditions. It checks the limits first, so that a client cannot cause
// much work.
type builder struct {
	fields []field
	nodes  int
	search int // conditions with ct
	others int // fields that are the other meaning of a name
	// searched counts the further values of conditions on arrays: each is a search.
	searched int
	room     int // the bytes that strings may still have
}

func (b *builder) build(n *Node, level int) (condition, error) {
	if b.nodes++; b.nodes > MaxNodes {
		return condition{}, fmt.Errorf("the filter has more than %d conditions (and, or, not are counted too)", MaxNodes)
	}
	if level > maxLevels {
		return condition{}, fmt.Errorf("the conditions of the filter are nested on more than %d levels", maxLevels)
	}
	if err := b.checkStrings(n); err != nil {
		return condition{}, err
	}
	if n.Op == "" {
		return b.leaf(n)
	}
	switch {
	case n.Op != "and" && n.Op != "or" && n.Op != "not":
		return condition{}, fmt.Errorf(`there is no op %s: write "and", "or", "not", or none for a condition on a field`, show(n.Op))
	case n.Key != "" || n.Compare != "" || n.Value != "" || len(n.Values) > 0:
		return condition{}, fmt.Errorf("%q must not have a condition of its own: move the condition into nodes", n.Op)
	case n.Op == "not" && len(n.Nodes) != 1:
		return condition{}, fmt.Errorf(`"not" has %d nodes: it must have one`, len(n.Nodes))
	case len(n.Nodes) == 0:
		return condition{}, fmt.Errorf("%q has no nodes: it must have one or more", n.Op)
	}
	c := condition{op: opAnd}
	if n.Op == "or" {
		c.op = opOr
	}
	for i := range n.Nodes {
		below, err := b.build(&n.Nodes[i], level+1)
		if err != nil {
			return condition{}, err
		}
		if below.op == c.op && !below.not { // (a and b) and c is a and b and c
			c.nodes = append(c.nodes, below.nodes...)
		} else {
			c.nodes = append(c.nodes, below)
		}
	}
	slices.SortFunc(c.nodes, func(a, b condition) int { return strings.Compare(a.text, b.text) })
	c.nodes = slices.CompactFunc(c.nodes, func(a, b condition) bool { return a.text == b.text })
	if len(c.nodes) == 1 {
		c = c.nodes[0]
	}
	if n.Op == "not" {
		c.not = !c.not
	}
	b.name(&c)
	return c, nil
}

// checkStrings checks that a node's strings are UTF-8, and counts them against the filter's length.
func (b *builder) checkStrings(n *Node) error {
	// Each value counts as one byte more, so that the number of empty ones is limited too.
	if b.room -= len(n.Op) + len(n.Key) + len(n.Compare) + len(n.Value) + len(n.Values); b.room >= 0 {
		for _, v := range n.Values {
			b.room -= len(v)
		}
	}
	if b.room < 0 {
		return errTooLong
	}
	for _, s := range append([]string{n.Key, n.Value}, n.Values...) {
		if !utf8.ValidString(s) {
			return errNotUTF8
		}
	}
	return nil
}

var (
	errTooLong = fmt.Errorf("the filter is too long: it must have at most %d bytes", maxText)
	errNotUTF8 = errors.New("the filter is not valid UTF-8")
)

func (b *builder) leaf(n *Node) (c condition, err error) {
	how, ok := compares[n.Compare]
	values := n.Values
	switch {
	case len(n.Nodes) > 0:
		return c, errors.New(`a node has nodes but no op: write "and", "or" or "not"`)
	case !ok:
		return c, fmt.Errorf("there is no comparison %s: write one of eq neq in nin ex nex sw ew ct gt gte lt lte", show(n.Compare))
	case how.op == opExists && (n.Value != "" || len(values) > 0):
		return c, fmt.Errorf("%s takes no value: to compare one, write eq or neq", n.Compare)
	case how.many && (n.Value != "" || len(values) == 0):
		return c, fmt.Errorf("%s takes a list of one or more values, and no single value", n.Compare)
	case !how.many && how.op != opExists:
		if n.Value == "" || len(values) > 0 {
			return c, fmt.Errorf("%s takes one value that is not empty, and no list: for the empty text, write in or nin with a list", n.Compare)
		}
		values = []string{n.Value}
	}
	if c.op, c.not = how.op, how.not; c.op == opContains {
		if b.search++; b.search > maxSearches {
			return c, fmt.Errorf("the filter has more than %d conditions with ct", maxSearches)
		}
	}
	if err := b.setFields(&c, n.Key); err != nil {
		return c, err
	}
	if c.each {
		if c.op == opEnds || c.op == opContains {
			return c, fmt.Errorf("%s cannot search the elements of an array: write eq, in or sw", n.Compare)
		}
		b.searched += len(values) - 1
	}
	if n.Key == "subject" {
		if err := checkSubject(c.op, values); err != nil {
			return c, err
		}
	}
	for _, v := range values {
		c.texts = append(c.texts, []byte(v))
	}
	slices.SortFunc(c.texts, bytes.Compare)
	c.texts = slices.CompactFunc(c.texts, bytes.Equal)
	for _, text := range c.texts {
		// A number with a huge exponent equals only the same text.
		if d, ok := fields.ParseNumber(text); ok && !d.Huge() {
			c.numbers = append(c.numbers, d)
		}
		if t, ok := fields.ParseTime(text); ok {
			c.times = append(c.times, t)
		}
	}
	slices.SortFunc(c.numbers, compareNumbers)
	slices.SortFunc(c.times, fields.Time.Compare)
	b.name(&c)
	return c, nil
}

// checkSubject refuses conditions that fit no subject, or every subject: they are probably meant
// for a field of the value.
func checkSubject(op op, values []string) error {
	const advice = "write value.subject for a field of the value"
	if op == opExists || op >= opGreater {
		return errors.New("subject is the record's subject, which always exists and is not a number: " + advice)
	}
	for _, v := range values {
		if (op == opIs || op == opStarts) && v[:min(1, len(v))] != "/" {
			return fmt.Errorf("subject is the record's subject and begins with a slash, as in /topic/key, so %s never matches: %s", show(v), advice)
		}
	}
	return nil
}

// setFields sets the fields of a condition on a key.
func (b *builder) setFields(c *condition, key string) (err error) {
	c.key = key
	other := otherKey(key)
	if strings.HasPrefix(key, "key.") {
		key = "value." + key
	}
	if c.field, err = b.field(key); err != nil || other == "" {
		return err
	}
	c.each = strings.Contains(other, eachName)
	c.other, err = b.field(other)
	return err
}

// field returns the index of a field in b.fields, and adds it if it is new.
func (b *builder) field(key string) (uint8, error) {
	for i := range b.fields {
		if b.fields[i].key == key {
			return uint8(i), nil
		}
	}
	f, err := newField(key)
	if !utf8.ValidString(key) {
		b.others++
	}
	if err == nil && len(b.fields)-b.others == maxFields {
		err = fmt.Errorf("the filter names more than %d different fields", maxFields)
	}
	if err != nil {
		return 0, err
	}
	b.fields = append(b.fields, f)
	return uint8(len(b.fields) - 1), nil
}

// name sets the text of a condition.
func (b *builder) name(c *condition) {
	not := "not("
	switch c.op {
	case opAnd:
		c.text = "and(" + joined(c.nodes) + ")"
	case opOr:
		c.text = "or(" + joined(c.nodes) + ")"
	case opExists:
		c.text, not = nameText(c.key), "!"
	default:
		values := make([]string, len(c.texts))
		for i, text := range c.texts {
			values[i] = valueText(string(text))
		}
		if c.op >= opGreater && len(c.numbers) > 0 {
			values[0] = c.numbers[0].String()
		}
		sign := opText[c.op]
		if c.op == opIs && c.not {
			sign, not = "!=", ""
		}
		c.text = nameText(c.key) + sign + strings.Join(values, "|")
	}
	if c.not {
		c.text = not + c.text
		if not == "not(" {
			c.text += ")"
		}
	}
}

func joined(nodes []condition) string {
	texts := make([]string, len(nodes))
	for i := range nodes {
		texts[i] = nodes[i].text
	}
	return strings.Join(texts, ",")
}

// show quotes a text for an error, and cuts it if it is long.
func show(text string) string {
	const most = 80
	if len(text) > most {
		text = strings.ToValidUTF8(text[:most], "") + "…"
	}
	return string(jsontext.AppendQuoted(nil, text))
}
