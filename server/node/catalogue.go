package node

import (
	"context"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/schema"
	"github.com/tidewire/tidewire/wsedge/describe"
	"github.com/tidewire/tidewire/wsedge/httpapi"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// catalogue describes a node's topics.
type catalogue Node

var _ httpapi.Catalogue = (*catalogue)(nil)

// Topics implements httpapi.Catalogue.
func (c *catalogue) Topics(ctx context.Context) ([]string, error) {
	if err := c.bridge.Ready(ctx, ""); err != nil {
		return nil, err
	}
	return c.bridge.Topics(), nil
}

// Topic implements httpapi.Catalogue.
func (c *catalogue) Topic(name string) (bridge.TopicView, bool) { return c.bridge.Topic(name) }

// Model implements httpapi.Catalogue.
func (c *catalogue) Model(ctx context.Context, topic string) (describe.Model, error) {
	shown := c.cfg.Fields.Of(topic)
	for _, m := range c.cfg.Mappings {
		if m.Name == topic {
			topic = m.Source
		}
	}
	m, err := c.modelOf(ctx, topic)
	if m == nil {
		return describe.Model{}, err
	}
	if shown != nil && shown.CutsValues() {
		root, types := shown.CutSchema(m.Root, m.Types)
		return describe.Model{Root: root, Types: types, Cut: true}, nil
	}
	return describe.Model{Root: m.Root, Types: m.Types}, nil
}

// modelOf describes all fields of the values of a topic in Kafka. It returns nil if they have no schema.
func (c *catalogue) modelOf(ctx context.Context, topic string) (*schema.Model, error) {
	if typ := c.cfg.Records.ValueType(topic); typ != nil {
		return typ.Model(), nil
	}
	if c.registry == nil || c.cfg.Format(topic) != native.FormatSchema {
		return nil, nil
	}
	return c.registry.Model(ctx, topic)
}
