package jstest

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/internal/testutil/userids"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

func TestMain(m *testing.M) { nodetest.Main(m) }

const requestSecret = "of the tokens in the test of requests"

// Requests that are made in flight mode get their answers, once each, although the app ends twice
// without a warning and its node is killed.
func TestRequests(t *testing.T) {
	dir := install(t)
	brokers := kafkatest.Fake(t).Brokers()
	createTopic(t, brokers, "commands", "delete")
	createTopic(t, brokers, "replies", "compact,delete")
	nodes := nodetest.Start(t, 3, brokers, "commands,replies,absent", "TIDEWIRE_AUTH=jwt", "TIDEWIRE_AUTH_JWT_SECRET="+requestSecret)
	store := t.TempDir()
	app := func(name string, users ...string) lines {
		args := map[string]any{"start": name, "nodes": nodetest.Addresses(nodes), "store": store, "tokens": requestTokens(users)}
		return startLines(t, dir, "requests.js", args)
	}

	app("offline", "anna").expect(slices.Repeat([]string{"queued"}, 5)...)
	app("unanswered", "anna").expect(slices.Repeat([]string{"sent"}, 5)...)
	running := app("answered", "anna")
	kill(t, nodes, running.next()[0])
	answerRequests(t, brokers)
	var texts, told []string
	for _, name := range []string{"offline ", "online "} {
		for _, n := range "12345" {
			text := name + string(n)
			texts, told = append(texts, text), append(told, text+": done "+text)
		}
	}
	running.expect(told...)
	app("again", "anna").expect("done last")

	app("unreadable", "anna").expect("/hidden/anna: bad_subject", "/absent/anna: expired", "/replies/ben: forbidden", "/commands/anna: no_state")
	var written []string
	for _, r := range kafkatest.ReadCommitted(t, brokers, "commands") {
		written = append(written, string(r.Value))
	}
	if want := append(texts, "last"); !slices.Equal(written, want) {
		t.Errorf("Kafka has %q, want %q", written, want)
	}

	// A claim with a slash gives no permission, or its user could read the replies of another.
	users := []string{"*", "0b9e6f0c-5d1e-4c57-9a39-7d1f0f6f2a11", "100%", "anna+x@example.com", "anna/b", "auth0|123", "zoë k"}
	// The client itself refuses a subject for replies that ends with a slash.
	users = append(users, slices.DeleteFunc(userids.All(), func(id string) bool { return strings.HasSuffix(id, "/") })...)
	users = slices.Compact(slices.Sorted(slices.Values(users)))
	told = nil
	for _, user := range users {
		if strings.Contains(user, "/") {
			told = append(told, user+": forbidden")
			continue
		}
		told = append(told, user+": done "+user)
	}
	app("users", users...).expect(told...)
}

// A hold is back after its node is killed, without the app's help.
func TestHolds(t *testing.T) {
	dir := install(t)
	brokers := kafkatest.Fake(t).Brokers()
	createTopic(t, brokers, "presence", "compact")
	nodes := nodetest.Start(t, 3, brokers, "presence", "TIDEWIRE_PRESENCE=presence")
	app := startLines(t, dir, "holds.js", nodetest.Addresses(nodes))
	kill(t, nodes, app.next()[0])
	app.expect("too_large")
}

func createTopic(t testing.TB, brokers []string, name, policy string) {
	t.Helper()
	if err := kafkatest.Admin(brokers).CreateTopic(t.Context(), name, 3, 1, map[string]string{"cleanup.policy": policy}); err != nil {
		t.Fatal(err)
	}
}

func kill(t *testing.T, nodes []*nodetest.Node, name string) {
	t.Helper()
	i := slices.IndexFunc(nodes, func(n *nodetest.Node) bool { return n.Name == name })
	if i < 0 {
		t.Fatalf("no node is called %q", name)
	}
	nodes[i].End(syscall.SIGKILL)
}

// requestTokens returns the tokens of users by their names.
func requestTokens(users []string) map[string]string {
	rights := map[string][]string{"sub": {"/replies/${sub}/*", "/commands/*", "/absent/*", "/hidden/*"}, "pub": {"/commands/*"}}
	tokens := map[string]string{}
	for _, user := range users {
		claims := tokentest.Claims{"sub": user, "exp": time.Now().Add(time.Hour).Unix(), "tidewire": rights}
		token := tokentest.HS256(requestSecret, claims)
		tokens[user] = token
	}
	return tokens
}

// answerRequests plays a backend until the test ends. It writes each reply twice, as one does that
// gets a request twice.
func answerRequests(t *testing.T, brokers []string) {
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.ConsumeTopics("commands"))
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	t.Cleanup(func() {
		running.Wait()
		client.Close()
	})
	answer := func(ctx context.Context, request *kgo.Record) {
		headers := map[string]string{}
		for _, h := range request.Headers {
			headers[h.Key] = string(h.Value)
		}
		for range 2 {
			reply := kgo.KeyStringRecord(headers[bridge.HeaderUser]+"/"+headers[bridge.HeaderMid], "done "+string(request.Value))
			reply.Topic = "replies"
			if err := client.ProduceSync(ctx, reply).FirstErr(); err != nil && ctx.Err() == nil {
				t.Error(err)
			}
		}
	}
	running.Go(func() {
		for ctx := t.Context(); ctx.Err() == nil; {
			client.PollFetches(ctx).EachRecord(func(r *kgo.Record) { answer(ctx, r) })
		}
	})
}

// lines reads a script that prints an array of texts on each line.
type lines struct {
	t       *testing.T
	script  *script
	decoder *json.Decoder
}

func startLines(t *testing.T, dir, name string, args any) lines {
	t.Helper()
	text, err := json.Marshal(args)
	if err != nil {
		t.Fatal(err)
	}
	s := start(t, dir, name, string(text))
	return lines{t: t, script: s, decoder: json.NewDecoder(s.out)}
}

func (l lines) next() (texts []string) {
	l.t.Helper()
	timeout := time.AfterFunc(waitTime, func() { l.script.process.Kill() })
	defer timeout.Stop()
	if err := l.decoder.Decode(&texts); err != nil {
		l.t.Fatalf("the script has ended, or waits in vain: %v", err)
	}
	return texts
}

func (l lines) expect(want ...string) {
	l.t.Helper()
	if got := l.next(); !slices.Equal(got, want) {
		l.t.Fatalf("the script says %q, want %q", got, want)
	}
}
