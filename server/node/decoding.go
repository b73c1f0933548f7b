package node

import (
	"context"
	"errors"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/schema"
	"github.com/tidewire/tidewire/server/config"
)

// withDecoding adds to a bridge's configuration how records are decoded, for a node and for its check.
// The registry is nil if there is none. An interface stays nil if there is nothing behind it.
func withDecoding(
	cfg *config.Config, kafkaID func(context.Context) (string, error), c bridge.Config,
) (_ bridge.Config, registry *schema.Registry, err error) {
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
	settings := *cfg.Registry
	settings.KafkaID = kafkaID
	registry, err = schema.NewRegistry(settings)
	if err != nil {
		return c, nil, err
	}
	c.Schemas, c.DecimalLength = registry, cfg.DecimalLength
	if cfg.Registry.NamedUnions {
		c.SchemaDialect = "named unions"
	}
	return c, registry, nil
}

// kafkaID implements schema.RegistryConfig.KafkaID. A node that has listed the topics and still has no id uses brokers
// that name none.
func (n *Node) kafkaID(ctx context.Context) (string, error) {
	if id := n.kafkaGate.Report().Binding.ID; id != "" {
		return id, nil
	}
	select {
	case <-n.topicsListed:
		return n.kafkaGate.Report().Binding.ID, nil
	case <-ctx.Done():
		return "", errors.New("the node has not reached Kafka yet, and needs its cluster id")
	}
}
