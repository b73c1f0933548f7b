package node

import (
	"net/url"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// Kafka lacks the tombstones of a mapping, so last gave the last value of a deleted or moved row as the newest record.
func TestLastGivesNothingForARowThatHasLeft(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "orders", 3, map[string]string{"cleanup.policy": "compact"})
		mine, _ := bridge.ParseMapping("mine+state=orders:${to}/${key}")
		events, _ := bridge.ParseMapping("events=orders:${to}/${key}")
		c := startCluster(t, k, 2, "orders", func(cfg *config.Config) {
			withEdges(cfg)
			cfg.Mappings, cfg.CacheTTL = []*bridge.Mapping{mine, events}, 30*time.Second
		})
		c.addEdge("e1")
		producer := kafkatest.NewProducer(t, k.brokers)
		write := func(key string, value []byte) {
			producer.Produce(&kafkatest.Record{Topic: "orders", Key: []byte(key), Value: value})
			c.waitIngested("orders")
		}
		check := func(when string, want map[string]int) {
			t.Helper()
			for subject, n := range want {
				for _, node := range []int{0, 2} {
					subbed, msgs := subLast(t, c.addr(node), subject, 5)
					head, page := getHistory(t, c.addr(node), url.Values{"subject": {subject}, "last": {"5"}})
					if len(msgs) != n || len(page) != n || *subbed.LastMore || head.Get("Tidewire-More") != "false" || subbed.LastLimited != "" {
						t.Errorf("%s, %s on node %d has %s and %s, want %d records: %+v", when, subject, node, values(msgs), values(page), n, subbed)
					}
					// An older client asks for the page before those records, whatever last_more says.
					if _, earlier, _ := scrollBack(t, c, subject, vectorText(subbed.At), 1, func() {}); len(earlier) > 0 {
						t.Errorf("%s, %s has the earlier records %s", when, subject, values(earlier))
					}
					if _, all, _ := scrollBack(t, c, subject, head.Get("Tidewire-Vector"), 1, func() {}); len(all) != n {
						t.Errorf("%s, the pages of %s have %s, want %d records", when, subject, values(all), n)
					}
				}
			}
		}
		for _, key := range []string{"deleted", "moved", "stays", "returns"} {
			write(key, []byte(`{"to":"anna"}`))
		}
		if _, rows := (&cutTable{t: t}).get(c.addr(0), "/state?subject=/mine/*"); len(rows) != 4 {
			t.Fatalf("the list has %s", rows)
		}
		write("deleted", nil)
		write("moved", []byte(`{"to":"ben"}`))
		write("returns", nil)
		time.Sleep(time.Second) // The edge node gets the tombstones.
		check("with the tombstones in the cache", map[string]int{"/mine/anna/deleted": 2, "/mine/anna/moved": 2, "/mine/anna/stays": 1})

		c.waitEvicted("orders", "mine", "events")
		write("returns", []byte(`{"to":"anna"}`))
		time.Sleep(time.Second)
		after := map[string]int{
			"/mine/anna/deleted": 0, "/mine/anna/moved": 0, "/mine/anna/never": 0, "/mine/ben/moved": 1, "/mine/anna/stays": 1, "/mine/anna/returns": 2,
			"/events/anna/deleted": 1, "/orders/deleted": 2,
		}
		check("after the cache", after)

		reader := dial(t, c.addr(0))
		reader.sub("/mine/anna/moved", `,"last":5`)
		reader.backlog("/mine/anna/moved")
		write("moved", []byte(`{"to":"anna","n":7}`))
		wantMessages(t, "the row that comes back", []*frame{reader.want("msg")}, 7, 7)
		_ = reader.c.CloseNow()

		// A node that restarts fills its cache with the row's value, but without its tombstone.
		write("stays", []byte(`{"to":"anna"}`))
		write("stays", nil)
		c.stop(0)
		c.start(0)
		c.waitReady()
		c.waitIngested("orders")
		if _, msgs := subLast(t, c.addr(0), "/mine/anna/stays", 5); len(msgs) > 0 && !msgs[len(msgs)-1].Null {
			t.Errorf("after a restart, a deleted row ends with %s", values(msgs))
		}
	})
}
