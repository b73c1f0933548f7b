package node

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/internal/timetext"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/admin"
	"github.com/tidewire/tidewire/server/config"
)

// This file tests a node beside a Kafka that has ACLs, or that refuses it for other reasons.

// The node has exactly the ACLs of docs/production.md. The broker also demands a long session timeout,
// and has no slot for a fetch session. TIDEWIRE_TEST_IDLE=1m watches the idle node for a minute.
func TestNodeWithTheDocumentedACLs(t *testing.T) {
	t.Parallel()
	broker := kafkatest.Start(t, kafkatest.Options{SASL: true, Config: map[string]string{
		"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS",
		"group.min.session.timeout.ms": "25000", "max.incremental.fetch.session.cache.slots": "0", "broker.session.timeout.ms": "60000",
	}})
	owner := &aKafka{brokers: broker.Brokers(), real: broker}
	admin := kadm.NewClient(owner.client(t))
	acl := func(ops ...kadm.ACLOperation) *kadm.ACLBuilder {
		return kadm.NewACLs().Allow("User:" + broker.Username).AllowHosts("*").ResourcePatternType(kadm.ACLPatternLiteral).Operations(ops...)
	}
	read := func(topics ...string) *kadm.ACLBuilder {
		return acl(kadm.OpRead, kadm.OpDescribe, kadm.OpDescribeConfigs).Topics(topics...)
	}
	grant := func(b *kadm.ACLBuilder) {
		t.Helper()
		if _, err := admin.CreateACLs(t.Context(), b); err != nil {
			t.Fatal(err)
		}
	}
	owner.create(t, "shop.orders", 1, map[string]string{"cleanup.policy": "compact"})
	for _, topic := range []string{"shop.chat", "shop.old", "shop.brief"} {
		owner.create(t, topic, 1, nil)
	}
	produce(t, owner, "shop.old", 1, 5, "old")
	grant(acl(kadm.OpRead).Groups("tidewire"))
	grant(acl(kadm.OpWrite).Topics("shop.chat"))
	grant(read("shop.orders", "shop.chat", "shop.brief"))

	c := startCluster(t, &aKafka{brokers: broker.SASLBrokers(), security: kafkaio.Security{
		TLS: true, CA: broker.CAFile, Mechanism: "PLAIN", Username: broker.Username, Password: secret.Of(broker.Password),
	}}, 1, `/shop\..*/`, func(cfg *config.Config) {
		openForPublishing(t, "shop.chat")(cfg)
		cfg.KafkaGroupID = "tidewire"
	})
	node := c.nodes[0].node
	orders := watch(t, "/shop.orders/*", 0, func(int) string { return c.addr(0) })
	produce(t, owner, "shop.orders", 1, 1, "before")
	if _, err := c.publishAll(t.Context(), 0, "shop.chat", "hello", 1, 1); err != nil {
		t.Fatal(err)
	}
	committed := func(topic string, offset int64) {
		t.Helper()
		eventually(t, "a commit for "+topic, func() bool {
			offsets, _ := admin.FetchOffsets(t.Context(), "tidewire")
			o, ok := offsets.Lookup(topic, 0)
			return ok && o.At == offset
		})
	}
	committed("shop.orders", 1)
	var out strings.Builder
	if missing, warned, err := CheckKafka(t.Context(), &c.nodes[0].cfg, &out); missing || warned || err != nil {
		t.Errorf("check: %v\n%s", err, &out)
	}
	idle, err := timetext.ParseDuration(os.Getenv("TIDEWIRE_TEST_IDLE"))
	if err != nil {
		idle = 6 * time.Second // This is longer than the interval of all frequent requests.
	}
	time.Sleep(idle)
	refusals := func() []string {
		return slices.DeleteFunc(strings.Split(broker.Log(0), "\n"), func(line string) bool { return !strings.Contains(line, "is Denied") })
	}
	if all := refusals(); len(all) > 0 {
		t.Fatalf("the authorizer has logged %d refusals, such as: %s", len(all), all[0])
	}

	// One topic is hidden, one is deleted together with its ACLs, and an old one becomes visible. The deletion comes first,
	// because a node that finds the topic hidden in between asks again only after a minute.
	broker.DeleteTopic("shop.brief")
	if _, err := admin.DeleteACLs(t.Context(), read("shop.orders", "shop.brief")); err != nil {
		t.Fatal(err)
	}
	grant(read("shop.old"))
	eventually(t, "the node to tell the hidden topic from the deleted one", func() bool {
		_ = node.topics.Refresh(t.Context())
		_, brief := node.bridge.Topic("shop.brief")
		return !brief && strings.Contains(fmt.Sprint(node.Status().NotServed), "may not see a topic shop.orders")
	})
	if len(refusals()) == 0 {
		t.Error("the broker's log shows no refusal even now")
	}
	committed("shop.old", 5) // This needs a rebalance, which the hidden topic must not prevent.
	if n := node.Status().Counters.Records; n != 2 {
		t.Errorf("the node has read %d records, want 2: none of the old topic", n)
	}
	produce(t, owner, "shop.orders", 1, 1, "meanwhile")
	grant(read("shop.orders"))
	all, n := expected(t, owner, "shop.orders", nil)
	compare(t, orders, all, n)
	if orders.subscriptions() != 1 {
		t.Errorf("the client has subscribed %d times", orders.subscriptions())
	}
}

