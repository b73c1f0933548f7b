package browsertest

import (
	"errors"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
)

// Support tries users' tokens in the console, asks why a record is missing, and publishes. What the page says is true.
func TestConsoleForSupport(t *testing.T) {
	b := findBrowser(t)
	const (
		key        = "a secret that this test alone has, and nobody else"
		adminToken = "a token of this test alone"
		orders     = "shop.public.orders"
	)
	for name, value := range map[string]string{
		"KAFKA_BROKERS": "127.0.0.1:9092", "KAFKA_TOPICS": orders + ",notes", "KAFKA_FORMATS": orders + "=debezium",
		"SUBJECTS": "my-orders+state=" + orders + ":${customer}/${key},by-item=" + orders + ":${item}", "KAFKA_PUBLISH_TOPICS": "notes",
		"AUTH": "jwt", "AUTH_JWT_SECRET": key, "USER_SUB": "/my-orders/${sub}/*", "USER_PUB": "/notes/${sub}",
	} {
		t.Setenv("TIDEWIRE_"+name, value)
	}
	env, err := config.FromEnv()
	if err != nil {
		t.Fatal(err)
	}
	kafka := kafkatest.Fake(t, kfake.SeedTopics(1, "notes"))
	admin := kafkatest.Admin(kafka.Brokers())
	if err := admin.CreateTopic(t.Context(), orders, 1, 1, map[string]string{"cleanup.policy": "compact"}); err != nil {
		t.Fatal(err)
	}
	n := nodetest.Serve(t, 1, kafka.Brokers(), orders+",notes", func(c *config.Config) {
		c.Records, c.Formats, c.Mappings, c.PublishTopics, c.Auth = env.Records, env.Formats, env.Mappings, env.PublishTopics, env.Auth
		c.Admin.Token, c.Heartbeat = secret.Of(adminToken), time.Hour // The crowd answers no pings.
	})[0]
	kafkatest.NewProducer(t, kafka.Brokers()).Produce(&kafkatest.Record{
		Topic: orders, Key: []byte(`{"id":1}`), Value: []byte(`{"before":null,"after":{"id":1,"customer":"anna","item":"teapot"},"op":"c"}`),
	})
	tokenOf := func(user string) string {
		return tokentest.HS256(key, tokentest.Claims{"sub": user, "exp": time.Now().Add(time.Hour).Unix()})
	}
	connectCrowd := func() error {
		for i := range 1200 {
			header := http.Header{"Authorization": {"Bearer " + tokenOf(fmt.Sprintf("User%04d", i))}}
			c, _, err := websocket.Dial(t.Context(), "ws://"+n.Addr()+"/ws", &websocket.DialOptions{HTTPHeader: header})
			if err != nil {
				return errors.Join(fmt.Errorf("connection %d", i), err)
			}
			t.Cleanup(func() { _ = c.CloseNow() })
		}
		return nil
	}
	consoleOf(b, kafka, n).run(t, "consolesupport", map[string]any{
		"token": adminToken, "anna": tokenOf("anna"), "ben": tokenOf("ben"),
		"actions": serveActions(t, map[string]func() error{
			"crowd":  connectCrowd,
			"delete": func() error { return admin.DeleteTopic(t.Context(), orders) },
		}),
	})
}
