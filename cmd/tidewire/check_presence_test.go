package main

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

func TestCheckPresence(t *testing.T) {
	kafka := kafkatest.Fake(t, kfake.SeedTopics(1, "orders", "plain"))
	for topic, settings := range map[string]map[string]string{
		"presence": {"cleanup.policy": "compact", "segment.ms": "3600000", "max.compaction.lag.ms": "3600000"},
		"slow":     {"cleanup.policy": "compact"},
	} {
		if err := kafkatest.Admin(kafka.Brokers()).CreateTopic(t.Context(), topic, 2, 1, settings); err != nil {
			t.Fatal(err)
		}
	}
	for _, tc := range []struct {
		topic, more string // more is another variable
		code        int
		want        string
	}{
		{"presence", "", exitOK, "Topics found: 2"},
		{"plain", "", exitFaults, "set cleanup.policy=compact on plain. Compaction deletes all but the newest record"},
		{"slow", "", exitFaults, "set segment.ms=3600000"},
		{"presense", "", exitFailure, "Kafka has no topic presense: create it, or correct TIDEWIRE_PRESENCE"},
		{"a,b", "", exitUsage, "want the name of one topic"},
		{"presence", "TIDEWIRE_STATE=off", exitUsage, "presence needs a state"},
		{"presence", "TIDEWIRE_KAFKA_FORMATS=presence=debezium", exitUsage, "converts the records of this topic"},
		{"presence", "TIDEWIRE_SUBJECTS=presence=orders:${key}", exitUsage, "name a topic in Kafka"},
	} {
		t.Run(tc.topic+" "+tc.more, func(t *testing.T) {
			for _, v := range config.Variables() {
				t.Setenv(v.Name, "")
			}
			t.Setenv("TIDEWIRE_LISTEN", "127.0.0.1:0")
			t.Setenv("TIDEWIRE_KAFKA_BROKERS", kafka.Brokers()[0])
			t.Setenv("TIDEWIRE_KAFKA_TOPICS", "orders")
			t.Setenv("TIDEWIRE_PRESENCE", tc.topic)
			if name, value, ok := strings.Cut(tc.more, "="); ok {
				t.Setenv(name, value)
			}
			var out strings.Builder
			if code := run([]string{"check", "--kafka", "--strict"}, &out, &out); code != tc.code || !strings.Contains(out.String(), tc.want) {
				t.Errorf("exit code %d, want %d and %q in\n%s", code, tc.code, tc.want, &out)
			}
		})
	}
}
