package browsertest

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// Explain knows each refusal of a subscription, what a list lacks, and keys that end in a space.
func TestConsoleExplainsWhatAnAppLacks(t *testing.T) {
	b := findBrowser(t)
	kafka := kafkatest.Fake(t, kfake.SeedTopics(1, "prices"))
	createTable(t, kafka, "chat")
	kafkatest.NewProducer(t, kafka.Brokers()).Produce(
		&kafkatest.Record{Topic: "chat", Key: []byte("general"), Value: []byte(`{"total":1}`)},
		&kafkatest.Record{Topic: "chat", Key: []byte("space "), Value: []byte(`{"total":2}`)},
		&kafkatest.Record{Topic: "chat", Value: []byte(`{"total":3}`)})
	n := nodetest.Serve(t, 1, kafka.Brokers(), "chat,prices", withTokens)[0]
	args := map[string]any{"devices": "ws://" + n.Addr() + "/ws", "token": annaWith("/chat/*")}
	consoleOf(b, kafka, n).runParts(t, "consoleexplain", args, "refusals", "withoutAKey", "spaces")
}
