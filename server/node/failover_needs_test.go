package node

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/admin"
	"github.com/tidewire/tidewire/server/config"
)

// Each mirror has all records, and lacks one other thing. Package emergencytest shows the Write ACL with a real Kafka.
func TestRehearsalFailsIfNodesWouldLackSomething(t *testing.T) {
	t.Parallel()
	for _, lacks := range []string{"nothing", "group", "settings", "compaction", "commands", "audit"} {
		t.Run(lacks, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				own, _ := kafkaThatLacks(t, "own", "nothing")
				mirror, groupRefusal := kafkaThatLacks(t, "mirror", lacks)
				c := startCluster(t, own, 1, "t,events", func(cfg *config.Config) {
					openForPublishing(t, "commands")(cfg)
					cfg.Groups, cfg.Audit.Topic = 1, "audit"
				})
				writeToAll(t, "row", 3, own, mirror)
				rehearsal := admin.KafkaChange{DryRun: true, Brokers: mirror.brokers[0]}
				rehearse := func(when string, rehearsal admin.KafkaChange) {
					err := c.nodes[0].change("/admin/failover", rehearsal)
					if fails := lacks != "nothing"; (err != nil) != fails || strings.Contains(fmt.Sprint(err), "could not do all their work") != fails {
						t.Errorf("the rehearsal %s: %v", when, err)
					}
					if lacks == "compaction" && !strings.Contains(fmt.Sprint(err), "Compaction deletes") {
						t.Errorf("the rehearsal %s does not say what its advice deletes: %v", when, err)
					}
				}
				rehearse("before the restart", rehearsal)
				rehearsal.Force = true
				if err := c.nodes[0].change("/admin/failover", rehearsal); err != nil {
					t.Errorf("with -force: %v", err)
				}
				c.restartAllWith(mirror, "mirror")
				rehearse("after the restart", admin.KafkaChange{DryRun: true})
				if groupRefusal != nil { // The failover waits until the nodes may join their group.
					defer time.AfterFunc(10*time.Second, groupRefusal.Remove).Stop()
				}
				if err := c.nodes[0].change("/admin/failover", admin.KafkaChange{To: "mirror"}); err != nil {
					t.Errorf("the failover itself: %v", err)
				}
			})
		})
	}
}

func kafkaThatLacks(t *testing.T, id, lacks string) (k *aKafka, groupRefusal *kfake.FaultHandle) {
	fake := kafkatest.Fake(t, kfake.ClusterID(id))
	k = &aKafka{brokers: fake.Brokers()}
	policy := "compact"
	switch lacks {
	case "compaction":
		policy = "delete"
	case "group":
		groupRefusal = fake.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.JoinGroup}, Err: kerr.GroupAuthorizationFailed, Count: -1})
	case "settings":
		fake.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.DescribeConfigs}, Err: kerr.TopicAuthorizationFailed, Count: -1})
	}
	k.create(t, "events", 1, nil) // It has no state, so it needs no compaction in the mirror.
	for _, topic := range []string{"t", "commands", "audit"} {
		if topic != lacks {
			k.create(t, topic, 1, map[string]string{"cleanup.policy": policy})
		}
	}
	return k, groupRefusal
}
