// Package preview shows what apps will get, for tidewire check --kafka. It reads a sample of each topic
// (sample.go), decodes it as a node does, and describes it for the topic and each of its mappings (view.go).
// It prints one subject and the names of fields, but no other value.
package preview

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/kafkaio/schema"
	"github.com/tidewire/tidewire/server/config"
)

// A Preview prints lines of three columns, with tabs between them.
type Preview struct {
	Config   *config.Config
	Decoding bridge.Config    // as bridge.DecodeSample takes it
	Registry *schema.Registry // nil: there is none
	Topics   []string         // These are the topics in Kafka that apps read or publish to.
	Out      io.Writer

	// Run sets these.
	Missing bool // the node would not work as configured
	Warned  bool // apps would lack something
}

// Run asks the registry, and describes all topics that clients may read.
func (p *Preview) Run(ctx context.Context, client *kafkaio.Client) {
	p.askRegistry(ctx)
	s := newSampler(ctx, client, p.Config.Topics)
	defer s.close()
	topics, err := s.list(ctx)
	if err != nil {
		p.warn("topics", "cannot list them for a sample: %v", err)
		return
	}
	for _, m := range p.Config.Mappings {
		if !topics[m.Source].Exposed {
			p.warn("mapping "+m.Name, "Kafka has no topic %s: correct TIDEWIRE_SUBJECTS, or create it", m.Source)
		}
	}
	for _, topic := range slices.Sorted(maps.Keys(topics)) {
		sample, err := s.read(ctx, topic, topics[topic].Partitions)
		if err != nil {
			p.warn("topic "+topic, "cannot read a whole sample: %v", err)
		}
		p.describe(ctx, topic, sample)
	}
	for _, w := range p.Config.Records.Warnings(topics) {
		p.warn("topic "+w.Topic, "%s", w.Message)
	}
}

// askRegistry tries address and login, also if no record needs a schema yet.
func (p *Preview) askRegistry(ctx context.Context) {
	if p.Registry == nil {
		return
	}
	if err := p.Registry.Ping(ctx); err != nil {
		p.Missing = true
		p.print("MISSING", "schema registry", "%v: see TIDEWIRE_SCHEMA_REGISTRY and its login", err)
		return
	}
	p.print("ok", "schema registry", "it answers")
	p.askSubjects(ctx)
}

func (p *Preview) describe(ctx context.Context, topic string, sample []bridge.Fetched) {
	views := []*view{newView(p.Config, topic, nil)}
	for _, m := range p.Config.Mappings {
		if m.Source == topic {
			views = append(views, newView(p.Config, topic, m))
		}
	}
	var log problems
	decoding := p.Decoding
	decoding.Log = zerolog.New(zerolog.SyncWriter(&log)).Level(zerolog.WarnLevel)
	missingFormat := ""
	bridge.DecodeSample(ctx, decoding, sample, func(tp bridge.TopicPartition, r bridge.Record) {
		if missingFormat == "" {
			missingFormat = p.Config.MissingFormat(topic, r.Value)
		}
		for _, v := range views {
			v.add(tp.Partition, r)
		}
	})
	if missingFormat != "" {
		log = append(log, missingFormat)
	}
	for _, v := range views {
		v.print(p)
	}
	for _, problem := range log {
		p.warn("topic "+topic, "%s", problem)
	}
}

func (p *Preview) warn(where, format string, args ...any) {
	p.Warned = true
	p.print("WARNING", where, format, args...)
}

// print keeps a producer's text from controlling the terminal.
func (p *Preview) print(mark, where, format string, args ...any) {
	text := strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return unicode.ReplacementChar
	}, fmt.Sprintf(format, args...))
	fmt.Fprintf(p.Out, "%s\t%s\t%s\n", mark, where, text)
}

// problems has the first lines that a node would log.
type problems []string

func (p *problems) Write(line []byte) (int, error) {
	var entry struct{ Message, Error string }
	if json.Unmarshal(line, &entry) == nil && len(*p) < maxReasons {
		*p = append(*p, strings.TrimSuffix(entry.Message+": "+entry.Error, ": "))
	}
	return len(line), nil
}
