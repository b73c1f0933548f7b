package kafkaio

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// Selectors selects topics by name, and by regular expressions that must match the whole name. The
// zero value selects none.
type Selectors struct {
	names    map[string]bool
	patterns []pattern
}

// pattern is a regular expression. entry is its text in the list, including the slashes.
type pattern struct {
	entry string
	re    *regexp.Regexp
}

// match reports whether the pattern selects a topic. It never selects an internal one, see
// Selectors.Match.
func (p pattern) match(topic string, internal bool) bool {
	return !internal && !strings.HasPrefix(topic, "__") && !isMirrorMakers(topic) && p.re.MatchString(topic)
}

// isMirrorMakers reports whether MirrorMaker 2 keeps its own data under this name. It never copies such a topic, so a
// failover would find it missing. Other names that end with "internal", and "heartbeats", may be those of an app.
func isMirrorMakers(topic string) bool {
	return strings.HasPrefix(topic, "mm2-") && strings.HasSuffix(topic, "internal") || strings.HasSuffix(topic, ".checkpoints.internal")
}

// maxTopicName is Kafka's limit.
const maxTopicName = 249

// ParseSelectors reads a comma separated list of topic names and /regular expressions/ (RE2). A
// regular expression may contain commas. Space around an entry is ignored. An empty list selects
// nothing.
func ParseSelectors(list string) (Selectors, error) {
	s := Selectors{names: map[string]bool{}}
	for rest := strings.TrimSpace(list); rest != ""; {
		var item string
		if rest[0] == '/' {
			end := closingSlash(rest)
			if end < 0 {
				return Selectors{}, fmt.Errorf("topic pattern %q has no closing slash", rest)
			}
			item, rest = rest[1:end], rest[end+1:]
			if item == "" {
				return Selectors{}, fmt.Errorf("topic pattern // is empty")
			}
			re, err := regexp.Compile("^(?:" + item + ")$")
			if err != nil {
				return Selectors{}, fmt.Errorf("topic pattern /%s/: %w", item, err)
			}
			s.patterns = append(s.patterns, pattern{"/" + item + "/", re})
		} else {
			item, _, _ = strings.Cut(rest, ",")
			rest = rest[len(item):]
			item = strings.TrimSpace(item)
			if err := checkTopicName(item); err != nil {
				return Selectors{}, err
			}
			s.names[item] = true
		}
		rest = strings.TrimSpace(rest)
		if rest == "" {
			break
		}
		if rest[0] != ',' {
			return Selectors{}, fmt.Errorf("topics: a comma is missing before %q", rest)
		}
		if rest = strings.TrimSpace(rest[1:]); rest == "" {
			return Selectors{}, fmt.Errorf("topics: nothing follows the last comma of %q", list)
		}
	}
	return s, nil
}

// With returns selectors that select one more topic, or an error if Kafka does not allow its name.
func (s Selectors) With(name string) (Selectors, error) {
	if err := checkTopicName(name); err != nil {
		return Selectors{}, err
	}
	names := map[string]bool{name: true}
	maps.Copy(names, s.names)
	return Selectors{names: names, patterns: s.patterns}, nil
}

// String returns the list in the format of ParseSelectors, names first.
func (s Selectors) String() string { return strings.Join(append(s.Names(), s.Patterns()...), ",") }

// Patterns returns the regular expressions, with their slashes.
func (s Selectors) Patterns() (all []string) {
	for _, p := range s.patterns {
		all = append(all, p.entry)
	}
	return all
}

// MatchAny is like Match, but its expressions also select internal topics. That is for settings that hide something.
func (s Selectors) MatchAny(topic string) bool {
	return s.names[topic] || slices.ContainsFunc(s.patterns, func(p pattern) bool { return p.re.MatchString(topic) })
}

// closingSlash returns the index of the slash that ends the pattern at the start of s: the first
// one before a comma or the end. Topic names cannot contain slashes, so patterns seldom do.
func closingSlash(s string) int {
	for i := 1; i < len(s); i++ {
		if s[i] != '/' {
			continue
		}
		after := strings.TrimLeft(s[i+1:], " \t")
		if after == "" || after[0] == ',' {
			return i
		}
	}
	return -1
}

// checkTopicName returns an error if Kafka does not allow name for a topic.
func checkTopicName(name string) error {
	switch {
	case name == "":
		return fmt.Errorf("topics: an entry is empty")
	case name == "." || name == "..":
		return fmt.Errorf("topic name %q is not allowed in Kafka", name)
	case len(name) > maxTopicName:
		return fmt.Errorf("topic name %.20q... is longer than %d characters", name, maxTopicName)
	}
	for _, r := range name {
		isAlphanumeric := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9'
		if !isAlphanumeric && r != '.' && r != '_' && r != '-' {
			return fmt.Errorf("topic name %q: the character %q is not allowed in Kafka (regular expressions go between slashes)", name, r)
		}
	}
	return nil
}

// Names returns the topics that are selected by their full names, sorted.
func (s Selectors) Names() []string { return slices.Sorted(maps.Keys(s.names)) }

// Access reports for what the settings select a name, provided that Kafka does not mark the topic as internal.
func (t *Topics) Access(topic string) (isExposed, isPublishable bool) {
	isValid := checkTopicName(topic) == nil
	return isValid && t.cfg.Expose.Match(topic, false), isValid && t.cfg.Publish.Match(topic, false)
}

// Empty reports whether nothing is selected.
func (s Selectors) Empty() bool { return len(s.names) == 0 && len(s.patterns) == 0 }

// Match reports whether the topic is selected. An internal topic must be selected by its full name,
// not by a regular expression. Internal topics are those that Kafka marks as such, those whose
// names start with two underscores, like Kafka's own, and those of MirrorMaker.
func (s Selectors) Match(topic string, internal bool) bool {
	if s.names[topic] {
		return true
	}
	for _, p := range s.patterns {
		if p.match(topic, internal) {
			return true
		}
	}
	return false
}
