package browsertest

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/internal/testutil/tcpproxy"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
)

const jwtSecret = "a secret that these tests alone have, and nobody else"

func withTokens(c *config.Config) {
	c.Auth = &jwtauth.Config{Secret: func() []byte { return []byte(jwtSecret) }, Claim: "tidewire"}
}

// annaWith returns a token with which Anna may subscribe to a pattern.
func annaWith(right string) string {
	return tokentest.HS256(jwtSecret, tokentest.Claims{
		"sub": "anna", "exp": time.Now().Add(time.Hour).Unix(), "tidewire": map[string]any{"sub": []string{right}},
	})
}

// createTable creates a compacted topic, which has a state.
func createTable(t *testing.T, kafka *kafkatest.FakeCluster, topic string) {
	t.Helper()
	err := kafkatest.Admin(kafka.Brokers()).CreateTopic(t.Context(), topic, 1, 1, map[string]string{"cleanup.policy": "compact"})
	if err != nil {
		t.Fatal(err)
	}
}

// Anna's devices are on n3, which the other nodes reach through a proxy. The settings are like the tutorial's.
func TestConsoleExplainsTheWorstFinding(t *testing.T) {
	b := findBrowser(t)
	for name, value := range map[string]string{
		"KAFKA_BROKERS": "127.0.0.1:9092", "KAFKA_TOPICS": "orders", "KAFKA_FORMATS": "orders=debezium",
		"SUBJECTS": "my-orders+state=orders:${value.customer}/${key}", "AUTH": "none",
	} {
		t.Setenv("TIDEWIRE_"+name, value)
	}
	env, err := config.FromEnv()
	if err != nil {
		t.Fatal(err)
	}
	kafka := kafkatest.Fake(t)
	createTable(t, kafka, "orders")
	kafkatest.NewProducer(t, kafka.Brokers()).Produce(&kafkatest.Record{
		Topic: "orders", Key: []byte(`{"id":1}`), Value: []byte(`{"before":null,"after":{"id":1,"customer":"anna"},"op":"c"}`),
	})
	peers := nodetest.Peers(t, 3)
	direct := peers[2].Addr
	proxy := tcpproxy.Start(t, tcpproxy.Config{To: direct})
	peers[2].Addr = proxy.Addr()
	var nodes []*nodetest.Served
	for _, self := range peers {
		c := nodetest.Config(t, self, peers, kafka.Brokers(), "orders")
		c.Records, c.Formats, c.Mappings, c.PublishTopics = env.Records, env.Formats, env.Mappings, env.PublishTopics
		c.Groups, c.IsolationGrace = 1, time.Hour // The devices do not reconnect, so their node must keep them.
		withTokens(&c)
		if self == peers[2] {
			c.ClusterListen = direct
		}
		nodes = append(nodes, nodetest.Run(t, c))
	}
	t.Cleanup(proxy.Resume) // The nodes would wait for each other when they stop.
	for _, n := range nodes {
		n.WaitReady()
	}
	d := consoleOf(b, kafka, nodes[0])
	args := map[string]any{
		"devices": "ws://" + nodes[2].Addr() + "/ws", "allowed": annaWith("/orders/*"), "forbidden": annaWith("/other/*"),
		"actions": serveActions(t, map[string]func() error{"freeze": func() error { proxy.Pause(); return nil }}),
	}
	d.runParts(t, "consoleheadlines", args, "refusedDevice", "neverWritten", "silentNode")
}

func TestConsoleIsNoApp(t *testing.T) {
	b := findBrowser(t)
	t.Parallel() // It mostly waits for the node's verdict.
	kafka := kafkatest.Fake(t, kfake.SeedTopics(1, "orders"))
	n := nodetest.Serve(t, 1, kafka.Brokers(), "orders", withTokens)[0]
	kafkatest.NewProducer(t, kafka.Brokers()).Produce(&kafkatest.Record{Topic: "orders", Key: []byte("1"), Value: []byte("{}")})
	refuse := func() error {
		for range 20 {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+n.Addr()+"/sse?subject=/orders/*", nil)
			if err != nil {
				return err
			}
			req.Close = true
			req.Header.Set("Authorization", "Bearer "+tokentest.HS256("not "+jwtSecret, tokentest.Claims{"sub": "anna"}))
			res, err := http.DefaultClient.Do(req)
			if err != nil {
				return err
			}
			_ = res.Body.Close()
		}
		return nil
	}
	consoleOf(b, kafka, n).run(t, "consoleheadlines", map[string]any{
		"part": "ownConnection", "token": annaWith("/orders/*"), "actions": serveActions(t, map[string]func() error{"refuse": refuse}),
	})
}

func TestConsoleShowsADeletedTopicThroughout(t *testing.T) {
	b := findBrowser(t)
	t.Parallel() // It mostly waits until the topic counts as deleted.
	kafka := kafkatest.Fake(t, kfake.SeedTopics(1, "orders", "prices"))
	n := nodetest.Serve(t, 1, kafka.Brokers(), "orders,prices")[0]
	consoleOf(b, kafka, n).run(t, "consoleheadlines", map[string]any{
		"part":    "deletedTopic",
		"actions": serveActions(t, map[string]func() error{"delete": func() error { return kafka.DeleteTopic("orders") }}),
	})
}

func TestConsoleFormsDoWhatTheyShow(t *testing.T) {
	b := findBrowser(t)
	kafka := kafkatest.Fake(t, kfake.SeedTopics(60, "prices"), kfake.SeedTopics(1, "inbox"))
	createTable(t, kafka, "orders")
	var orders []*kafkatest.Record
	for i := range 50 {
		orders = append(orders, &kafkatest.Record{Topic: "orders", Key: fmt.Appendf(nil, "%02d", i), Value: []byte("{}")})
	}
	createTable(t, kafka, "carts")
	for _, key := range []string{"a", "b", "c", "d"} {
		orders = append(orders, &kafkatest.Record{Topic: "carts", Key: []byte(key), Value: []byte("{}")})
	}
	kafkatest.NewProducer(t, kafka.Brokers()).Produce(orders...)
	n := nodetest.Serve(t, 1, kafka.Brokers(), "carts,orders,prices", func(c *config.Config) {
		c.PublishTopics = nodetest.Selectors(t, "carts,orders,prices,inbox")
	})[0]
	consoleOf(b, kafka, n).runParts(t, "consoleforms", map[string]any{},
		"subscribeAgain", "otherTopic", "tooLarge", "deletedSamples", "wholeInput", "failingConnection", "scrolling", "dates", "publishOnly")
}

// runParts runs parts of a scenario as subtests.
func (d *demo) runParts(t *testing.T, scenario string, args map[string]any, parts ...string) {
	t.Helper()
	for _, part := range parts {
		args["part"] = part
		t.Run(part, func(t *testing.T) { d.run(t, scenario, args) })
	}
}
