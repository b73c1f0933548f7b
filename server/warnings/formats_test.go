package warnings

import (
	"os"
	"testing"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/printed"
	"github.com/tidewire/tidewire/server/config"
)

// A node says which formats are for topics that Kafka does not have.
func TestFormatsWithoutATopicAreLogged(t *testing.T) {
	setEnv(t, map[string]string{
		"TIDEWIRE_AUTH": "none", "TIDEWIRE_KAFKA_TOPICS": "/.*/", "TIDEWIRE_SCHEMA_REGISTRY": "http://r:8081",
		"TIDEWIRE_KAFKA_FORMATS": " /orders-[a-z]{1,2}/=schema , /orders-.*/=text,orders-xx=json,/orders-.*//key=schema,/a=b|notes/ = Text ,",
	})
	c, err := config.FromEnv()
	if err != nil {
		t.Fatal(err)
	}
	logs := &printed.Text{}
	LogIneffectiveFormats(&c, map[string]bridge.TopicMeta{"orders-eu": {}, "orders-xx": {}}, zerolog.New(logs))
	if logs.Count("has no effect until") != 1 || logs.Count("a=b|notes") != 1 {
		t.Errorf("%s", logs)
	}
}

// setEnv clears all variables of Tidewire, and sets the required ones and these.
func setEnv(t *testing.T, set map[string]string) {
	t.Helper()
	for _, v := range config.Variables() {
		t.Setenv(v.Name, "") // so that it is restored after the test
		if err := os.Unsetenv(v.Name); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("TIDEWIRE_KAFKA_BROKERS", "kafka:9092")
	t.Setenv("TIDEWIRE_KAFKA_TOPICS", "prices")
	for name, value := range set {
		t.Setenv(name, value)
	}
}
