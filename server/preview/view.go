package preview

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/internal/jsontext"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// How many reasons and names of fields are printed for a topic or mapping.
const (
	maxReasons = 5
	maxFields  = 40
)

// A view is what the clients of a topic or mapping get of a sample.
type view struct {
	name     string
	mapping  *bridge.Mapping // nil: it is a topic of Kafka
	cut      *fields.List    // nil: clients see all fields
	needsKey bool
	// decodesKeys and decodesValues mean that what still names a schema could not be read.
	decodesKeys, decodesValues bool

	rows, deletions int
	unlisted        int // rows that reach nobody
	reasons         []reason
	subject         string   // of the last row that has one
	fields          []string // of all such rows
}

// A reason counts the rows that reach nobody because of it, and has the place of the last.
type reason struct {
	why       string
	rows      int
	partition int32
	offset    bridge.Offset
	excused   bool // the mapping calls it normal
}

func newView(cfg *config.Config, topic string, m *bridge.Mapping) *view {
	v := &view{name: topic, mapping: m, needsKey: !cfg.NoState && cfg.State.Match(topic, false)}
	if m != nil {
		v.name = m.Name
	}
	v.cut = cfg.Fields.Of(v.name)
	v.decodesKeys = cfg.DecodesKeys(topic)
	v.decodesValues = cfg.SchemaTopics()[topic] || cfg.Patterns != nil && cfg.Patterns.ValuesWithSchema(topic)
	if cfg.Records != nil && cfg.Records.Of(topic) != nil {
		format := cfg.Records.Of(topic)
		v.decodesValues = v.decodesValues || format.Value != port.Unchanged
	}
	return v
}

func isEncoded(text []byte) bool {
	_, _, encoded := port.SplitSchema(text)
	return encoded
}

// add adds a decoded record.
func (v *view) add(partition int32, r bridge.Record) {
	if r.Value == nil || string(r.Key) == port.NoRow {
		v.deletions++
		return
	}
	v.rows++
	shown, why := v.show(r)
	if why == "" {
		v.note(shown)
		return
	}
	v.unlisted++
	excused := v.mapping != nil && v.mapping.Excuses(r)
	cause, _, _ := strings.Cut(why, ";") // the rest names the fields of one record
	i := slices.IndexFunc(v.reasons, func(r reason) bool { return strings.HasPrefix(r.why+";", cause+";") })
	if i >= 0 {
		v.reasons[i] = reason{why, v.reasons[i].rows + 1, partition, r.Offset, excused}
	} else if len(v.reasons) < maxReasons {
		v.reasons = append(v.reasons, reason{why, 1, partition, r.Offset, excused})
	}
}

// show returns a row as clients get it, under its first subject, or why they do not.
func (v *view) show(r bridge.Record) (_ bridge.Record, why string) {
	lacksKey := v.decodesKeys && isEncoded(r.Key)
	if lacksKey {
		r.Key = nil
	}
	keys := [][]byte{r.Key}
	if v.mapping != nil {
		keys, why = v.mapping.Explain(r)
	}
	switch {
	case v.decodesValues && isEncoded(r.Value):
		return r, "their values cannot be read"
	case lacksKey && (why != "" || v.mapping == nil):
		return r, "their keys cannot be read"
	case len(keys) == 0:
		return r, cmp.Or(why, "the mapping makes no key")
	case keys[0] == nil && v.needsKey:
		return r, "they have no keys, which a state needs"
	}
	r.Key = keys[0]
	if v.cut != nil {
		cut, ok := v.cut.Cut(nil, r.Value)
		if !ok {
			return r, "their values are not JSON objects, so they cannot be projected to TIDEWIRE_FIELDS"
		}
		r.Value = cut
	}
	return r, ""
}

// note keeps the subject and the names of the fields of a row.
func (v *view) note(r bridge.Record) {
	s := subject.Subject{Kind: subject.OneKey, Topic: v.name, Key: r.Key}
	if r.Key == nil {
		s.Kind = subject.NullKey
	}
	v.subject = s.String()
	value := fields.Object(r.Value)
	if value == nil {
		return
	}
	_ = jsontext.EachField(value, func(quoted, _ []byte) error {
		if name, _ := jsontext.Unquote(quoted); len(v.fields) <= maxFields && !slices.Contains(v.fields, name) {
			v.fields = append(v.fields, name)
		}
		return nil
	})
}

func (v *view) print(p *Preview) {
	where := "topic " + v.name
	if v.mapping != nil {
		where = "mapping " + v.name
	}
	p.print("sample", where, "rows: %d, unmapped: %d, tombstones: %d", v.rows, v.unlisted, v.deletions)
	if v.subject != "" {
		p.print("", "", "a subject: %.200s", v.subject)
		p.print("", "", "fields: %s", v.fieldList())
	}
	for _, r := range v.reasons {
		text := fmt.Sprintf("%d of %d rows, the last at offset %d of partition %d: %s", r.rows, v.rows, r.offset, r.partition, r.why)
		if r.why == port.WhyEmptyArray || r.excused && v.subject != "" {
			p.print("", "", "%s", text)
		} else {
			p.warn(where, "%s", text)
		}
	}
	if v.mapping != nil {
		for _, message := range v.mapping.SortWarnings() {
			p.warn(where, "%s", message)
		}
	}
	if unseen := v.unseenFields(); len(unseen) > 0 {
		p.warn(where, "no row of the sample has %s: check the names in TIDEWIRE_FIELDS", strings.Join(unseen, ", "))
	}
}

func (v *view) fieldList() string {
	if len(v.fields) == 0 {
		return "none. If the values have a schema, see TIDEWIRE_KAFKA_FORMATS"
	}
	var names []string
	for _, name := range v.fields {
		names = append(names, fmt.Sprintf("%.60s", name))
	}
	if len(names) > maxFields {
		names[maxFields] = "…"
	}
	return strings.Join(names, ", ")
}

// unseenFields returns the names of TIDEWIRE_FIELDS whose outermost field no row has.
func (v *view) unseenFields() (unseen []string) {
	if v.cut == nil || v.subject == "" || len(v.fields) > maxFields {
		return nil
	}
	for text := range strings.SplitSeq(v.cut.String(), "|") {
		name, err := fields.Parse(text)
		if err == nil && name.In != fields.Header && len(name.Path) > 0 && !slices.Contains(v.fields, name.Path[0]) {
			unseen = append(unseen, text)
		}
	}
	return unseen
}
