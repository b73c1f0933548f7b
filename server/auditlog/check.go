package auditlog

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/kafkaio"
)

// Check returns why a node could not write its audit log to a topic. It writes nothing. The name is empty if there is no such log.
func Check(ctx context.Context, client *kafkaio.Client, name string) []kafkaio.Finding {
	selected, err := kafkaio.ParseSelectors(name)
	if err != nil || selected.Empty() {
		return nil // The settings refuse an invalid name.
	}
	topics, found := kafkaio.Check(ctx, client, kafkaio.CheckConfig{Publish: selected})
	if !slices.Contains(topics, name) { // Its own finding would name the variable for publishes.
		return []kafkaio.Finding{{Where: "topic " + name, What: "Kafka does not list the topic of TIDEWIRE_AUDIT: create it, and give the Kafka user the permission Write on it"}}
	}
	return found
}
