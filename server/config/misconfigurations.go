package config

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/internal/usertext"
)

// A Misconfiguration is a setting that is valid, but hardly does what was meant. It does not prevent the start,
// because a configuration that worked yesterday must work today.
type Misconfiguration struct {
	Variable string
	What     string
	Remedy   string
}

type misconfigurations []Misconfiguration

func (s *misconfigurations) add(variable, remedy, what string, args ...any) {
	*s = append(*s, Misconfiguration{Variable: variable, What: fmt.Sprintf(what, args...), Remedy: remedy})
}

// findMisconfigurations checks a configuration that parse has accepted.
func (e *env) findMisconfigurations(c *Config) []Misconfiguration {
	var s misconfigurations
	for _, m := range c.Mappings {
		s.inMapping(m, shapeOf(m.Template()))
	}
	permissions := e.permissions(c)
	for _, p := range permissions {
		s.inPermission(c, p)
	}
	s.inRules(c, slices.Concat(e.UserSub.list(), e.AnonymousSub.list()))
	s.bypassed(c, e.UserSub.list(), e.AnonymousSub.list())
	s.cutAndWritten(c)
	s.chosenByPublishers(c, permissions)
	s.inConditionOperands(c)
	s.unexpandedSecrets(e)
	s.oversizedCache(c.CacheBytes, memory())
	return s
}

// A keyShape is the key of a mapping or permission.
type keyShape struct {
	segments []string // with hole for each placeholder
	open     bool     // it ends with a record's own key, which may have more segments
}

// hole is a byte that no variable can have.
const hole = "\x00"

var (
	placeholders = regexp.MustCompile(`\$\{[^}]*\}`)
	// foreignPlaceholder matches a segment with a placeholder as other programs write it.
	foreignPlaceholder = regexp.MustCompile(`[${}]|<.+>|^:\w|^%[\w.]+%$|%\(|^(value|key|header)\.\w`)
	strayDirection     = regexp.MustCompile(`(?i)\x00\W(asc|desc)\b`)
)

func shapeOf(template string) keyShape {
	return keyShape{strings.Split(placeholders.ReplaceAllString(template, hole), "/"), strings.HasSuffix(template, "/${key}")}
}

func shown(segment string) string { return strings.ReplaceAll(segment, hole, "${…}") }

func (s *misconfigurations) inMapping(m *bridge.Mapping, key keyShape) {
	const variable = "TIDEWIRE_SUBJECTS"
	for _, segment := range key.segments {
		switch {
		case foreignPlaceholder.MatchString(segment), segment == "*", strings.TrimSpace(segment) != segment:
			s.add(variable, "Write a field as ${name}, with one $ and no spaces around it. Only a Compose file needs $${name}",
				"%q puts the same text into every subject of %s", shown(segment), m.Name)
		case strayDirection.MatchString(segment):
			s.add(variable, "Write the direction inside the braces: ${due[asc]} or ${due[desc]}", "%q does not sort %s", shown(segment), m.Name)
		case segment == "":
			s.add(variable, "Remove the slash. If a shell has replaced ${…}, use single quotes; in a Compose file write $${…}",
				"the subjects of %s have an empty segment", m.Name)
		case strings.Count(segment, hole) > 1:
			s.add(variable, "Put a / between them", "%s has two fields in one segment, so records of different users can get the same subject", m.Name)
		}
	}
}

// mayMatch reports whether a key of this shape can have these segments, or with isPattern begin with them.
func (k keyShape) mayMatch(segments []string, isPattern bool) bool {
	for i, segment := range segments[:min(len(segments), len(k.segments))] {
		if segment != k.segments[i] && !strings.ContainsAny(segment+k.segments[i], hole+"%") {
			return false
		}
	}
	if len(segments) < len(k.segments) {
		return isPattern
	}
	return k.open || !isPattern && len(segments) == len(k.segments)
}

// bypassed finds permissions for a user's own rows beside one that gives everybody all of them.
func (s *misconfigurations) bypassed(c *Config, ofUsers, anonymous []string) {
	for _, own := range ofUsers {
		topic, key, _ := strings.Cut(strings.TrimPrefix(own, "/"), "/")
		if !strings.Contains(key, "${") {
			continue
		}
		for _, m := range c.Mappings {
			if m.Name != topic {
				continue
			}
			for _, all := range slices.Concat(ofUsers, anonymous) {
				// A source that is cut may show to all what is public of each row.
				if all == "/"+m.Name+"/*" || all == "/"+m.Source+"/*" && !c.Fields.CutsValues(m.Source) {
					s.add("TIDEWIRE_USER_SUB", "Remove "+all+", unless the rows are public", "%s gives users their own rows, but %s gives them all rows", own, all)
				}
			}
		}
	}
}

// onlyAuthor finds a projection that was meant to add the author, but hides all else.
func (s *misconfigurations) onlyAuthor(name string, list *fields.List) {
	if list.String() == "header."+bridge.HeaderUser {
		s.add("TIDEWIRE_FIELDS", "Name the fields too, as in text|"+list.String()+", or * for the whole value", "%s shows only its authors, so clients get {} for each value", name)
	}
}

// cutAndWritten finds topics that apps write, but do not see as Kafka has them. It leaves out a projection that names
// the author, because that is the only way to show who has published.
func (s *misconfigurations) cutAndWritten(c *Config) {
	const remedy = "Let apps publish their edits to another topic, from which your backend applies them"
	const erases = "apps see only a part of %s, and may publish to %s: one that writes a row back erases the hidden fields and headers"
	for _, pattern := range c.Fields.Patterns() {
		if pattern.List.ShowsAuthor() {
			s.onlyAuthor(pattern.Text, pattern.List)
		} else if slices.Contains(c.PublishTopics.Patterns(), pattern.Text) {
			s.add("TIDEWIRE_FIELDS", remedy, erases, pattern.Text, pattern.Text)
		}
	}
	projected := slices.DeleteFunc(c.PublishTopics.Names(), func(topic string) bool { return !c.Fields.Has(topic) })
	for _, name := range slices.Compact(slices.Sorted(slices.Values(append(projected, c.Fields.Names()...)))) {
		if list := c.Fields.Of(name); list.ShowsAuthor() {
			s.onlyAuthor(name, list)
			continue
		}
		topic := name
		if i := slices.IndexFunc(c.Mappings, func(m *bridge.Mapping) bool { return m.Name == name }); i >= 0 {
			topic = c.Mappings[i].Source
		}
		if c.PublishTopics.Match(topic, false) && topic != c.Presence && (topic == name || !c.Fields.Has(topic)) {
			s.add("TIDEWIRE_FIELDS", remedy, erases, name, topic)
		}
	}
	if c.Records == nil {
		return
	}
	named := usertext.List(c.PublishTopics.String()) // either setting may select the topic by an expression
	for _, f := range c.formatEntries {
		named = append(named, f.topic)
	}
	slices.Sort(named)
	for _, topic := range slices.Compact(named) {
		if !strings.Contains(topic, "/") && c.PublishTopics.Match(topic, false) && c.Records.isReadOnly(topic) {
			s.add("TIDEWIRE_KAFKA_PUBLISH_TOPICS", remedy, "nodes only read the format of %s, and refuse every publish to it", topic)
		}
	}
}
