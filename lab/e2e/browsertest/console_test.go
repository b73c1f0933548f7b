package browsertest

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

var update = flag.Bool("update", false, "TestConsoleShowsWhereDataStops writes docs/console.png, and TestBrowser docs/demo.png")

// consoleOf returns a demo whose scenarios open the console of a node.
func consoleOf(b *browser, kafka *kafkatest.FakeCluster, n *nodetest.Served) *demo {
	return &demo{browser: b, Demo: &nodetest.Demo{Kafka: kafka.Brokers()[0], Clients: []string{n.Addr()}, Admin: []string{n.AdminAddr()}}}
}

// serveActions lets a scenario change the cluster while its page stays open. It returns the URL before their names.
func serveActions(t *testing.T, actions map[string]func() error) string {
	mux := http.NewServeMux()
	for name, action := range actions {
		mux.HandleFunc("POST /"+name, func(w http.ResponseWriter, _ *http.Request) {
			err := action()
			if err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
			}
		})
	}
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return server.URL
}

func TestConsoleShowsWhereDataStops(t *testing.T) {
	b := findBrowser(t)
	kafka := kafkatest.Fake(t, kfake.SeedTopics(4, "chat", "orders", "prices"))
	nodes := nodetest.Serve(t, 3, kafka.Brokers(), "chat,orders,prices")
	d := consoleOf(b, kafka, nodes[0])
	for i, n := range nodes {
		subscribe(t, n.Addr(), "/prices/*", 6-i)
	}
	records := func(topic string, count int) (all []*kgo.Record) {
		for i := range count {
			all = append(all, &kgo.Record{Topic: topic, Key: fmt.Append(nil, i), Value: fmt.Appendf(nil, `{"n":%d}`, i)})
		}
		return all
	}
	ctx, cancel := context.WithCancel(t.Context())
	var producer sync.WaitGroup
	defer producer.Wait()
	defer cancel()
	producer.Go(func() { d.keepProducing(ctx, t, records("prices", 20)) })
	txn := kafkatest.NewTransactionalProducer(t, kafka.Brokers(), "slow", kgo.TransactionTimeout(scenarioTime)).Client

	d.run(t, "consoleflow", map[string]any{"update": *update, "actions": serveActions(t, map[string]func() error{
		"begin":   txn.BeginTransaction,
		"produce": func() error { return txn.ProduceSync(ctx, records("orders", 240)...).FirstErr() },
		"commit":  func() error { return txn.EndTransaction(ctx, kgo.TryCommit) },
		"stop-n1": func() error { nodes[0].Stop(); return nil },
		"stop-n3": func() error { nodes[2].Stop(); return nil },
		"stop-kafka": func() error {
			cancel()
			kafka.Close()
			return nil
		},
	})})
}

func TestConsoleShowsRecords(t *testing.T) {
	b := findBrowser(t)
	kafka := kafkatest.Fake(t, kfake.SeedTopics(1, "orders"))
	err := kafkatest.Admin(kafka.Brokers()).CreateTopic(t.Context(), "rows", 1, 1, map[string]string{"cleanup.policy": "compact"})
	if err != nil {
		t.Fatal(err)
	}
	mine, err := bridge.ParseMapping("mine+state=rows:${customer}/${key}")
	if err != nil {
		t.Fatal(err)
	}
	// These records are older than the node, so that offsets differ from seqnos.
	producer := kafkatest.NewProducer(t, kafka.Brokers())
	for _, topic := range []string{"orders", "orders", "rows", "rows"} {
		producer.Produce(&kafkatest.Record{Topic: topic, Key: []byte("17"), Value: []byte(`{"customer":"anna"}`)})
	}
	n := nodetest.Serve(t, 1, kafka.Brokers(), "orders,rows", func(c *config.Config) {
		c.Hosts, c.Mappings = []string{"live.example.com"}, []*bridge.Mapping{mine}
	})[0]
	producer.Produce(
		&kafkatest.Record{
			Topic: "orders", Key: []byte("anna/100%"), Timestamp: time.Date(2020, 6, 15, 12, 0, 0, 123e6, time.UTC),
			Headers: []kgo.RecordHeader{{Key: "trace", Value: []byte("<i>17</i>")}, {Key: "raw", Value: []byte{0xff}}},
			Value:   []byte(`{"id":9007199254740993, "total":1.10,"note":"a, \"b\": {c} <b>bold</b>","lines":[{"n":1e400},[]],"data":{}}`),
		},
		&kafkatest.Record{Topic: "orders", Value: []byte("{not JSON")},
		&kafkatest.Record{Topic: "orders", Key: []byte{0xff}, Value: []byte{0, 1}},
		&kafkatest.Record{Topic: "orders", Key: []byte("long"), Value: []byte(strings.Repeat("[", 39) + `"` + strings.Repeat("x", 3000) + `"` + strings.Repeat("]", 39))},
		&kafkatest.Record{Topic: "orders", Key: []byte("gone")})
	consoleOf(b, kafka, n).run(t, "consolerecords", nil)
}

