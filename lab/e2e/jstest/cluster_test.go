package jstest

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
)

// waitTime limits every wait. It is long because machines are shared: a wait that succeeds ends
// early.
const waitTime = 90 * time.Second

// startNodes starts three nodes that expose the topics, and returns their client addresses when
// they are ready.
func startNodes(t *testing.T, brokers []string, topics, publish string) (addrs []string) {
	t.Helper()
	for _, n := range nodetest.Serve(t, 3, brokers, topics, func(c *config.Config) { c.PublishTopics = nodetest.Selectors(t, publish) }) {
		addrs = append(addrs, n.Addr())
	}
	return addrs
}
