package node

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// The section "Repeats": after more publishes than a partition remembers, and at an edge node that
// has started since.
func TestProtocolRepeats(t *testing.T) {
	t.Parallel()
	eachKafka(t, func(t *testing.T, k *aKafka) {
		topic := k.topic(t, 1, nil)
		c := startCluster(t, k, 3, topic, func(cfg *config.Config) {
			openForPublishing(t, topic)(cfg)
			withEdges(cfg)
		})
		first, welcome := dialRaw(t, c.addr(0), nil)
		var clock struct{ Now int64 }
		if err := json.Unmarshal(welcome, &clock); err != nil || time.Since(time.UnixMilli(clock.Now)).Abs() > waitTime {
			t.Fatalf("%s: %v", welcome, err)
		}
		pub := func(to *talk, mid, more string) *frame {
			for {
				f := to.ask(`"op":"pub","subject":"/%s/a","text":"%s","mid":"%[2]s","sent":%d%s`, topic, mid, time.Now().UnixMilli(), more)
				if f.Code != "limit" { // the search goes on
					return f
				}
			}
		}
		for _, off := range []int64{-3_600_000, 3_600_000} {
			first.refused("late", `"op":"pub","subject":"/%s/a","mid":"late","sent":%d`, topic, clock.Now+off)
		}
		began := time.Now().UnixMilli()
		written := pub(first, "written", "")
		tried := fmt.Sprintf(`,"tried":[%d,%d]`, began, time.Now().UnixMilli())
		if _, err := c.publishAll(t.Context(), 0, topic, "other", 1100, 64); err != nil {
			t.Fatal(err)
		}

		second := dial(t, c.addEdge("e1").cfg.Listen)
		// If the coordinator changed during the first publish, Kafka may have it twice.
		oldest := kafkatest.ReadCommitted(t, k.brokers, topic)[0].Offset
		if f := pub(second, "written", tried); f.Op != "acked" || !f.Duplicate || f.Offset != written.Offset && f.Offset != oldest {
			t.Errorf("the answer was lost: %+v", f)
		}
		if f := pub(second, "lost", tried); f.Op != "acked" || f.Duplicate && !second.again {
			t.Errorf("the publish was lost: %+v", f)
		}
		in := map[string]int{}
		expected(t, k, topic, func(r kafkatest.Record) bool { in[string(r.Value)]++; return true })
		if in["written"] == 0 || in["lost"] == 0 || in[""] > 0 {
			t.Errorf("Kafka has them %d and %d times, and %d late ones", in["written"], in["lost"], in[""])
		}
		if err := kafkatest.Admin(k.brokers).DeleteRecords(t.Context(), topic, 0, 500); err != nil {
			t.Fatal(err)
		}
		// The edge still knows what it has fetched. The first connection has answered no ping meanwhile, and may be closed.
		if f := pub(dial(t, c.addr(0)), "written", tried); f.Code != "uncertain" || f.RetryMS != 0 {
			t.Errorf("after retention: %+v", f)
		}
	})
}