// hide makes Kafka treat a topic as if the node had no ACL for it.
func hide(fake *kafkatest.FakeCluster, topic string) *kfake.FaultHandle {
	return fake.Fault(kfake.Fault{Topic: topic, Err: kerr.TopicAuthorizationFailed, Count: -1})
}

// A topic that a pattern selects ended with topic_gone when an ACL hid it, and its file was deleted.
func TestHiddenTopicIsNotDeleted(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		fake := kafkatest.Fake(t)
		k := &aKafka{brokers: fake.Brokers()}
		for _, topic := range []string{"shop.orders", "shop.brief"} {
			k.create(t, topic, 1, map[string]string{"cleanup.policy": "compact"})
			produce(t, k, topic, 3, 3, "old")
		}
		c := startCluster(t, k, 1, `/shop\..*/`, nil)
		status := func(topic string) int {
			status, _ := getAs(t, c.addr(0), "anna", "/state?subject=/"+topic+"/*")
			return status
		}
		hasFile := func(topic string) bool {
			files, _ := filepath.Glob(filepath.Join(c.nodes[0].cfg.DataDir, "state", topic+"-*"))
			return len(files) > 0
		}
		eventually(t, "both files", func() bool { return hasFile("shop.orders") && hasFile("shop.brief") })

		hidden := hide(fake, "shop.orders")
		time.Sleep(2 * time.Minute)
		if got := status("shop.orders"); got != http.StatusOK || !hasFile("shop.orders") {
			t.Errorf("while it is hidden: status %d, file: %v", got, hasFile("shop.orders"))
		}
		wantFailing(t, c.nodes[0], "metadata", "fetch")

		c.stop(0)
		if err := fake.DeleteTopic("shop.brief"); err != nil {
			t.Fatal(err)
		}
		c.start(0)
		c.waitReady()
		time.Sleep(time.Minute)
		if got := status("shop.orders"); got != http.StatusServiceUnavailable || !hasFile("shop.orders") {
			t.Errorf("after a restart: status %d, file: %v", got, hasFile("shop.orders"))
		}
		for topic, isDeleted := range map[string]bool{"shop.brief": true, "shop.orders": false} {
			answer := dial(t, c.addr(0)).once(`"op":"sub","subject":"/%s/*"`, topic)
			if strings.Contains(answer.Message, "no longer has") != isDeleted {
				t.Errorf("%s: %+v", topic, answer)
			}
		}

		hidden.Remove()
		eventually(t, "the list", func() bool { return status("shop.orders") == http.StatusOK })
		wantFailing(t, c.nodes[0])
	})
}

// A node that starts while a topic is hidden tells apps to wait, and raises the alarm. That holds for a
// mirror too, in which the topic has another id than the one that the cluster knows.
func TestTopicIsHiddenAtAStart(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		topics   string
		failover bool
	}{"a name": {"t,orders", false}, "a name in a mirror": {"t,orders", true}, "a pattern in a mirror": {"t,/ord.*/", true}} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				fake := kafkatest.Fake(t, kfake.ClusterID("own"), kfake.SeedTopics(1, "t", "orders"))
				c := startCluster(t, &aKafka{brokers: fake.Brokers()}, 1, tc.topics, nil)
				status := func() int {
					status, _ := getAs(t, c.addr(0), "anna", "/history?subject=/orders/*")
					return status
				}
				eventually(t, "the topic", func() bool { return status() == http.StatusOK })
				if tc.failover {
					fake = kafkatest.Fake(t, kfake.ClusterID("mirror"), kfake.SeedTopics(1, "t", "orders"))
				}
				hidden := hide(fake, "orders")
				c.restartWith(0, &aKafka{brokers: fake.Brokers()})
				if tc.failover {
					c.nodes[0].awaitRefusal(t, "mirror")
					err := c.nodes[0].change("/admin/failover", admin.KafkaChange{To: "mirror"})
					if !strings.Contains(fmt.Sprint(err), "orders") {
						t.Errorf("the failover does not name the topic: %v", err)
					}
					err = c.nodes[0].change("/admin/failover", admin.KafkaChange{To: "mirror", Force: true})
					if err != nil {
						t.Fatal(err)
					}
				}
				c.waitReady()
				if got := status(); got != http.StatusServiceUnavailable {
					t.Errorf("while it is hidden: status %d", got)
				}
				time.Sleep(time.Minute)
				wantFailing(t, c.nodes[0], "metadata")

				hidden.Remove()
				eventually(t, "the topic again", func() bool { return status() == http.StatusOK })
				wantFailing(t, c.nodes[0])
			})
		})
	}
}

