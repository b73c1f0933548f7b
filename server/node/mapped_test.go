package node

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// Subscribers of mapped topics miss no record and get none twice, although they are disconnected
// 100 times, reconnect to another node each time, and a node restarts.
func TestMappedSubjectOverCuts(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		topic := k.topic(t, 4, nil)
		var mappings []*bridge.Mapping
		for _, text := range []string{"by=" + topic + ":${key}/${value.n}", "each=" + topic + ":${value.to[*]}/${key}"} {
			m, err := bridge.ParseMapping(text)
			if err != nil {
				t.Fatal(err)
			}
			mappings = append(mappings, m)
		}
		c := startCluster(t, k, 3, topic, func(cfg *config.Config) { cfg.Mappings = mappings })
		next := func(from int) func(int) string { return func(i int) string { return c.addr(from + i) } }
		all, one, each := watch(t, "/by/*", 0, next(0)), watch(t, "/by/key-3/*", 0, next(1)), watch(t, "/each/*", 0, next(2))
		stop := trickle(t, k, topic, 5, time.Millisecond)
		cut(t, 50, all, one, each)
		c.stop(2)
		c.start(2)
		c.waitReady()
		cut(t, 50, all, one, each)
		stop()
		everything, n := expected(t, k, topic, nil)
		compare(t, all, everything, n)
		twice := want{} // each record has two recipients
		for partition, values := range everything {
			for _, v := range values {
				twice[partition] = append(twice[partition], v, v)
			}
		}
		compare(t, each, twice, 2*n)
		ofKey, n := expected(t, k, topic, func(r kafkatest.Record) bool { return string(r.Key) == "key-3" })
		compare(t, one, ofKey, n)
		samePositions(t, all, one)
	})
}
