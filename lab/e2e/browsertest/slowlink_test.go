package browsertest

import (
	"crypto/rand"
	"fmt"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
)

const priceCount = 20

// On a link that carries a fraction of the changes, a list stays current and connected, and a publish
// is answered. An event stream is current or says that it is stale. With -v the test prints the ages.
func TestSlowLink(t *testing.T) {
	chromium := findBrowser(t).path
	client := filepath.Join(builtExamples(t), "../../dist/index.js")
	brokers := kafkatest.Fake(t, kfake.SeedTopics(1, "orders")).Brokers()
	err := kafkatest.Admin(brokers).CreateTopic(t.Context(), "prices", 2, 1, map[string]string{"cleanup.policy": "compact"})
	if err != nil {
		t.Fatal(err)
	}
	nodes := startVotersAndEdge(t, brokers)
	producer := kafkatest.NewProducer(t, brokers)

	// The engines mostly wait, so all run at once. t.Parallel would allow only one for each core.
	var browsers sync.WaitGroup
	defer browsers.Wait()
	all := engines(chromium)
	ended := make(chan struct{}, len(all))
	for _, e := range all {
		browsers.Go(func() {
			defer func() { ended <- struct{}{} }()
			t.Run(e.name, func(t *testing.T) {
				needPrograms(t, e.needs)
				ports, err := freeport.Take(1)
				if err != nil {
					t.Fatal(err)
				}
				d := &demo{browser: &browser{path: chromium}, Demo: &nodetest.Demo{Clients: []string{""}, Admin: []string{""}}}
				t.Cleanup(d.browser.stop)
				t.Log(d.run(t, "slowlink", map[string]any{
					"engine": e.name, "program": e.needs[0], "port": fmt.Sprint(ports[0]), "client": client, "nodes": nodes, "rows": priceCount,
				}))
			})
		})
	}
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for len(ended) < len(all) {
		producer.Produce(randomPrices()...)
		<-tick.C
	}
}

// startVotersAndEdge returns the addresses of one of three voters, and of an edge node.
func startVotersAndEdge(t *testing.T, brokers []string) map[string]string {
	t.Helper()
	var cfg config.Config
	voters := nodetest.Serve(t, 3, brokers, "prices,orders", func(c *config.Config) {
		c.EdgeSecret = secret.Of("a secret for the edge of this test alone")
		cfg = *c
	})
	cfg.NodeID, cfg.Edge, cfg.DataDir = "e1", true, ""
	edge := nodetest.Run(t, cfg)
	edge.WaitReady()
	return map[string]string{"voter": voters[0].Addr(), "edge": edge.Addr()}
}

// randomPrices returns a change of each price. Values are random, so that they exceed the link with compression too.
func randomPrices() (records []*kafkatest.Record) {
	for key := range priceCount {
		noise := make([]byte, 120)
		_, _ = rand.Read(noise) // It never fails.
		records = append(records, &kafkatest.Record{Topic: "prices", Key: fmt.Append(nil, key), Value: fmt.Appendf(nil, `"%x"`, noise)})
	}
	return records
}
