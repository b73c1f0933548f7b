// Package nodetest starts nodes for tests. They run in the test's process, or in their own
// processes, which can be killed.
package nodetest

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/replication"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/server/node"
)

// waitTime limits every wait. It is long because the machine may be busy.
const waitTime = 2 * time.Minute

// A Served node runs in the test's process.
type Served struct {
	*node.Node
	t      testing.TB
	cancel context.CancelFunc
	ended  chan error // gets the node's error, then is closed
}

// Peers returns size peers, named n1 and so on, with free cluster ports.
func Peers(t testing.TB, size int) (peers []replication.Peer) {
	t.Helper()
	ports, err := freeport.Take(size)
	if err != nil {
		t.Fatal(err)
	}
	for i, port := range ports {
		peers = append(peers, replication.Peer{ID: bridge.NodeID(fmt.Sprintf("n%d", i+1)), Addr: fmt.Sprintf("127.0.0.1:%d", port)})
	}
	return peers
}

// Selectors parses a list of topics.
func Selectors(t testing.TB, topics string) kafkaio.Selectors {
	t.Helper()
	selectors, err := kafkaio.ParseSelectors(topics)
	if err != nil {
		t.Fatal(err)
	}
	return selectors
}

// Config returns the configuration of one of the peers. Clients may read and write its topics. With
// TIDEWIRE_TEST_LOG=info it logs to the test's own output.
func Config(t testing.TB, self replication.Peer, peers []replication.Peer, brokers []string, topics string) config.Config {
	t.Helper()
	cfg := config.Defaults()
	cfg.NodeID, cfg.Peers, cfg.Groups = self.ID, peers, 4
	cfg.Listen, cfg.AdminListen, cfg.ClusterListen, cfg.ClusterAdvertise = "127.0.0.1:0", "127.0.0.1:0", self.Addr, self.Addr
	cfg.KafkaBrokers, cfg.KafkaGroupID = brokers, "test-"+peers[0].Addr
	cfg.Topics = Selectors(t, topics)
	cfg.PublishTopics = cfg.Topics
	cfg.DataDir, cfg.CacheBytes, cfg.Log = t.TempDir(), 64<<20, zerolog.Nop()
	if level, err := zerolog.ParseLevel(os.Getenv("TIDEWIRE_TEST_LOG")); err == nil && level != zerolog.NoLevel {
		cfg.Log = zerolog.New(os.Stderr).Level(level).With().Timestamp().Str("node", string(self.ID)).Logger()
	}
	return cfg
}

// Serve starts a cluster of size nodes and waits until they are ready.
func Serve(t testing.TB, size int, brokers []string, topics string, change ...func(*config.Config)) (nodes []*Served) {
	t.Helper()
	peers := Peers(t, size)
	for _, self := range peers {
		cfg := Config(t, self, peers, brokers, topics)
		for _, c := range change {
			c(&cfg)
		}
		nodes = append(nodes, Run(t, cfg))
	}
	for _, n := range nodes {
		n.WaitReady()
	}
	return nodes
}

// Run starts a node that ends with the test.
func Run(t testing.TB, cfg config.Config) *Served {
	t.Helper()
	made, err := node.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	n := &Served{Node: made, t: t, cancel: cancel, ended: make(chan error, 1)}
	go func() {
		n.ended <- made.Run(ctx)
		close(n.ended)
	}()
	t.Cleanup(n.Stop)
	return n
}

// WaitReady waits until the node may serve clients.
func (n *Served) WaitReady() {
	n.t.Helper()
	select {
	case <-n.Ready():
	case err := <-n.ended:
		n.t.Fatalf("the node ended: %v", err)
	case <-time.After(waitTime):
		n.t.Fatalf("the node is not ready: %v", n.Status().NotReady)
	}
}

// Stop stops the node like SIGTERM. It may be called more than once.
func (n *Served) Stop() {
	n.cancel()
	select {
	case err := <-n.ended:
		if err != nil {
			n.t.Errorf("the node ended: %v", err)
		}
	case <-time.After(waitTime):
		n.t.Error("the node does not stop")
	}
}
