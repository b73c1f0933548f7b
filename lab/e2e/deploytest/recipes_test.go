package deploytest

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
)

// These tests run the recipes of the pages on permissions with a node that has the printed settings.

func TestRecipeForBans(t *testing.T) {
	n := startRecipe(t, "Bans", 0)
	const lobby, board = "/messages/lobby/*", "/messages/board/*"
	seat := func(user, room, status string) {
		n.write("members", user+"/"+room, fmt.Sprintf(`{"user":%q,"room":%q,"status":%q}`, user, room, status))
	}
	n.write("members", "cleo/lobby", `{"user":"cleo","room":"lobby"}`)
	n.write("messages", "lobby/1", `"hello"`)
	for _, user := range []string{"cleo", "anna", "ben"} {
		n.write("users", user, fmt.Sprintf(`{"id":%q,"status":"active"}`, user))
		seat(user, "board", "active")
	}
	seat("anna", "lobby", "active")
	seat("ben", "lobby", "active")
	n.waitList("anna", lobby, "hello")
	n.waitList("ben", lobby, "hello")
	n.waitRefused("cleo", lobby) // her row has no status

	seat("anna", "lobby", "banned")
	n.waitRefused("anna", lobby)
	n.waitList("anna", board, "")
	n.waitList("ben", lobby, "hello")

	n.write("users", "ben", `{"id":"ben","status":"banned"}`)
	n.waitRefused("ben", lobby)
	n.waitRefused("ben", board)

	seat("anna", "lobby", "active")
	n.waitList("anna", lobby, "hello")
}

func TestRecipeForEndDates(t *testing.T) {
	n := startRecipe(t, "Memberships with an end date", 0)
	const queue = "/queue/billing/*"
	seat := func(user, dates string) {
		n.write("members", user+"/billing", fmt.Sprintf(`{"user":%q,"team":"billing",%s}`, user, dates))
	}
	n.write("tickets", "7", `{"team":"billing","title":"Charged twice"}`)
	seat("cleo", `"ends_at":null`)
	seat("anna", `"ends_at":"2099-01-31T00:00:00Z","ended_at":null`)
	seat("ben", `"ends_at":null,"ended_at":null`)
	n.waitList("anna", queue, "Charged twice")
	n.waitList("ben", queue, "Charged twice")
	n.waitRefused("cleo", queue) // her row lacks ended_at

	seat("anna", `"ends_at":"2099-01-31T00:00:00Z","ended_at":"2099-01-31T00:00:00Z"`) // as the job writes it
	n.waitRefused("anna", queue)
	n.waitList("ben", queue, "Charged twice")
}

func TestRecipeForMyProjectsFromAnArray(t *testing.T) {
	n := startRecipe(t, "My projects", 0)
	n.write("projects", "1", `{"name":"Roof","members":["anna","ben"],"updated":7}`)
	n.write("projects", "2", `{"name":"Cellar","members":["anna"],"updated":10}`)
	if body := n.waitList("anna", "/my-projects/anna/*&limit=10", "Cellar"); strings.Index(body, "Cellar") > strings.Index(body, "Roof") {
		t.Errorf("want the newest project first: %s", body)
	}
	n.waitRefused("ben", "/my-projects/anna/*")

	n.write("projects", "1", `{"name":"Roof","members":["anna"],"updated":11}`)
	n.write("projects", "3", `{"name":"Garden","members":["ben"],"updated":12}`)
	if body := n.waitList("ben", "/my-projects/ben/*", "Garden"); strings.Contains(body, "Roof") || strings.Contains(body, "Cellar") {
		t.Errorf("ben has the projects of others: %s", body)
	}
}

func TestRecipeForMyProjectsFromATable(t *testing.T) {
	n := startRecipe(t, "My projects", 1)
	n.write("projects", "7", `{"name":"Roof"}`)
	n.write("projects", "8", `{"name":"Cellar"}`)
	n.write("members", "ben/8", "{}")
	n.write("members", "anna/7", "{}")
	n.waitList("anna", "/members/anna/*", "/members/anna/7")
	n.waitList("anna", "/projects/7", "Roof")
	n.waitRefused("anna", "/projects/8")
	n.waitRefused("anna", "/members/ben/*")

	n.write("members", "anna/7", "")
	n.waitRefused("anna", "/projects/7")
}

