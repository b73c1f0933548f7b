package proxytest

import (
	"net"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// waitTime limits every wait. It is long because machines are shared: a wait that succeeds ends
// early.
const waitTime = 2 * time.Minute

func TestMain(m *testing.M) { nodetest.Main(m) }

// cluster is some nodes with an embedded Kafka, which has the topics chat, ticks and quiet.
type cluster struct {
	kafka *kafkatest.FakeCluster
	nodes []*nodetest.Node
}

// startCluster starts size nodes with more variables, and waits until they are ready. They end with
// the test.
func startCluster(t *testing.T, size int, env ...string) *cluster {
	t.Helper()
	kafka := kafkatest.Fake(t, kfake.SeedTopics(2, "chat", "ticks", "quiet"))
	return &cluster{kafka, nodetest.Start(t, size, kafka.Brokers(), "chat,ticks,quiet", append([]string{"TIDEWIRE_KAFKA_PUBLISH_TOPICS=chat"}, env...)...)}
}

// remotes are the addresses that all nodes believe their clients to have.
func (c *cluster) remotes() (found []string) {
	for _, n := range c.nodes {
		for _, s := range n.Sessions() {
			remote := s.Remote
			if host, _, err := net.SplitHostPort(remote); err == nil {
				remote = host // X-Forwarded-For has no port
			}
			found = append(found, remote)
		}
	}
	return found
}

// eventually waits for a condition.
var eventually = wait.Sparingly(waitTime)
