package warnings

import (
	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/server/config"
)

// LogIneffectiveFormats warns about formats for topics that Kafka does not have.
func LogIneffectiveFormats(cfg *config.Config, topics map[string]bridge.TopicMeta, log zerolog.Logger) {
	for _, entry := range cfg.FormatsWithoutTopic(topics) {
		log.Warn().Str("variable", "TIDEWIRE_KAFKA_FORMATS").Str("value", entry).
			Msg("the setting has no effect until there is such a topic: correct its name, or create it")
	}
}