// The rule checks the room in the key. A mapping that took the room from the value showed Eva's message in the
// room that she named there. Release 0.11.0 advised these settings.
func TestMemberCannotPostIntoAnotherRoom(t *testing.T) {
	n := startWithSettings(t, recipe(t, "Rooms that a backend writes", 0)+
		"TIDEWIRE_KAFKA_PUBLISH_TOPICS=messages\nTIDEWIRE_MEMBER_PUB='/messages/{room}/${sub}/* if /members/${sub}/{room}'")
	n.write("members", "anna/board", "{}")
	n.write("members", "eva/lobby", "{}")
	n.waitList("eva", "/chat/lobby/*", "")

	var refusal *tidewire.Error
	for _, subject := range []string{"/messages/board/eva/1", "/messages/board/anna/1", "/messages/lobby/anna/1"} {
		if err := n.publish("eva", subject, "board", "stray"); !errors.As(err, &refusal) || refusal.Code != tidewire.CodeForbidden {
			t.Errorf("eva publishes to %s: %v", subject, err)
		}
	}
	if err := errors.Join(n.publish("eva", "/messages/lobby/eva/1", "board", "stray"), n.publish("anna", "/messages/board/anna/1", "board", "last")); err != nil {
		t.Fatal(err)
	}
	if body := n.waitList("anna", "/chat/board/*", "last"); strings.Contains(body, "stray") {
		t.Fatalf("the board has the message of a stranger: %s", body)
	}
	n.waitList("eva", "/chat/lobby/*", "stray")
}

// Settings that people copy have nothing that `tidewire check --strict` warns of. A block of the manual may
// leave out the topics and the tokens.
func TestShownSettingsPassTheCheck(t *testing.T) {
	shown := map[string]string{"demo.env": exactText(t, root+"demo.env"), "helpdesk": exactText(t, root+"examples/helpdesk/tidewire.env")}
	block := regexp.MustCompile("(?ms)^```(?:ini|sh)\n(.*?)^```$")
	hasPermissions := regexp.MustCompile(`TIDEWIRE_(SUBJECTS|\w+_[SP]UB)=`)
	for _, file := range pages(t) {
		page := strings.TrimPrefix(file, root)
		for i, found := range block.FindAllStringSubmatch(exactText(t, file), -1) {
			if page != "docs/teams.md" && hasPermissions.MatchString(found[1]) { // The steps of that page add up to the helpdesk.
				shown[fmt.Sprintf("%s block %d", page, i+1)] = found[1]
			}
		}
	}
	if len(shown) < 12 {
		t.Errorf("found only %d blocks", len(shown))
	}
	for name, settings := range shown {
		t.Run(name, func(t *testing.T) {
			if !strings.Contains(settings, "TIDEWIRE_KAFKA_TOPICS=") {
				settings = "TIDEWIRE_KAFKA_TOPICS=/.*/\nTIDEWIRE_KAFKA_PUBLISH_TOPICS=carts\n" + settings
			}
			checkedConfig(t, "127.0.0.1:9092", settings)
		})
	}
}

const recipeSecret = "0123456789abcdef0123456789abcdef"

// checkedConfig returns the configuration of a node with tokens, and with those of the settings that decide what
// clients get. It fails the test if `tidewire check --strict` would fail.
func checkedConfig(t *testing.T, broker, settings string) config.Config {
	t.Helper()
	for _, kv := range os.Environ() {
		if name, _, _ := strings.Cut(kv, "="); strings.HasPrefix(name, "TIDEWIRE_") && !strings.HasPrefix(name, "TIDEWIRE_TEST_") {
			t.Setenv(name, "")
		}
	}
	for name, value := range map[string]string{
		"KAFKA_BROKERS": broker, "AUTH": "jwt", "AUTH_JWT_SECRET": recipeSecret, "DATA_DIR": t.TempDir(), "GROUPS": "1", "CACHE_BYTES": "64MiB",
		"LISTEN": "127.0.0.1:0", "ADMIN_LISTEN": "127.0.0.1:0", "CLUSTER_LISTEN": freeAddress(t),
	} {
		t.Setenv("TIDEWIRE_"+name, value)
	}
	setting := regexp.MustCompile(`(TIDEWIRE_(?:\w+_TOPICS|\w+_[SP]UB|SUBJECTS|FIELDS|STATE|PRESENCE|KAFKA_FORMATS|SCHEMA_REGISTRY|` +
		`AUTH_(?:JWT_USER_CLAIM|JWT_ISSUER|JWT_AUDIENCE|MAX_LIFETIME|WEBHOOK)))=('[^']*'|\S*)`)
	for _, found := range setting.FindAllStringSubmatch(settings, -1) {
		t.Setenv(found[1], strings.Trim(found[2], "'"))
	}
	var report strings.Builder
	faults, err := config.Check(&report)
	if err != nil || faults {
		t.Errorf("tidewire check --strict fails: %v\n%s", err, &report)
	}
	cfg, err := config.FromEnv()
	if err != nil {
		t.FailNow()
	}
	return cfg
}

