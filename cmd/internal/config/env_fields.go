package config

import (
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// parseFields must run after the mappings were parsed. A list for a topic that is not served is an
// error, because the topic that was meant would show everything.
func (e *env) parseFields(c *Config, p *problems) {
	name := e.Fields.name
	c.Fields = make(map[string]*fields.List)
	for _, item := range e.Fields.list() {
		topic, names, ok := strings.Cut(item, "=")
		topic = strings.TrimSpace(topic)
		mapped := slices.ContainsFunc(c.Mappings, func(m *bridge.Mapping) bool { return m.Name == topic })
		s, notTopic := subject.Parse("/" + topic)
		list, err := fields.ParseList(names)
		switch {
		case !ok || notTopic != nil || s.Kind != subject.NullKey || strings.Contains(names, "="):
			p.add(name, item, "want the name of a topic or mapping, and its fields with | between them: orders=id|state|address.city. Commas separate topics")
		case err != nil:
			p.add(name, item, "%v", err)
		case c.Fields[topic] != nil:
			p.add(name, item, "%s occurs twice: write all its fields in one list, with | between them", topic)
		case !mapped && !c.Topics.Match(topic, false):
			p.add(name, item, "neither TIDEWIRE_KAFKA_TOPICS nor TIDEWIRE_SUBJECTS has a topic %s: correct the name", topic)
		default:
			c.Fields[topic] = list
		}
	}
	for _, m := range c.Mappings { // a new mapping must not show what its source hides
		if list := c.Fields[m.Source]; list != nil && c.Fields[m.Name] == nil {
			c.Fields[m.Name], _ = fields.ParseList(list.String()) // a copy, for warnings of its own
		}
		if list := c.Fields[m.Name]; list != nil {
			checkSortFields(m, list, p)
		}
	}
}

// checkSortFields refuses a mapping that is sorted by a hidden field. Its segments look like noise, so
// nobody would notice that they give the values away.
func checkSortFields(m *bridge.Mapping, list *fields.List, p *problems) {
	for _, field := range m.SortFields() {
		if name, err := fields.Parse(field); err == nil && !list.ShowsWhole(name) {
			p.add("TIDEWIRE_SUBJECTS", m.Name, "it is sorted by %s, which TIDEWIRE_FIELDS hides, but clients can read the value from the subjects: "+
				"add |%[1]s to the fields of %s, or sort by another field", field, m.Name)
		}
	}
}

// FieldWarnings returns the topics whose last value lost everything when it was cut, and those that
// are not among the served ones: if an expression selects topics, a misspelt name passes the start.
func (c *Config) FieldWarnings(served func() []string) (all []port.TopicWarning) {
	if len(c.Fields) == 0 {
		return nil
	}
	topics := served()
	for topic, list := range c.Fields {
		why := list.Warning()
		if _, found := slices.BinarySearch(topics, topic); !found && len(topics) > 0 {
			why = "there is no such topic: correct the name, or the topic that was meant shows all its fields"
		}
		if why != "" {
			all = append(all, port.TopicWarning{Topic: topic, Key: "fields", Message: "TIDEWIRE_FIELDS names fields of " + topic + ", but " + why})
		}
	}
	return all
}

// fieldExposures finds mappings whose hidden fields everybody may read in their source.
func (c *Config) fieldExposures(where string) (all []Exposure) {
	for _, m := range c.Mappings {
		anonymous, _ := c.Anonymous.InTopic(m.Source)
		if open := c.Auth == nil && c.Webhook == nil || len(anonymous) > 0; open && c.Fields[m.Name] != nil && c.Fields[m.Source] == nil {
			all = append(all, Exposure{
				Where: where, Warn: true,
				What:   "the fields that " + m.Name + " hides can be read in " + m.Source + " without a token",
				Remedy: "Name the fields of " + m.Source + " in TIDEWIRE_FIELDS too, or require tokens that have no permission for it",
			})
		}
	}
	return all
}
