package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fields"
)

// A permission to publish restricts only the key of a record. If a mapping takes the room or the owner of a
// list from another part, a client can publish under its own key, and still write into the list of anybody.

// chosenByPublishers reports each mapping in which publishers choose a segment that decides who may read.
func (s *misconfigurations) chosenByPublishers(c *Config, permissions []permission) {
	for _, m := range c.Mappings {
		if !c.PublishTopics.Match(m.Source, false) || c.Records.isReadOnly(m.Source) {
			continue
		}
		var reads, publishes []permission
		for _, p := range permissions {
			switch {
			case p.publishes && p.topic == m.Source:
				publishes = append(publishes, p)
			case !p.publishes && p.topic == m.Name:
				reads = append(reads, p)
			}
		}
		for _, read := range reads {
			s.inList(m, read, publishes)
		}
	}
}

// inList reports the first segment of a mapping that a permission to read depends on, and that publishers choose.
func (s *misconfigurations) inList(m *bridge.Mapping, read permission, publishes []permission) {
	// A rule without placeholders, such as /chat/board/* if /admins/${sub}, restricts its list by fixed text.
	isFixedRule := read.variable == memberSub && strings.Join(read.placeholders, "") == ""
	for i, placeholder := range read.placeholders {
		if placeholder == "" && !isFixedRule {
			continue
		}
		for _, ref := range refsOfSegment(m, i) {
			if ref.In == fields.Header && ref.Path[0] == port.HeaderUser {
				continue // The node sets this header from the token.
			}
			if ref.In != fields.Key {
				s.add("TIDEWIRE_SUBJECTS", unrestrictedFieldRemedy(m, ref),
					"clients may publish to %s and choose %s, which selects the lists of %s: a user can write into the lists of others", m.Source, ref.Text, read.text)
				return
			}
			open := slices.IndexFunc(publishes, func(p permission) bool { return !p.restricts(ref) })
			if open >= 0 {
				s.add(publishes[open].variable, "Give that part of the key a claim such as ${sub}, or a name that a rule in "+memberPub+" checks, and remove the wider permission",
					"%s lets clients choose %s, which selects the lists of %s: a user can write into the lists of others", publishes[open].text, ref.Text, read.text)
				return
			}
			if p, found := withOtherClaim(publishes, ref, placeholder); found {
				s.add(p.variable, "Give "+placeholder+" the same place in the keys of all permissions to publish, and map that segment",
					"%s has %s in %s, which %s takes for %s: if the two are equal, a user can write into the lists of others",
					p.text, p.placeholders[ref.KeySegment], ref.Text, read.text, placeholder)
				return
			}
		}
	}
}

// withOtherClaim finds a permission to publish that has a claim in the segment of the key where readers expect a
// placeholder. That is a misconfiguration only if a permission to publish uses the placeholder too. Otherwise it may be another
// word for the same thing, as {user} is for ${sub}.
func withOtherClaim(publishes []permission, ref fields.Ref, placeholder string) (permission, bool) {
	isUsed := slices.ContainsFunc(publishes, func(p permission) bool { return slices.Contains(p.placeholders, placeholder) })
	if placeholder == "" || !isUsed || ref.KeySegment == fields.NoSegment {
		return permission{}, false
	}
	for _, p := range publishes {
		if ref.KeySegment >= len(p.placeholders) {
			continue
		}
		if other := p.placeholders[ref.KeySegment]; other != placeholder && strings.HasPrefix(other, "$") {
			return p, true
		}
	}
	return permission{}, false
}

func unrestrictedFieldRemedy(m *bridge.Mapping, ref fields.Ref) string {
	return fmt.Sprintf("Begin the keys with that value, write ${key[0]} for ${%s} in %s, and let the permission to publish restrict the key's first segment. "+
		"Or remove %s from TIDEWIRE_KAFKA_PUBLISH_TOPICS, and let your backend write it", ref.Text, m.Name, m.Source)
}

// refsOfSegment returns the parts of a record that make one segment of a mapping's subjects. It returns
// ${key} as the segment of the key that appears there: at the end of a template the key has any number of
// segments, and elsewhere one.
func refsOfSegment(m *bridge.Mapping, index int) []fields.Ref {
	template := fields.TemplateSegments(m.Template())
	at := min(index, len(template)-1)
	if at < index && !shapeOf(m.Template()).open {
		return nil
	}
	refs := slices.Clone(template[at].Refs)
	for i, ref := range refs {
		if ref.IsWholeKey() && ref.Direction == "" {
			refs[i].KeySegment = index - at
			refs[i].Text = fmt.Sprintf("key[%d]", index-at)
		}
	}
	return refs
}

// restricts reports whether a permission to publish decides the value of a part of the key, by fixed text, a
// claim or a name of its rule. A field of a JSON key may be anywhere in the key, so only an exact subject restricts it.
func (p permission) restricts(ref fields.Ref) bool {
	return !p.isPattern || ref.KeySegment != fields.NoSegment && ref.KeySegment < len(p.segments)
}
