package registrytest

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// All tests share one Kafka, one registry and three nodes, because each takes seconds to start.
func TestRealRegistry(t *testing.T) {
	installed(t)
	r := startRegistry(t)
	kafka := kafkatest.Shared(t, "4")
	orders, payments, ticks := kafkatest.Topic(t), kafkatest.Topic(t), kafkatest.Topic(t)
	for topic, n := range map[string]int{orders: 1, payments: 1, ticks: partitions} {
		kafka.CreateTopic(topic, n, nil)
	}
	all := strings.Join([]string{orders, payments, ticks}, ",")
	nodes := nodetest.Start(t, 3, kafka.Brokers(), all, "TIDEWIRE_GROUPS=1",
		"TIDEWIRE_KAFKA_FORMATS="+orders+"=schema,"+payments+"=schema,"+payments+"/key=schema,"+ticks+"=schema", "TIDEWIRE_SCHEMA_REGISTRY="+r.proxy.URL+api)
	eventually(t, "the registry is ready", r.ready)
	addrs := nodetest.Addresses(nodes)
	t.Run("Java", func(t *testing.T) { testJava(t, r, kafka, addrs, orders, payments) })
	t.Run("Trouble", func(t *testing.T) { testTrouble(t, r, kafka, nodes, ticks) })
}
