package browsertest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/internal/child"
	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/testutil/userids"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
)

// The page of examples/my-orders works with a node that requires tokens.
func TestMyOrders(t *testing.T) {
	d := &demo{browser: findBrowser(t), Demo: &nodetest.Demo{}}
	k := kafkatest.Fake(t)
	d.Kafka = k.Brokers()[0]
	if err := kafkatest.Admin(k.Brokers()).CreateTopic(t.Context(), "my-orders", 2, 1, map[string]string{"cleanup.policy": "compact"}); err != nil {
		t.Fatal(err)
	}
	const secret = "a secret that this test alone has, and nobody else"
	file := filepath.Join(t.TempDir(), "jwt-secret")
	if err := os.WriteFile(file, []byte(secret+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	n := nodetest.Serve(t, 1, k.Brokers(), "my-orders", func(c *config.Config) {
		c.Auth = &jwtauth.Config{Secret: func() []byte { return []byte(secret) }, Claim: "tidewire", MaxLifetime: 24 * time.Hour,
			UserSub: []string{"/my-orders/${sub}/*"}}
	})[0]
	d.Admin = []string{n.AdminAddr()}

	order := func(key, item, state string) *kgo.Record {
		return &kgo.Record{Topic: "my-orders", Key: []byte(key), Value: fmt.Appendf(nil, `{"item":%q,"state":%q}`, item, state)}
	}
	d.produce(t, order("anna/1", "lamp", "new"), order("anna/2", "book", "new"), order("anna/3", "tent", "new"), order("ben/4", "<b>chair", "new"),
		order("anna/2", "book", "paid"), &kgo.Record{Topic: "my-orders", Key: []byte("anna/3")},
		&kgo.Record{Topic: "my-orders", Key: []byte("anna/10"), Value: []byte(`{"item":{"toString":1}}`)})

	users := []string{userids.Auth0, userids.Entra, userids.Keycloak, userids.SAML}

	ports, err := freeport.Take(1)
	if err != nil {
		t.Fatal(err)
	}
	d.Clients = []string{fmt.Sprintf("127.0.0.1:%d", ports[0])} // where the example serves its page
	cmd := exec.Command("node", root+"examples/my-orders/server.mjs")
	cmd.Env = append(cmd.Environ(), fmt.Sprintf("PORT=%d", ports[0]), "NODES="+n.Addr(), "TIDEWIRE_AUTH_JWT_SECRET_FILE="+file)
	server, err := child.Start(cmd, t.TempDir()+"/server.log")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Kill)

	cl, err := kgo.NewClient(kgo.SeedBrokers(d.Kafka))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	ctx, cancel := context.WithCancel(t.Context())
	var changes sync.WaitGroup
	defer func() { cancel(); changes.Wait() }()
	changes.Go(func() {
		for i := 1; mono.Sleep(ctx, 500*time.Millisecond) == nil; i++ {
			if err := cl.ProduceSync(ctx, order("anna/1", "lamp", fmt.Sprintf("change %d", i))).FirstErr(); err != nil && ctx.Err() == nil {
				t.Error(err)
			}
		}
	})
	d.run(t, "myorders", map[string]any{"newUsers": users})
}