// A recipeNode is a node with an embedded Kafka. Each topic has one partition, so a record that a test has
// seen shows that the node has applied all earlier ones of the topic.
type recipeNode struct {
	t        *testing.T
	addr     string
	producer *kafkatest.Producer
}

// startRecipe starts a node with one of the blocks of settings below a heading.
func startRecipe(t *testing.T, heading string, block int) recipeNode {
	t.Helper()
	return startWithSettings(t, recipe(t, heading, block))
}

// recipePages are the pages in which recipe looks for a heading.
var recipePages = []string{"docs/authentication.md", "docs/rules.md", "docs/chat.md", "docs/reference/permissions.md"}

func recipe(t *testing.T, heading string, block int) (settings string) {
	t.Helper()
	var all string
	for _, page := range recipePages {
		all += exactText(t, root+page)
	}
	_, section, _ := strings.Cut(all, "## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n#")
	blocks := regexp.MustCompile("(?ms)^```ini\n(.*?)^```$").FindAllStringSubmatch(section, -1)
	if block >= len(blocks) {
		t.Fatalf("the page has %d blocks of settings under %q", len(blocks), heading)
	}
	return blocks[block][1]
}

func startWithSettings(t *testing.T, settings string) recipeNode {
	t.Helper()
	return prepareNode(t, settings)(t)
}

// prepareNode checks the settings, and creates their topics. It changes the environment, so its calls must not overlap.
// The functions that it returns may start their nodes side by side.
func prepareNode(t *testing.T, settings string) (start func(*testing.T) recipeNode) {
	t.Helper()
	brokers := kafkatest.Fake(t).Brokers()
	cfg := checkedConfig(t, brokers[0], settings)
	cfg.Log = zerolog.Nop()
	for topic := range strings.SplitSeq(os.Getenv("TIDEWIRE_KAFKA_TOPICS"), ",") {
		if err := kafkatest.Admin(brokers).CreateTopic(t.Context(), topic, 1, 1, map[string]string{"cleanup.policy": "compact"}); err != nil {
			t.Fatal(err)
		}
	}
	return func(t *testing.T) recipeNode {
		t.Helper()
		n := nodetest.Run(t, cfg)
		n.WaitReady()
		return recipeNode{t, n.Addr(), kafkatest.NewProducer(t, brokers)}
	}
}

// write writes a row as a backend would. An empty value deletes it.
func (n recipeNode) write(topic, key, value string) {
	record := &kafkatest.Record{Topic: topic, Key: []byte(key)}
	if value != "" {
		record.Value = []byte(value)
	}
	n.producer.Produce(record)
}

func (n recipeNode) token(user string) string {
	claims := tokentest.Claims{"sub": user, "exp": time.Now().Add(time.Hour).Unix()}
	return tokentest.HS256(recipeSecret, claims)
}

func (n recipeNode) publish(user, subject, room, text string) error {
	client, err := tidewire.New(tidewire.Config{Nodes: []string{n.addr}, Token: n.token(user)})
	if err != nil {
		return err
	}
	defer client.Close()
	_, err = client.Publish(n.t.Context(), subject, tidewire.Message{Value: tidewire.JSON(map[string]any{"room": room, "sent": 1, "text": text})})
	return err
}

// list returns the node's answer to a user's request for the state of a subject.
func (n recipeNode) list(user, subject string) (status int, body string) {
	req, err := http.NewRequestWithContext(n.t.Context(), http.MethodGet, "http://"+n.addr+"/state?subject="+subject, nil)
	if err != nil {
		n.t.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer "+n.token(user))
	req.Close = true
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		n.t.Fatal(err)
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		n.t.Fatal(err)
	}
	return res.StatusCode, string(text)
}

// waitList waits until a user may read a list that contains a text, and returns the list.
func (n recipeNode) waitList(user, subject, text string) string {
	n.t.Helper()
	return n.waitAnswer(user, subject, http.StatusOK, text)
}

func (n recipeNode) waitRefused(user, subject string) {
	n.t.Helper()
	n.waitAnswer(user, subject, http.StatusForbidden, "")
}

func (n recipeNode) waitAnswer(user, subject string, want int, text string) string {
	n.t.Helper()
	for deadline := time.Now().Add(composeTimeout); ; time.Sleep(20 * time.Millisecond) {
		status, body := n.list(user, subject)
		if status == want && strings.Contains(body, text) {
			return body
		}
		if time.Now().After(deadline) {
			n.t.Fatalf("%s asks for %s: %d %s; want %d and %q", user, subject, status, body, want, text)
		}
	}
}
