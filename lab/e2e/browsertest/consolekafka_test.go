package browsertest

import (
	"context"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// The console names each cause from the errors of a real Kafka, which kfake only imitates. Each subtest has a node of
// its own, so that it sees no problem of another.
func TestConsoleWithARealKafka(t *testing.T) {
	b := findBrowser(t)
	kafka := kafkatest.Start(t, kafkatest.Options{Brokers: 3, SASL: true, Config: map[string]string{
		"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users":           "User:ANONYMOUS",
	}})
	admin := kafkatest.Admin(kafka.Brokers())
	for _, topic := range []string{"orders", "unreadable", "hidden"} {
		// Each partition has one replica, so no other broker takes over those of a lost one.
		if err := admin.CreateTopic(t.Context(), topic, 3, 1, nil); err != nil {
			t.Fatal(err)
		}
	}
	grant := func(acl *kadm.ACLBuilder, operations ...kadm.ACLOperation) {
		t.Helper()
		acl.Allow("User:" + kafka.Username).AllowHosts("*").ResourcePatternType(kadm.ACLPatternLiteral)
		err := admin.Do(t.Context(), "create an ACL", func(ctx context.Context, client *kgo.Client) error {
			_, err := kadm.NewClient(client).CreateACLs(ctx, acl.Operations(operations...))
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	grant(kadm.NewACLs().Groups("*"), kadm.OpRead)
	grant(kadm.NewACLs().Topics("orders"), kadm.OpRead, kadm.OpDescribeConfigs)
	grant(kadm.NewACLs().Topics("unreadable"), kadm.OpDescribe, kadm.OpDescribeConfigs)

	startNode := func(t *testing.T, topics, password string) *demo {
		peers := nodetest.Peers(t, 1)
		c := nodetest.Config(t, peers[0], peers, kafka.SASLBrokers(), topics)
		c.PublishTopics = kafkaio.Selectors{}
		c.Security = kafkaio.Security{
			TLS: true, CA: kafka.CAFile, Mechanism: "PLAIN", Username: kafka.Username, Password: secret.Of(password),
		}
		n := nodetest.Run(t, c)
		return &demo{browser: b, Demo: &nodetest.Demo{Clients: []string{n.Addr()}, Admin: []string{n.AdminAddr()}}}
	}
	t.Run("refused login", func(t *testing.T) {
		startNode(t, "orders", "not "+kafka.Password).run(t, "consolekafka", map[string]any{"part": "refusedLogin"})
	})
	t.Run("missing ACLs", func(t *testing.T) {
		d := startNode(t, "orders,unreadable,hidden", kafka.Password)
		d.run(t, "consolekafka", map[string]any{"part": "missingACLs"})
	})
	d := startNode(t, "orders", kafka.Password)
	d.run(t, "consolekafka", map[string]any{"part": "healthy"})
	kafka.KillBroker(kafka.Leader("orders", 0))
	t.Run("lost broker", func(t *testing.T) { d.run(t, "consolekafka", map[string]any{"part": "lostBroker"}) })
}
