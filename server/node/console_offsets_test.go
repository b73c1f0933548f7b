package node

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// Offsets differ from seqnos for rows that are older than the cluster, and in a mapping with a state.
func TestConsoleGetsKafkasOffsets(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "rows", 1, map[string]string{"cleanup.policy": "compact"})
		mine, err := bridge.ParseMapping("mine+state=rows:${customer}/${key}")
		if err != nil {
			t.Fatal(err)
		}
		row := func(key string) *kafkatest.Record {
			return &kafkatest.Record{Topic: "rows", Key: []byte(key), Value: []byte(`{"customer":"anna"}`)}
		}
		producer := kafkatest.NewProducer(t, k.brokers)
		producer.Produce(row("old"), row("old"))
		c := startCluster(t, k, 3, "rows", func(cfg *config.Config) {
			withEdges(cfg)
			cfg.Groups, cfg.Mappings = 1, []*bridge.Mapping{mine}
		})
		c.addEdge("e1")
		kafkatest.NewTransactionalProducer(t, k.brokers, "backend").Abort(row("aborted")) // Its marker takes an offset too.
		producer.Produce(row("new"))
		c.waitIngested("rows")

		for i, a := range c.nodes {
			for _, topic := range []string{"rows", "mine"} {
				conn, subject, path := dial(t, c.addr(i)), "/"+topic+"/*", "/console/offsets?topic="+topic
				conn.sub(subject, `,"state":true`)
				for _, m := range conn.backlog(subject) {
					path += fmt.Sprintf("&at=%d-%d-%d", m.Pos[0], m.Pos[1], m.Pos[2])
				}
				_, body := a.ask(path + "&at=9-0-1&at=0-7-1")
				if got := strings.Join(strings.Fields(body), ""); got != "[1,4,null,null]" {
					t.Errorf("%s answers %s with %s", a.cfg.NodeID, path, got)
				}
			}
		}
		if code, _ := c.nodes[0].ask("/console/offsets?topic=rows&at=17"); code != http.StatusBadRequest {
			t.Errorf("an invalid position gets status %d", code)
		}
	})
}
