package jstest

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// The manual's examples of lists, the store and the outbox run as they are printed, and give the printed results.
// They share one installation of the client, and run side by side with a node each.
func TestClientExamples(t *testing.T) {
	dir := install(t)
	link(t, dir, "fake-indexeddb")
	runRecipe := func(t *testing.T, brokers []string, topics string, settings []string, args map[string]any) lines {
		args["nodes"] = nodetest.Addresses(nodetest.Start(t, 1, brokers, topics, append(settings, "TIDEWIRE_KAFKA_START=earliest")...))
		args["tokens"] = tokensOf("anna", "ben", "valve-7")
		ownDir, err := os.MkdirTemp(dir, "") // Each example writes the script, so they must not share its file.
		if err != nil {
			t.Fatal(err)
		}
		return startLines(t, ownDir, "offline-recipes.js", args)
	}

	t.Run("README", func(t *testing.T) {
		t.Parallel()
		_, source := printed(t, "README.md", "Tidewire")
		brokers := kafkaWith(t, "orders")
		kafkatest.NewProducer(t, brokers).Produce(&kafkatest.Record{Topic: "orders", Key: []byte("anna/1"), Value: []byte("{}")})
		runRecipe(t, brokers, "orders", nil, map[string]any{"recipe": "readme", "source": source}).expect("/orders/anna/1")
	})

	t.Run("offline", func(t *testing.T) {
		t.Parallel()
		settings, source := printed(t, "docs/offline.md", "Notes that work offline")
		_, table, _ := strings.Cut(pageText(t, "docs/offline.md"), "### The result\n")
		table, _, _ = strings.Cut(table, "\n## ")
		rows := regexp.MustCompile(`(?m)^\|.*\|$`).FindAllString(table, -1)
		if len(rows) < 3 {
			t.Fatal("the page has no table of results")
		}
		args := map[string]any{"recipe": "notes", "source": source, "rows": rows[2:]}
		runRecipe(t, kafkaWith(t, "notes"), "notes", settings, args).expect("done")
	})

	t.Run("device", func(t *testing.T) {
		t.Parallel()
		settings, source := printed(t, "docs/requests.md", "Commands to a device that may be offline")
		brokers := kafkaWith(t, "owners", "replies")
		createTopic(t, brokers, "commands", "delete")
		kafkatest.NewProducer(t, brokers).Produce(&kafkatest.Record{Topic: "owners", Key: []byte("anna/valve-7"), Value: []byte("{}")})
		app := runRecipe(t, brokers, "owners,commands,replies", settings, map[string]any{"recipe": "device", "source": source})
		app.expect(`{"state":"open"}`, `{"refused":"too late"}`, "expired", "uncertain", "opened 1")
		app.expect("forbidden", "forbidden", "forbidden")
	})

	t.Run("client behaviour", func(t *testing.T) {
		t.Parallel()
		page := pageText(t, "docs/client-behaviour.md")
		examples := regexp.MustCompile("(?ms)^```js\n(.*?)^```\n\n```text\n(.*?)\n```$").FindAllStringSubmatch(page, -1)
		if len(examples) == 0 || len(examples) != strings.Count(page, "```js\n") {
			t.Fatal("each block of JavaScript must be followed by what it prints")
		}
		brokers := kafkaWith(t, "orders", "replies")
		createTopic(t, brokers, "commands", "delete")
		runRecipe(t, brokers, "orders,commands,replies", []string{
			"TIDEWIRE_AUTH=jwt", "TIDEWIRE_AUTH_JWT_SECRET=" + requestSecret, "TIDEWIRE_KAFKA_PUBLISH_TOPICS=orders,commands",
			"TIDEWIRE_USER_SUB=/orders/${sub}/*,/replies/${sub}/*", "TIDEWIRE_USER_PUB=/orders/${sub}/*,/commands/*",
		}, map[string]any{"recipe": "behaviour", "examples": examples}).expect("done")
	})
}

// kafkaWith starts an embedded Kafka with these compacted topics, and returns its brokers.
func kafkaWith(t *testing.T, topics ...string) []string {
	t.Helper()
	brokers := kafkatest.Fake(t).Brokers()
	for _, topic := range topics {
		createTopic(t, brokers, topic, "compact")
	}
	return brokers
}

func pageText(t *testing.T, page string) string {
	t.Helper()
	text, err := os.ReadFile(root + page)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
