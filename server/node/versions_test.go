package node

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// TestKafkaVersions tests the main functions with the oldest and newer versions of Kafka: records
// arrive, a publish is written, offsets are committed, and a client resumes from records that have
// left the cache. This Kafka closes the connection if a request has a version that it does not
// know, as Redpanda does.
func TestKafkaVersions(t *testing.T) {
	t.Parallel()
	kafkatest.FakeOfEach(t, func(t *testing.T, fake *kafkatest.FakeCluster) {
		t.Parallel()
		k := &aKafka{brokers: fake.Brokers()}
		topic := k.topic(t, 1, nil)
		c := startCluster(t, k, 1, topic, func(cfg *config.Config) {
			openForPublishing(t, topic)(cfg)
			cfg.CacheBytes, cfg.CacheTTL = 1<<20, time.Second
		})
		written := fill(t, c, topic, "k", 5)
		if f := dial(t, c.addr(0)).pub("/"+topic+"/k", "m", `,"text":"published"`); f.Offset != 5 {
			t.Fatalf("a publish was answered %+v", f)
		}
		if r := lastRecord(t, c, topic); string(r.Value) != "published" {
			t.Errorf("Kafka has %q", r.Value)
		}
		cl := k.client(t)
		eventually(t, "the offset to be committed", func() bool {
			res, err := kadm.NewClient(cl).FetchOffsets(t.Context(), c.group)
			return err == nil && res[topic][0].At == 6
		})
		eventually(t, "the cache to forget", func() bool {
			l, ok := c.nodes[0].node.store.Lookup(topic, 0)
			return ok && forgot(l, "published")
		})
		s := dial(t, c.addr(0))
		if f := s.sub("/"+topic+"/k", fmt.Sprintf(`,"resume":%s`, vectorOf(written[1]))); f.Recovered == nil || !*f.Recovered {
			t.Fatalf("resuming was answered %+v", f)
		}
		if got := values(s.backlog("/" + topic + "/k")); got != strings.Join([]string{"v2", "v3", "v4", "published"}, " ") {
			t.Errorf("resumed with %q", got)
		}
	})
}
