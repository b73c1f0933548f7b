package jstest

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// printed returns the settings and the JavaScript in a section of the manual, including its subsections.
func printed(t *testing.T, page, heading string) (settings []string, source string) {
	t.Helper()
	text, err := os.ReadFile(root + page)
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, found := range regexp.MustCompile(`(TIDEWIRE_\w+=)(?:'([^']*)'|(\S+))`).FindAllStringSubmatch(section, -1) {
		settings = append(settings, found[1]+found[2]+found[3])
	}
	for _, block := range regexp.MustCompile("(?ms)^```js\n(.*?)^```$").FindAllStringSubmatch(section, -1) {
		source += block[1]
	}
	return append(settings, "TIDEWIRE_AUTH=jwt", "TIDEWIRE_AUTH_JWT_SECRET="+requestSecret), source
}

// tokensOf returns tokens without permissions of their own, by user.
func tokensOf(users ...string) map[string]string {
	tokens := map[string]string{}
	for _, user := range users {
		tokens[user] = tokentest.HS256(requestSecret, tokentest.Claims{"sub": user, "exp": time.Now().Add(time.Hour).Unix()})
	}
	return tokens
}

// The manual's room runs as it is printed. Eva writes offline with a wrong clock, and Ben forges a line and two edits.
func TestRoomRecipe(t *testing.T) {
	dir := install(t)
	settings, source := printed(t, "docs/chat.md", "Rooms in which members publish")
	brokers := kafkatest.Fake(t).Brokers()
	createTopic(t, brokers, "members", "compact")
	if err := kafkatest.Admin(brokers).CreateTopic(t.Context(), "chat", 6, 1, nil); err != nil {
		t.Fatal(err)
	}
	producer := kafkatest.NewProducer(t, brokers)
	write := func(topic, key, value string) {
		producer.Produce(&kafkatest.Record{Topic: topic, Key: []byte(key), Value: []byte(value)})
	}
	write("members", "eva/lobby", "{}")
	write("members", "ben/lobby", "{}")
	for i := range 30 { // The cluster does not serve these records, which is no gap.
		producer.Produce(&kafkatest.Record{Topic: "chat", Key: fmt.Append(nil, "room", i), Value: []byte("{}"), Timestamp: time.Now().Add(-72 * time.Hour)})
	}
	nodes := nodetest.Start(t, 3, brokers, "members,chat", append(settings, "TIDEWIRE_KAFKA_START=latest")...)
	app := startLines(t, dir, "chat-recipes.js", map[string]any{
		"recipe": "room", "nodes": nodetest.Addresses(nodes), "source": source, "tokens": tokensOf("eva", "ben", "mallory"),
	})
	app.expect("eva false start", "ben false start", "mallory forbidden", "mallory forbidden")
	write("chat", "lobby", `{"id":"n","text":"from a service"}`)

	want := []string{"undefined: from a service", "ben: hello"}
	for n := 1; n <= 60; n++ {
		want = append(want, fmt.Sprint("eva: offline ", n))
	}
	want = append(want, "ben: as eva", "ben: same id", "ben: bye")
	want[2] = "eva: edited"
	want = append(want[:3], want[4:]...)
	for range 4 { // Both members read before and after a reload.
		app.expect(want...)
	}
	app.expect("bad_request", "ben has 60 unread", "eva has 3 unread", "gaps 0")
}

// The manual's answer of a model runs with tokens, and is whole although it has more pieces than last gives.
func TestAnswerRecipe(t *testing.T) {
	dir := install(t)
	settings, source := printed(t, "docs/topics.md", "Stream a model's answer")
	brokers := kafkatest.Fake(t).Brokers()
	createTopic(t, brokers, "answers", "delete")
	nodes := nodetest.Start(t, 1, brokers, "answers", append(settings, "TIDEWIRE_KAFKA_START=earliest")...)
	var pieces []*kafkatest.Record
	var text strings.Builder
	for n := range 1200 {
		fmt.Fprintf(&text, "%d ", n)
		pieces = append(pieces, &kafkatest.Record{Topic: "answers", Key: []byte("anna/42"), Value: fmt.Appendf(nil, `{"text":"%d "}`, n)})
	}
	producer := kafkatest.NewProducer(t, brokers)
	producer.Produce(pieces[:3]...)
	app := startLines(t, dir, "chat-recipes.js", map[string]any{
		"recipe": "answer", "nodes": nodetest.Addresses(nodes), "source": source, "tokens": tokensOf("anna", "ben"),
	})
	app.expect("0 ")
	producer.Produce(append(pieces[3:], &kafkatest.Record{Topic: "answers", Key: []byte("anna/42"), Value: []byte(`{"end":true}`)})...)
	app.expect(text.String(), text.String(), "forbidden")
}
