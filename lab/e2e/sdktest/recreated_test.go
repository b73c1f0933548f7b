package sdktest

import (
	"fmt"
	"syscall"
	"testing"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// A topic is deleted and created again, and then has more records than before. So an offset that an
// SDK remembers is now that of another record. All SDKs, also those that were disconnected, get the
// new records and learn that they missed old ones.
func TestTopicCreatedAgain(t *testing.T) {
	t.Parallel()
	usable := installed(t)
	eachKafka(t, func(t *testing.T, kafka *kafkatest.Cluster) {
		topic := kafkatest.Topic(t)
		kafka.CreateTopic(topic, 2, nil)
		nodes := nodetest.Start(t, 3, kafka.Brokers(), topic)
		rules := []rule{aKey(topic, "key-1"), onePartition(topic, 1), allKeys(topic)}
		var channels []string
		for i := range rules {
			rules[i].exact = false // an SDK cannot recover the records of a deleted topic
			channels = append(channels, rules[i].channel)
		}
		var programs []*program
		for i, s := range usable {
			programs = append(programs, start(t, s, nil, openGate(t, nodetest.Addresses(nodes), i).url(), channels...))
		}
		for _, p := range programs {
			eventually(t, p.name+" to subscribe", func() bool { return p.count(is("subscribed")) == len(rules) })
		}
		producer := kafkatest.NewProducer(t, kafka.Brokers())
		var records []kafkatest.Record
		write := func(name string, n int) {
			var batch []*kafkatest.Record
			for i := range n {
				batch = append(batch, &kafkatest.Record{Topic: topic, Key: fmt.Appendf(nil, "key-%d", i%5), Value: fmt.Appendf(nil, `"%s %d"`, name, i)})
			}
			producer.Produce(batch...)
			for _, r := range batch {
				records = append(records, *r)
			}
		}
		complete := func(p *program) {
			for _, r := range rules {
				r.complete(t, p, records)
			}
		}
		write("old", 50)
		for i, p := range programs {
			complete(p)
			if i%2 == 0 {
				p.command(t, "disconnect")
				eventually(t, p.name+" to disconnect", func() bool { return p.count(is("disconnected")) == 1 })
			}
		}
		write("missed", 20)               // by those that are disconnected
		signalAll(nodes, syscall.SIGSTOP) // if they saw that the topic is gone, they would end its subscriptions
		kafka.DeleteTopic(topic)
		kafka.CreateTopic(topic, 2, nil)
		signalAll(nodes, syscall.SIGCONT)
		producer = kafkatest.NewProducer(t, kafka.Brokers()) // the old one writes to the old topic
		write("new", 200)
		for i, p := range programs {
			if i%2 == 0 {
				p.command(t, "connect")
			}
		}
		for _, p := range programs {
			complete(p)
		}
		write("last", 20)
		for _, p := range programs {
			complete(p)
		}
	})
}

func signalAll(nodes []*nodetest.Node, s syscall.Signal) {
	for _, n := range nodes {
		n.Signal(s)
	}
}
