package node

import (
	"math/rand/v2"
	"net/http"
	"testing"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/dialorder"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// All clients have the same list of three nodes. If each took the next address, a rolling restart
// would end with all of them on the first node. The expected share of that node is 7/12, or 175 of
// 300. One in 700 seeds would exceed 200, so the choices are seeded, and the test is not parallel.
func TestRollingRestartSpreadsClients(t *testing.T) {
	const count = 300
	usual := dialorder.Seed
	dialorder.Seed = rand.New(rand.NewPCG(1, 0)).Uint64
	defer func() { dialorder.Seed = usual }()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		c := startCluster(t, k, 3, k.topic(t, 1, nil), nil)
		var clients []*tidewire.Client
		for range count {
			client, err := tidewire.New(tidewire.Config{Nodes: []string{c.addr(0), c.addr(1), c.addr(2)}, HTTPClient: http.DefaultClient})
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()
			clients = append(clients, client)
		}
		perNode := map[string]int{}
		allAreConnected := func(stopped string) {
			eventually(t, "all clients to be connected", func() bool {
				clear(perNode)
				for _, client := range clients {
					perNode[client.Node()]++
				}
				return perNode[""] == 0 && perNode[stopped] == 0
			})
		}
		allAreConnected("")
		for i, n := range c.nodes {
			c.stop(i)
			allAreConnected(string(n.cfg.NodeID))
			c.start(i)
			c.waitReady()
		}
		allAreConnected("")
		t.Logf("clients of each node: %v", perNode)
		for name, clients := range perNode {
			if clients > count*2/3 {
				t.Errorf("%s has %d of %d clients", name, clients, count)
			}
		}
	})
}