func TestHiddenPermissionTableFailsClosed(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		fake := kafkatest.Fake(t)
		k := &aKafka{brokers: fake.Brokers()}
		d := newDesk(t, k, "desk-")
		kafkatest.NewManualProducer(t, k.brokers).Produce(row(d.members, "anna/1", "{}"), row(d.tickets, "7", `{"team":1}`))
		c := startCluster(t, k, 1, "/desk-.*/", func(cfg *config.Config) { d.configure(t, cfg) })
		status := func() int {
			status, _ := getAs(t, c.addr(0), "anna", "/state?subject=/queue/1/*")
			return status
		}
		eventually(t, "the member's list", func() bool { return status() == http.StatusOK })
		hidden := hide(fake, d.members)
		time.Sleep(lagTime + 10*time.Second)
		if got := status(); got != http.StatusServiceUnavailable {
			t.Errorf("a member of a hidden table gets %d", got)
		}
		hidden.Remove()
		eventually(t, "the member's list again", func() bool { return status() == http.StatusOK })
	})
}

// wantFailing waits until the metric names exactly these operations, and /status has a warning for each.
func wantFailing(t *testing.T, a *aNode, operations ...string) {
	t.Helper()
	eventually(t, fmt.Sprint("the failing operations to be ", operations), func() bool {
		_, metrics := a.ask("/metrics")
		for _, op := range operations {
			if !strings.Contains(metrics, fmt.Sprintf("tidewire_kafka_failing{operation=%q} 1\n", op)) {
				return false
			}
		}
		_, status := a.ask("/status")
		return int(gauge(t, a.node, "tidewire_kafka_failing")) == len(operations) && strings.Count(status, `"n1 cannot `) == len(operations)
	})
}

// Each operation that keeps failing is reported for as long as it does, and is not retried at a high rate.
func TestLastingFailuresAreReported(t *testing.T) {
	for op, fault := range map[string]kfake.Fault{
		"group":   {Keys: []kmsg.Key{kmsg.JoinGroup, kmsg.Heartbeat}, Err: kerr.GroupAuthorizationFailed},
		"commit":  {Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.OffsetMetadataTooLarge},
		"fetch":   {Keys: []kmsg.Key{kmsg.Fetch}, Topic: "other", Err: kerr.TopicAuthorizationFailed},
		"produce": {Keys: []kmsg.Key{kmsg.Produce}, Topic: "other", Err: kerr.TopicAuthorizationFailed},
	} {
		t.Run(op, func(t *testing.T) {
			t.Parallel()
			simnet.Bubble(t, func(t *testing.T) {
				fake := kafkatest.Fake(t, kfake.SeedTopics(1, "chat", "other"))
				c := startCluster(t, &aKafka{brokers: fake.Brokers()}, 1, "chat,other", openForPublishing(t, "chat,other"))
				publishFor := func(seconds int) {
					for range seconds {
						for _, topic := range []string{"chat", "other"} {
							ctx, cancel := context.WithTimeout(t.Context(), time.Second)
							_, _ = c.nodes[0].node.producer.Produce(ctx, bridge.TopicPartition{Topic: topic}, bridge.Record{Value: []byte("v")})
							cancel()
						}
						time.Sleep(time.Second)
					}
				}
				publishFor(2)
				fault.Count = -1
				failing := fake.Fault(fault)
				publishFor(10)
				if warnings := c.nodes[0].node.Status().Warnings; len(warnings) > 0 {
					t.Errorf("a short failure is reported: %v", warnings)
				}
				publishFor(50)
				before := failing.Hits()
				publishFor(30)
				if retries := failing.Hits() - before; op != "produce" && retries > 10 {
					t.Errorf("%d retries in 30 seconds", retries)
				}
				wantFailing(t, c.nodes[0], op)
				failing.Remove()
				publishFor(20)
				if warnings := c.nodes[0].node.Status().Warnings; len(warnings) > 0 {
					t.Errorf("after the failure: %v", warnings)
				}
			})
		})
	}
}
