package console

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// catalogueTimeout limits the wait for indexes. The cache has samples too.
const catalogueTimeout = time.Second

// A Catalogue says what apps can subscribe to. Its listings have keys of records, so they are not part of /status,
// which the read-only token may request. They have no values: the page gets those as any client does.
type Catalogue struct {
	Config     *config.Config
	Bridge     *bridge.Bridge
	Cache      *cache.Store
	ClientAddr string
	Missing    []port.NotServed // These configured topics are not in Kafka, or hidden.
	// IsKafkaUnknown is true until Kafka has listed its topics.
	IsKafkaUnknown bool
}

// A Listing is the answer to GET /console/topics.
type Listing struct {
	ClientAddr string `json:"client"`
	PublicURL  string `json:"public,omitempty"`
	HasTLS     bool   `json:"tls"`
	HasTokens  bool   `json:"tokens"`
	Found      int    `json:"found"`
	// Of those found, the cluster reads Read topics and Mappings mappings. The rest are missing or publish-only.
	Read     int     `json:"read"`
	Mappings int     `json:"mappings"`
	Shown    []Entry `json:"shown"`
	// IsKafkaUnknown means that Kafka has not listed its topics yet, so only names from the settings are right.
	IsKafkaUnknown bool `json:"kafka_unknown,omitempty"`
}

// An Entry describes a topic or a mapping.
type Entry struct {
	Topic        string   `json:"topic"`
	Mapping      string   `json:"mapping,omitempty"`
	Missing      string   `json:"missing,omitempty"` // It says why the topic, or the source of the mapping, is not there.
	Format       string   `json:"format"`
	Fields       string   `json:"fields,omitempty"` // Clients see only these.
	CanSubscribe bool     `json:"subscribe"`
	CanPublish   bool     `json:"publish"`
	HasState     bool     `json:"state"`
	Samples      []string `json:"samples,omitempty"`
}

// List returns the first topics and mappings whose names contain text, in any case.
func (c Catalogue) List(ctx context.Context, text string) Listing {
	ctx, cancel := context.WithTimeout(ctx, catalogueTimeout)
	defer cancel()
	names := c.Bridge.Topics()
	for _, m := range c.Missing {
		names = append(names, m.Topic)
	}
	for _, m := range c.Config.Mappings {
		names = append(names, m.Name)
	}
	slices.Sort(names)
	names = slices.DeleteFunc(slices.Compact(names), func(name string) bool { return !containsFold(name, text) })

	isIndexed := map[string]bool{}
	for _, t := range c.Bridge.StateTopics() {
		isIndexed[t.Topic] = t.Waiting == 0 && t.Message == ""
	}
	out := Listing{
		ClientAddr: c.ClientAddr, PublicURL: publicURL(c.Config, c.ClientAddr), HasTLS: hasTLS(c.Config), HasTokens: c.Config.Auth != nil,
		Found: len(names), Shown: []Entry{}, IsKafkaUnknown: c.IsKafkaUnknown,
	}
	for _, name := range names {
		view, _ := c.Bridge.Topic(name)
		_, mapping := sourceOf(c.Config.Mappings, name)
		switch {
		case !view.Exposed:
		case mapping != "":
			out.Mappings++
		default:
			out.Read++
		}
	}
	for _, name := range names[:min(len(names), maxTopics)] {
		out.Shown = append(out.Shown, c.entry(ctx, name, isIndexed[name]))
	}
	return out
}

func (c Catalogue) entry(ctx context.Context, name string, isIndexed bool) Entry {
	view, _ := c.Bridge.Topic(name)
	source, mapping := sourceOf(c.Config.Mappings, name)
	e := Entry{Topic: name, Mapping: mapping, Format: c.format(source), CanSubscribe: view.Exposed, CanPublish: view.Publish, HasState: view.State}
	if name == c.Config.Presence { // Only the nodes write to it.
		e.CanPublish = false
	}
	for _, m := range c.Missing {
		if m.Topic == source {
			e.Missing = m.Message
		}
	}
	if list := c.Config.Fields.Of(name); list != nil {
		e.Fields = cmp.Or(list.String(), "none")
	}
	if !view.Exposed {
		return e
	}
	isStateKnown := false
	if view.State && isIndexed {
		keys, err := indexedKeys(ctx, c.Bridge, name, view.Partitions) // The status says why there is no state.
		e.Samples, isStateKnown = sampleSubjects(name, keys), err == nil
	}
	if len(e.Samples) == 0 {
		keys := cachedKeys(c.Cache.Logs(name))
		if isStateKnown { // The cache also has deleted keys. It adds only the null key, which is in no state.
			keys = slices.DeleteFunc(keys, func(key []byte) bool { return key != nil })
		}
		e.Samples = sampleSubjects(name, keys)
	}
	return e
}

// sourceOf returns the topic in Kafka behind a name, and the definition of the mapping if the name is one.
func sourceOf(mappings []*bridge.Mapping, name string) (source, definition string) {
	for _, m := range mappings {
		if m.Name == name {
			return m.Source, m.Source + ":" + m.Template()
		}
	}
	return name, ""
}

// formatNames are those of TIDEWIRE_KAFKA_FORMATS.
var formatNames = map[native.Format]string{native.FormatJSON: "json", native.FormatText: "text", native.FormatBinary: "binary", native.FormatSchema: "schema"}

func (c Catalogue) format(topic string) string {
	return cmp.Or(c.Config.Records.ValueFormat(topic), formatNames[c.Config.Format(topic)], "by content")
}

// containsFold ignores the case, because a phone's keyboard capitalizes what people type.
func containsFold(name, text string) bool {
	return strings.Contains(strings.ToLower(name), strings.ToLower(text))
}
