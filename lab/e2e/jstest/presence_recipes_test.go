package jstest

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// The recipes of docs/presence.md run against a node as they are printed.
func TestPresenceRecipes(t *testing.T) {
	dir := install(t)
	page, err := os.ReadFile(root + "docs/presence.md")
	if err != nil {
		t.Fatal(err)
	}
	var source strings.Builder
	for _, block := range regexp.MustCompile("(?ms)^```js\n(.*?)^```$").FindAllSubmatch(page, -1) {
		source.Write(block[1])
	}
	brokers := kafkatest.Fake(t).Brokers()
	createTopic(t, brokers, "presence", "compact")
	createTopic(t, brokers, "last-seen", "compact")
	nodes := nodetest.Start(t, 1, brokers, "presence,last-seen", "TIDEWIRE_PRESENCE=presence", "TIDEWIRE_KAFKA_PUBLISH_TOPICS=last-seen")
	app := startLines(t, dir, "presence-recipes.js", map[string]any{"nodes": nodetest.Addresses(nodes), "source": source.String()})
	app.expect("anna true", "anna false", "anna true")
	app.expect("anna true")
	app.expect("50")
}
