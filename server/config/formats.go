package config

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/usertext"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/server/schemafiles"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// formatEntry is one entry of TIDEWIRE_KAFKA_FORMATS. It gives the format of the values or keys of
// a topic, or of all topics that match a regular expression between slashes, as in
// TIDEWIRE_KAFKA_TOPICS.
type formatEntry struct {
	text   string // as it was given
	topic  string // the name, or the expression with its slashes
	key    bool
	form   string
	topics kafkaio.Selectors
	// fileType is the type of TIDEWIRE_SCHEMA_FILES that form selects, or nil.
	fileType *schemafiles.Type
}

func (f *formatEntry) isPattern() bool { return strings.HasPrefix(f.topic, "/") }

// formatEntries splits the list. An expression may contain commas and equals signs: it ends with
// the slash before =, /key=, /decimal= or /conditions=.
func formatEntries(list string) (out []formatEntry) {
	for rest := strings.TrimSpace(list); rest != ""; {
		end := 0
		if rest[0] == '/' {
			end = max(0, patternEnd(rest))
		}
		item, _, _ := strings.Cut(rest[end:], ",")
		item = rest[:end+len(item)]
		rest = strings.TrimSpace(strings.TrimPrefix(rest[len(item):], ","))
		f := formatEntry{text: usertext.Value(item)}
		if f.text == "" {
			continue
		}
		end = min(end, len(f.text))
		topic, form, _ := strings.Cut(f.text[end:], "=")
		f.topic, f.key = strings.CutSuffix(strings.TrimSpace(f.text[:end]+topic), "/key")
		f.form = strings.TrimSpace(form)
		out = append(out, f)
	}
	return out
}

// patternEnd returns the index after the closing slash of the expression with which s starts, or -1
// if there is none.
func patternEnd(s string) int {
	for i := 1; i < len(s); i++ {
		if after := strings.TrimLeft(s[i+1:], " \t"); s[i] == '/' && (strings.HasPrefix(after, "=") || strings.HasPrefix(after, "/key") ||
			strings.HasPrefix(after, decimalSuffix) || strings.HasPrefix(after, conditionsSuffix)) {
			return i + 1
		}
	}
	return -1
}

// FormatPatterns are the formats of topics that regular expressions select. The first expression
// that matches counts.
type FormatPatterns struct {
	values, keys []formatPattern
	found        sync.Map // topic → native.Format; a cache, because each record needs it
}

type formatPattern struct {
	topic  string // with slashes
	topics kafkaio.Selectors
	form   native.Format
}

var (
	_ native.Formats        = (*FormatPatterns)(nil)
	_ bridge.SchemaPatterns = (*FormatPatterns)(nil)
)

// Format implements native.Formats.
func (f *FormatPatterns) Format(topic string) native.Format {
	if form, ok := f.found.Load(topic); ok {
		return form.(native.Format)
	}
	form := native.FormatByContent
	if i := slices.IndexFunc(f.values, func(p formatPattern) bool { return p.topics.Match(topic, false) }); i >= 0 {
		form = f.values[i].form
	}
	f.found.Store(topic, form)
	return form
}

// ValuesWithSchema implements bridge.SchemaPatterns.
func (f *FormatPatterns) ValuesWithSchema(topic string) bool {
	return f.Format(topic) == native.FormatSchema
}

// KeysWithSchema implements bridge.SchemaPatterns.
func (f *FormatPatterns) KeysWithSchema(topic string) bool {
	return slices.ContainsFunc(f.keys, func(p formatPattern) bool { return p.topics.Match(topic, false) })
}

// GoString implements native.Formats and bridge.SchemaPatterns.
func (f *FormatPatterns) GoString() string {
	var b strings.Builder
	for _, p := range f.values {
		fmt.Fprintf(&b, "%s=%d,", p.topic, p.form)
	}
	for _, p := range f.keys {
		fmt.Fprintf(&b, "%s/key,", p.topic)
	}
	return b.String()
}

// Format returns the format of a topic's values, by its name or by an expression.
func (c *Config) Format(topic string) native.Format {
	form, named := c.Formats[topic]
	if !named && c.Patterns != nil {
		return c.Patterns.Format(topic)
	}
	return form
}

// FormatsWithoutTopic returns the entries of TIDEWIRE_KAFKA_FORMATS that match none of Kafka's
// topics, as they were given.
func (c *Config) FormatsWithoutTopic(topics map[string]bridge.TopicMeta) (entries []string) {
	for _, f := range slices.Concat(c.formatEntries, c.Decimals, c.waivers) {
		there := c.isMapping(f.topic)
		for name := range topics {
			there = there || f.topics.Match(name, false)
		}
		if !there {
			entries = append(entries, f.text)
		}
	}
	return entries
}
