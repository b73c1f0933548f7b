package sdktest

import (
	"fmt"
	"syscall"
	"testing"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// When a node stops, its clients continue at other nodes and miss nothing. This is also true of a
// pattern, for which an SDK otherwise does not know exactly which records it has. SDKs from before
// June 2026 get at least the newest record of each key.
func TestDrain(t *testing.T) {
	t.Parallel()
	usable := installed(t)
	kafka := fake(t)
	topic := kafkatest.Topic(t)
	kafka.CreateTopic(topic, 3, nil)
	nodes := nodetest.Start(t, 3, kafka.Brokers(), topic)
	all := allKeys(topic)
	var programs []*program
	for _, s := range usable {
		programs = append(programs, start(t, s, nil, openGate(t, nodetest.Addresses(nodes), 0).url(), all.channel))
	}
	for _, p := range programs {
		eventually(t, p.name+" to subscribe", func() bool { return p.count(is("subscribed")) == 1 })
	}
	producer := kafkatest.NewProducer(t, kafka.Brokers())
	write := func(from int) {
		for n := range 30 {
			producer.Produce(&kafkatest.Record{Topic: topic, Key: fmt.Appendf(nil, "key-%d", n%7), Value: fmt.Append(nil, from+n)})
		}
	}
	complete := func() {
		t.Helper()
		records := kafkatest.ReadCommitted(t, kafka.Brokers(), topic)
		for i, p := range programs {
			rule := all
			rule.exact = usable[i].name != "js-5.6" && usable[i].name != "java"
			rule.complete(t, p, records)
		}
	}
	write(100)
	complete()
	signalAll(nodes[:1], syscall.SIGTERM)
	<-nodes[0].Proc.Exited
	write(200)
	complete()
}
