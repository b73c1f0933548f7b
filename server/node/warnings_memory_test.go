package node

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// A table grows until its index does not fit. The node warns before and after that, and a node with the
// memory that it names has the state, without a warning.
func TestTableThatOutgrowsTheMemory(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "orders", 1, map[string]string{"cleanup.policy": "compact"})
		start := func(cacheBytes int64) *aCluster {
			return startCluster(t, k, 1, "orders", func(cfg *config.Config) { cfg.CacheBytes = cacheBytes })
		}
		look := func(c *aCluster) (status bridge.NodeStatus, metrics string) {
			time.Sleep(time.Minute) // virtual time
			_, text := c.nodes[0].ask("/status")
			if err := json.Unmarshal([]byte(text), &status); err != nil {
				t.Fatal(err)
			}
			_, metrics = c.nodes[0].ask("/metrics")
			return status, metrics
		}
		small := start(1 << 20)
		producer := kafkatest.NewProducer(t, k.brokers)
		r := rand.New(rand.NewPCG(1, 1))
		grow := func(keys int, value []byte) { // by about a kilobyte each
			var records []*kafkatest.Record
			for range keys {
				records = append(records, &kafkatest.Record{Topic: "orders", Key: fmt.Appendf(nil, "%016x%0900d", r.Uint64(), 0), Value: value})
			}
			producer.Produce(records...)
			small.waitIngested("orders")
		}

		grow(600, []byte("1"))
		grow(220, nil) // deleted keys make room when it is needed
		status, _ := look(small)
		memory := status.Cache.Indexes
		if state := status.State[0]; len(status.Warnings) > 0 || state.Bytes < memory.Limit*8/10 || state.Bytes+state.Room != memory.Limit || memory.Limit != 7<<17 {
			t.Errorf("with many deleted keys: %+v, %+v, %v", state, memory, status.Warnings)
		}

		grow(200, []byte("1"))
		status, _ = look(small)
		if !regexp.MustCompile(`^\[\{orders the indexes of \S+ take [89]\d% .* TIDEWIRE_CACHE_BYTES=2MiB`).MatchString(fmt.Sprint(status.Warnings)) {
			t.Errorf("nearly full: %v", status.Warnings)
		}

		grow(200, []byte("1"))
		status, metrics := look(small)
		for _, want := range []string{`tidewire_state_refused{topic="orders"} 1`, `tidewire_topic_warnings{topic="orders"} 1`, `tidewire_state_keys{topic="orders"} 0`} {
			if !strings.Contains(metrics, want+"\n") {
				t.Errorf("after the refusal the metrics lack %s", want)
			}
		}

		// A node that starts now gives up after a third of the topic, and must still name enough.
		grow(2000, []byte("1"))
		small.stop(0)
		late := start(1 << 20)
		status, _ = look(late)
		advice := regexp.MustCompile(`refuses the lists of orders.* TIDEWIRE_CACHE_BYTES=(\d+)MiB`).FindStringSubmatch(fmt.Sprint(status.Warnings))
		if advice == nil || status.State[0].Needs == 0 {
			t.Fatalf("refused: %v, %+v", status.Warnings, status.State)
		}
		advised, _ := strconv.ParseInt(advice[1], 10, 64)
		late.stop(0)
		status, _ = look(start(advised << 20))
		if len(status.Warnings) > 0 || status.State[0].Keys != 3000 || status.Cache.Indexes.Bytes < status.Cache.Indexes.Limit/4 {
			t.Errorf("with %d MiB: %v, %+v", advised, status.Warnings, status.State)
		}
	})
}
