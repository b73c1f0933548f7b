package verify

import (
	"os"
	"testing"
	"time"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

func TestMain(m *testing.M) { os.Exit(kafkatest.Main(m)) }

const waitTime = 60 * time.Second

// aCluster is three nodes in this process.
type aCluster struct {
	brokers []string
	addrs   []string
	nodes   []*nodetest.Served
}

func startCluster(t *testing.T, brokers []string, topics string) *aCluster {
	t.Helper()
	c := &aCluster{brokers: brokers, nodes: nodetest.Serve(t, 3, brokers, topics)}
	for _, n := range c.nodes {
		c.addrs = append(c.addrs, n.Addr())
	}
	return c
}
