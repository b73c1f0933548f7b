package node

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// allPages returns the rows of GET /state, from all its pages if it has any.
func allPages(t *testing.T, addr, query string) (rows []*frame) {
	t.Helper()
	for after := ""; ; {
		res, err := http.Get("http://" + addr + "/state?" + query + after)
		if err != nil {
			t.Fatal(err)
		}
		var page []*frame
		err = json.NewDecoder(res.Body).Decode(&page)
		if res.Body.Close(); err != nil {
			t.Fatalf("%s: %s: %v", query, res.Status, err)
		}
		rows = append(rows, page...)
		next := res.Header.Get("Tidewire-Next")
		if next == "" {
			return rows
		}
		after = "&after=" + url.QueryEscape(next)
	}
}

// The partitions of a list share a walk, requests for rows and pooled buffers. The sizes lie on both sides of a batch's
// rows and bytes, and of the limit of a short list.
func TestListsOfManyPartitionsHaveEachRowOnce(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "orders", 24, compacted)
		c := startCluster(t, k, 3, "orders", func(cfg *config.Config) {
			withEdges(cfg)
			mapping, err := bridge.ParseMapping("mine+state=orders:${key[0]}/${key[1]}/${key}")
			if err != nil {
				t.Fatal(err)
			}
			cfg.Mappings, cfg.Formats = []*bridge.Mapping{mapping}, nil
			cfg.Fields = fieldLists(t, map[string]string{"mine": "n|odd"})
		})
		lists := map[string]struct{ rows, padding int }{
			"none": {0, 0}, "few": {5, 10}, "batches": {700, 100}, "long": {1100, 10}, "large": {30, 200_000},
		}
		var records []*kafkatest.Record
		for name, list := range lists {
			for n := range list.rows + 1 {
				value := fmt.Sprintf(`{"n":%d,"odd":%d,"padding":%q}`, n, n%2, strings.Repeat("x", list.padding))
				records = append(records, order(fmt.Sprint(name, "/", n), value))
			}
			records = append(records, order(fmt.Sprint(name, "/", list.rows), ""))
		}
		kafkatest.NewProducer(t, k.brokers).Produce(records...)
		c.waitIngested("orders")
		c.addEdge("e1")

		for _, node := range []int{0, 3} { // These are a voter and the edge node.
			for name, list := range lists {
				for _, topic := range []string{"orders", "mine"} {
					subject, addr := "/"+topic+"/"+name+"/*", c.addr(node)
					check := func(way string, step int, rows []*frame) {
						got, want := map[string]int{}, map[string]int{}
						for n := step - 1; n < list.rows; n += step {
							want[fmt.Sprint(name, "/", n, " ", n)] = 1
						}
						for _, row := range rows {
							var value struct{ N int }
							if err := json.Unmarshal(row.Data, &value); err != nil {
								t.Fatalf("%s of %s: %s: %v", way, subject, row.Subject, err)
							}
							got[fmt.Sprint(row.Subject[strings.LastIndex(row.Subject, name):], " ", value.N)]++
						}
						if !maps.Equal(got, want) {
							t.Errorf("%s of %s on node %d has %d rows, which are not the %d right ones", way, subject, node, len(rows), len(want))
						}
					}
					for query, step := range map[string]int{
						"": 1, "&limit=400": 1, "&limit=400&order=-changed": 1, "&filter=odd=1": 2, "&filter=odd=1&limit=100&order=-changed": 2,
					} {
						check("GET"+query, step, allPages(t, addr, "subject="+subject+query))
					}
					socket := dial(t, addr)
					socket.sub(subject, `,"state":true`)
					check("a subscription", 1, socket.backlog(subject))
					check("a stream", 1, openStream(t, addr, "", url.Values{"subject": {subject}, "state": {"true"}}).backlog(1))
					if name != "long" && name != "large" {
						socket = dial(t, addr)
						socket.sub(subject, `,"state":true,"limit":1000`)
						check("a subscription to a page", 1, socket.backlog(subject))
					}
				}
			}
		}
	})
}
