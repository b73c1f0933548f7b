package node

import (
	"encoding/json"
	"net/url"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// A partition that a vector omits starts in the cache. That is a gap as soon as the cache lacks one of its records.
func TestResumeThatOmitsAPartition(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "t", 2, nil)
		c := startCluster(t, k, 1, "t", func(cfg *config.Config) { cfg.CacheTTL = 10 * time.Second })
		ask := func(op map[string]any) *frame {
			conn, err := dialWire(t.Context(), c.addr(0))
			if err != nil {
				t.Fatal(err)
			}
			defer conn.close()
			answer, err := conn.ask(t.Context(), 1, op)
			if err != nil {
				t.Fatal(err)
			}
			return answer
		}
		partial := ask(map[string]any{"op": "sub", "subject": "/t/*"}).At[:1]
		partialText, _ := json.Marshal(partial)
		expect := func(when, gap string) {
			t.Helper()
			for _, vector := range []any{[]int{}, partial} {
				answer := ask(map[string]any{"op": "sub", "subject": "/t/*", "resume": vector})
				if answer.Gap != gap || answer.Recovered == nil || *answer.Recovered != (gap == "") {
					t.Errorf("%s, a sub with %v gets the gap %q; want %q", when, vector, answer.Gap, gap)
				}
			}
			head, _ := historySince(t, c, "resume="+url.QueryEscape(string(partialText)))
			if got := head.Get("Tidewire-Since-Limited"); got != gap {
				t.Errorf("%s, a history gets the gap %q; want %q", when, got, gap)
			}
		}
		expect("without records", "")

		key := []byte("k")
		for bridge.PartitionFor(key, 2) != 1 {
			key = append(key, 'k')
		}
		kafkatest.NewProducer(t, k.brokers).Produce(&kafkatest.Record{Topic: "t", Key: key, Value: []byte("1")})
		c.waitIngested("t")
		expect("while the record is cached", "")

		c.waitEvicted("t")
		expect("after its eviction", "unknown_epoch")

		c.stop(0)
		c.start(0)
		c.waitReady()
		c.waitEvicted("t") // A node fills its cache again when it starts.
		expect("after a restart", "unknown_epoch")
	})
}
