package node

import (
	"encoding/json"
	"maps"
	"net/url"
	"strings"
	"testing"
	"time"

	cf "github.com/centrifugal/protocol"

	"github.com/tidewire/tidewire/internal/fields/fieldstest"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// A topic that appears later shows only what both of its expressions name, on every route of voters and of an edge. So
// does its mapping.
func TestFieldsOfATopicThatAppearsLater(t *testing.T) {
	g := fieldstest.New(3)
	common := g.List() + "|header.open"
	setEnv(t, map[string]string{
		"TIDEWIRE_KAFKA_TOPICS": "/ord.*/", "TIDEWIRE_SUBJECTS": "mine+state=orders:${to[*]}/${key}",
		"TIDEWIRE_FIELDS": "/ord.{1,9}/=" + common + "|long, /.*s/=" + common + "|header.margin",
	})
	from, err := config.FromEnv()
	if err != nil {
		t.Fatal(err)
	}
	simnet.Bubble(t, func(t *testing.T) {
		const ttl = 20 * time.Second
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "order", 1, nil)
		c := startCluster(t, k, 3, "/ord.*/", func(cfg *config.Config) {
			withEdges(cfg)
			cfg.PublishTopics = cfg.Topics
			cfg.Groups, cfg.CacheTTL, cfg.Mappings, cfg.Fields = 1, ttl, from.Mappings, from.Fields
		})
		c.addEdge("e1")
		k.create(t, "orders", 2, compacted)
		time.Sleep(time.Minute)
		x := &cutTable{t: t, c: c, g: g, rows: map[string][]byte{}, lists: map[string]string{"orders": common, "mine": common}}
		nodes, live, start := []int{1, 3}, map[int]*talk{}, ""
		for _, node := range nodes {
			live[node] = dial(t, c.addr(node))
			at, _ := json.Marshal(live[node].sub("/orders/*", "").At)
			start = `,"resume":` + string(at)
			untilLive(live[node])
		}
		x.write(60)
		for _, node := range nodes {
			got := map[string]string{}
			time.AfterFunc(time.Second, func() { live[node].raw(`{"op":"ping","id":99}`) })
			for b := live[node].bytes(); parse(t, b).Op != "pong"; b = live[node].bytes() {
				x.apply(got, b)
			}
			x.same("live", got, x.want("orders"))
			_ = live[node].c.CloseNow()
			_, frames := x.get(c.addr(node), "/history?limit=1000&subject=/orders/*")
			x.same("/history", x.apply(map[string]string{}, frames...), x.want("orders"))
			for topic := range x.lists {
				x.checkLists(c.addr(node), topic)
				x.checkFilters(c.addr(node), topic)
				sdk := &sdkList{t: t, request: cf.SubscribeRequest{Channel: "/" + topic + "/*", Flag: 1, Data: []byte(`{"state":true}`)}}
				x.checkSDK(sdk, c.addr(node), topic)
			}
		}
		time.Sleep(2 * ttl)
		for _, node := range nodes {
			conn := dial(t, c.addr(node))
			conn.sub("/orders/*", start)
			x.same("a replay from Kafka", x.apply(map[string]string{}, untilLive(conn)...), x.want("orders"))
			last := map[string]string{}
			for subject := range maps.Keys(x.want("orders")) {
				_, frames := x.get(c.addr(node), "/history?last=1&subject="+url.QueryEscape(subject))
				x.apply(last, frames...)
			}
			x.same("last", last, x.want("orders"))
			conn.raw(`{"op":"pub","id":7,"subject":"/orders/1","data":{},"edit":true}`)
			if answer := string(conn.bytes()); !strings.Contains(answer, "would erase") {
				t.Errorf("an edit of a projected row got %s", answer)
			}
		}
	})
}
