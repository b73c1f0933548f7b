package config

import (
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// parseFields must run after the mappings were parsed. A list for a topic that is not served is an
// error, because the topic that was meant would show everything.
func (e *env) parseFields(c *Config, p *problems) {
	name := e.Fields.name
	lists, sources := make(map[string]*fields.List), make(map[string]string)
	for _, m := range c.Mappings {
		sources[m.Name] = m.Source
	}
	var patterns []fields.Pattern
	seen := make(map[string]bool)
	for _, item := range formatEntries(e.Fields.value) { // Its entries are written like those of the formats.
		topic := item.topic
		s, notTopic := subject.Parse("/" + topic)
		isNamed := item.isPattern() || notTopic == nil && s.Kind == subject.NullKey
		list, err := fields.ParseList(item.form)
		switch {
		case !strings.Contains(item.text, "=") || !isNamed || item.key || strings.Contains(item.form, "="):
			p.add(name, item.text, "want the name of a topic or mapping, or a /regular expression/ for topics, and its fields with | between them: orders=id|state|address.city. Commas separate topics")
		case err != nil:
			p.add(name, item.text, "%v", err)
		case seen[topic]:
			p.add(name, item.text, "%s occurs twice: write all its fields in one list, with | between them", topic)
		case item.isPattern():
			if pattern, err := c.fieldsPattern(topic, list); err != nil {
				p.add(name, item.text, "%v", err)
			} else {
				patterns = append(patterns, pattern)
			}
		case sources[topic] == "" && !c.Topics.Match(topic, false):
			p.add(name, item.text, "neither TIDEWIRE_KAFKA_TOPICS nor TIDEWIRE_SUBJECTS has a topic %s: correct the name", topic)
		default:
			lists[topic] = list
		}
		seen[topic] = true
	}
	c.Fields = fields.NewProjections(lists, patterns, sources)
	for _, m := range c.Mappings {
		if list := c.Fields.Of(m.Name); list != nil {
			checkSortFields(m, list, p)
		}
	}
}

// nextEntry finds the start of another entry within an expression. No topic's name has an equals sign or a slash.
var nextEntry = regexp.MustCompile(`=.*,|,\s*/`)

// fieldsPattern refuses an expression that can select no topic, because the topics that were meant would show
// everything.
func (c *Config) fieldsPattern(expression string, list *fields.List) (fields.Pattern, error) {
	topics, err := kafkaio.ParseSelectors(expression)
	if slices.ContainsFunc(topics.Patterns(), nextEntry.MatchString) {
		return fields.Pattern{}, errors.New("an expression runs into the next entry: end each with /=, as in /org-.*/=id")
	}
	if err == nil && len(c.Topics.Patterns()) == 0 && !slices.ContainsFunc(c.Topics.Names(), topics.MatchAny) {
		err = errors.New("it matches no topic of TIDEWIRE_KAFKA_TOPICS. An expression must match a whole name, as /org-.*/ does, and selects no mapping")
	}
	return fields.Pattern{Text: expression, Matches: topics.MatchAny, List: list}, err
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
	names, patterns := c.Fields.Names(), c.Fields.Patterns()
	if len(names)+len(patterns) == 0 {
		return nil
	}
	warn := func(topic, why string) {
		all = append(all, port.TopicWarning{Topic: topic, Key: "fields", Message: "TIDEWIRE_FIELDS names fields of " + topic + ", but " + why})
	}
	topics := served()
	if len(topics) == 0 {
		return nil
	}
	for _, topic := range topics {
		if list := c.Fields.Of(topic); list != nil {
			if why := list.Warning(); why != "" {
				warn(topic, why)
			}
		}
	}
	for _, name := range names {
		if _, found := slices.BinarySearch(topics, name); !found {
			warn(name, "there is no such topic: correct the name, or the topic that was meant shows all its fields")
		}
	}
	for _, pattern := range patterns {
		if !slices.ContainsFunc(topics, func(topic string) bool { return pattern.Matches(topic) && c.mappingNamed(topic) == nil }) {
			warn(pattern.Text, "it matches no topic in Kafka yet. If it should, correct it, or those topics show all their fields: "+
				"an expression must match a whole name, as /org-.*/ does")
		}
	}
	return all
}

// hidesMoreThanSource reports whether a mapping hides something of which its source hides nothing.
func (c *Config) hidesMoreThanSource(m *bridge.Mapping) bool {
	return c.Fields.Has(m.Name) && !c.Fields.Has(m.Source) || c.Fields.CutsValues(m.Name) && !c.Fields.CutsValues(m.Source)
}

// fieldExposures finds mappings whose hidden fields everybody may read in their source, or that only seem projected.
func (c *Config) fieldExposures(where string) (all []Exposure) {
	for _, m := range c.Mappings {
		if i := slices.IndexFunc(c.Fields.Patterns(), func(p fields.Pattern) bool { return p.Matches(m.Name) }); i >= 0 && !c.Fields.Has(m.Name) {
			all = append(all, Exposure{
				Where: where, Warn: true,
				What:   m.Name + " shows all its fields, because " + c.Fields.Patterns()[i].Text + " selects only topics in Kafka, and no mapping",
				Remedy: "Name the fields of " + m.Name + " or of " + m.Source + " in TIDEWIRE_FIELDS",
			})
		}
		anonymous, _ := c.Anonymous.InTopic(m.Source)
		if open := c.Auth == nil && c.Webhook == nil || len(anonymous) > 0; open && c.hidesMoreThanSource(m) {
			all = append(all, Exposure{
				Where: where, Warn: true,
				What:   "the fields that " + m.Name + " hides can be read in " + m.Source + " without a token",
				Remedy: "Name the fields of " + m.Source + " in TIDEWIRE_FIELDS too, or require tokens that have no permission for it",
			})
		}
	}
	return all
}
