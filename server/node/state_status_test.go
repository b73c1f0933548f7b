package node

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/printed"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// The metrics count the keys that exist, and each state that a client asks for. No record is read
// from Kafka for them.
func TestStateMetrics(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "orders", 1, compacted)
		kafkatest.NewProducer(t, k.brokers).Produce(order("a", "1"), order("b", "2"), order("c", "3"), order("a", "4"), order("c", ""))
		c := startCluster(t, k, 1, "orders", nil)
		for range 3 {
			holdState(t, "/orders/*", func(int) string { return c.addr(0) }).await(map[string]string{"/orders/a": "4", "/orders/b": "2"})
		}
		_, body := c.nodes[0].ask("/metrics")
		for name, want := range map[string]string{
			`tidewire_state_keys{topic="orders"}`:          `2`,
			`tidewire_state_index_bytes{topic="orders"}`:   `[1-9]\d+`,
			`tidewire_state_build_seconds{topic="orders"}`: `[0.]*[1-9].*`,
			`tidewire_states_total`:                        `3`,
			`tidewire_state_records_read_total`:            `0`,
			`tidewire_state_disk_bytes{topic="orders"}`:    `[1-9]\d+`,
			`tidewire_state_disk_limit_bytes`:              `[1-9].+`,
			`tidewire_state_copy_missing{topic="orders"}`:  `0`,
		} {
			_, rest, _ := strings.Cut(body, "\n"+name+" ")
			if got, _, _ := strings.Cut(rest, "\n"); !regexp.MustCompile("^" + want + "$").MatchString(got) {
				t.Errorf("%s is %q, want %s", name, got, want)
			}
		}
	})
}

// If the keys of a topic do not fit into memory, the log and /status name the topic and the remedy.
// Other topics keep their state.
func TestStateThatDoesNotFit(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k, log := &aKafka{brokers: kafkatest.Fake(t).Brokers()}, new(printed.Text)
		k.create(t, "few", 1, compacted)
		k.create(t, "orders", 1, compacted)
		c := startCluster(t, k, 1, "few,orders", func(cfg *config.Config) { cfg.CacheBytes, cfg.Log = 4<<20, zerolog.New(log).Level(zerolog.ErrorLevel) })
		records := []*kafkatest.Record{{Topic: "few", Key: []byte("a"), Value: []byte("1")}}
		for i := range 4500 {
			records = append(records, order(fmt.Sprint(i, strings.Repeat("x", 900)), "1"))
		}
		kafkatest.NewProducer(t, k.brokers).Produce(records...)
		eventually(t, "the error in the log", func() bool { return log.Count(`"topic":"orders"`, "does not fit", "TIDEWIRE_CACHE_BYTES") == 1 })
		var status bridge.NodeStatus
		_, body := c.nodes[0].ask("/status")
		if err := json.Unmarshal([]byte(body), &status); err != nil {
			t.Fatalf("%v: %s", err, body)
		}
		if s := status.State; len(s) != 2 || s[0].Keys != 1 || s[0].Message != "" || s[1].Topic != "orders" || !strings.Contains(s[1].Message, "TIDEWIRE_CACHE_BYTES") {
			t.Errorf("/status has %+v", s)
		}
	})
}
