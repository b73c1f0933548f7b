package node

import (
	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cmd/internal/config"
	"github.com/tidewire/tidewire/kafkaio/schema"
)

// withDecoding adds to a bridge's configuration how records are decoded, for a node and for its check.
// The registry is nil if there is none. An interface stays nil if there is nothing behind it.
func withDecoding(cfg *config.Config, c bridge.Config) (_ bridge.Config, registry *schema.Registry, err error) {
	c.SchemaTopics = cfg.SchemaTopics()
	c.SchemaKeys = cfg.SchemaKeys
	c.ChecksAuthors = cfg.ChecksAuthors
	if cfg.Patterns != nil {
		c.SchemaPatterns = cfg.Patterns
	}
	if cfg.Records != nil {
		c.Formats = cfg.Records.Of
	}
	if cfg.Registry == nil {
		return c, nil, nil
	}
	registry, err = schema.NewRegistry(*cfg.Registry)
	if err != nil {
		return c, nil, err
	}
	c.Schemas, c.DecimalLength = registry, cfg.DecimalLength
	if cfg.Registry.NamedUnions {
		c.SchemaDialect = "named unions"
	}
	return c, registry, nil
}