func TestConsoleWith2000Partitions(t *testing.T) {
	b := findBrowser(t)
	var topics []string
	for i := range 250 {
		topics = append(topics, fmt.Sprintf("region-%03d", i))
	}
	kafka := kafkatest.Fake(t, kfake.SeedTopics(8, topics...))
	d := consoleOf(b, kafka, nodetest.Serve(t, 1, kafka.Brokers(), "/region-.*/")[0])
	d.run(t, "consolelarge", map[string]any{"actions": serveActions(t, map[string]func() error{
		"stop-kafka": func() error { kafka.Close(); return nil },
	})})
}

func TestConsoleShowsWhatAppsCanSubscribeTo(t *testing.T) {
	b := findBrowser(t)
	const secret = "a secret that this test alone has, and nobody else"
	// Wrong quoting changes this key in a shell, a URL or a script, so that the code finds no record.
	const key = "it's \"$(echo x)\" `echo y` \\ ${a} !! &b=+#?{1,2}[3] </script> Köln\u202e%\n"
	kafka := kafkatest.Fake(t, kfake.SeedTopics(1, "chat", "inbox", "private"))
	err := kafkatest.Admin(kafka.Brokers()).CreateTopic(t.Context(), "orders", 2, 1, map[string]string{"cleanup.policy": "compact"})
	if err != nil {
		t.Fatal(err)
	}
	// The orders are older than the node, so only its indexes have their keys.
	producer := kafkatest.NewProducer(t, kafka.Brokers())
	producer.Produce(
		&kafkatest.Record{Topic: "orders", Key: []byte("17"), Value: []byte(`{"customer":"anna","item":"teapot","card":"concealed"}`)},
		&kafkatest.Record{Topic: "orders", Key: []byte("18"), Value: []byte(`{"customer":"ben","item":"cup","card":"concealed"}`)})
	mine, err := bridge.ParseMapping("my-orders+state=orders:${customer}/${key}")
	if err != nil {
		t.Fatal(err)
	}
	shown, err := fields.ParseList("item")
	if err != nil {
		t.Fatal(err)
	}
	n := nodetest.Serve(t, 1, kafka.Brokers(), "chat,orders,refunds", func(c *config.Config) {
		c.PublishTopics = nodetest.Selectors(t, "chat,inbox")
		c.Mappings = []*bridge.Mapping{mine}
		c.Formats = map[string]native.Format{"orders": native.FormatJSON}
		c.Fields = fields.NewProjections(map[string]*fields.List{"orders": shown, "my-orders": shown}, nil, nil)
		c.Auth = &jwtauth.Config{Secret: func() []byte { return []byte(secret) }, Claim: "tidewire"}
	})[0]
	producer.Produce(
		&kafkatest.Record{Topic: "chat", Key: []byte(key), Value: []byte(`{"text":"greetings"}`)},
		&kafkatest.Record{Topic: "inbox", Key: []byte("concealed"), Value: []byte("1")})

	// This node accepts a connection without a token, and refuses only the subscription.
	public, err := auth.ParseRights([]string{"/chat/lobby"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	partlyPublic := nodetest.Serve(t, 1, kafkatest.Fake(t, kfake.SeedTopics(1, "chat")).Brokers(), "chat", func(c *config.Config) {
		c.Auth, c.Anonymous = &jwtauth.Config{Secret: func() []byte { return []byte(secret) }, Claim: "tidewire"}, public
	})[0]

	bin := t.TempDir()
	out, err := exec.CommandContext(t.Context(), "go", "build", "-o", bin, root+"cmd/tidectl").CombinedOutput()
	if err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	token := tokentest.HS256(secret, tokentest.Claims{
		"sub": "anna", "exp": time.Now().Add(time.Hour).Unix(), "tidewire": map[string]any{"sub": []string{"/chat/*", "/my-orders/anna/*"}},
	})
	consoleOf(b, kafka, n).run(t, "consoletopics", map[string]any{
		"token": token, "bin": bin, "examples": filepath.Dir(builtExamples(t)), "subject": "/chat/" + subjectText(key),
		"partlyPublic": "http://" + partlyPublic.AdminAddr() + "/",
	})
}
