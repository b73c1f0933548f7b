package sdktest

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// eachKafka runs a scenario against the embedded Kafka and, unless -short, against a real one. That
// is only the newest version, because these tests are about clients.
func eachKafka(t *testing.T, f func(t *testing.T, kafka *kafkatest.Cluster)) {
	t.Run("fake", func(t *testing.T) {
		if os.Getenv("TIDEWIRE_TEST_EMBEDDED") == "off" {
			t.Skip("TIDEWIRE_TEST_EMBEDDED=off")
		}
		f(t, fake(t))
	})
	versions := kafkatest.Versions()
	newest := versions[len(versions)-1]
	t.Run("kafka-"+newest, func(t *testing.T) {
		if testing.Short() {
			t.Skip("-short")
		}
		f(t, kafkatest.Shared(t, newest))
	})
}

func fake(t *testing.T) *kafkatest.Cluster { return kafkatest.At(t, kafkatest.Fake(t).Brokers()) }

// Each SDK loses its connection again and again, at random moments, and each time continues at
// another node. Meanwhile a coordinator is killed and started again, and the topic gets more
// partitions. Of a key and of a partition, an SDK gets every record once and in order. Of a pattern
// it gets at least the newest record of each key, and learns when it may have missed others. If an
// SDK publishes twice with one mid, all subscribers get the record once.
//
// TIDEWIRE_TEST_CUTS is the number of cuts for each SDK, 5 by default.
func TestCutsWithNodeChanges(t *testing.T) {
	t.Parallel()
	usable := installed(t)
	cuts := cutsWanted(t)
	eachKafka(t, func(t *testing.T, kafka *kafkatest.Cluster) {
		const partitions = 3
		topic, chat := kafkatest.Topic(t), kafkatest.Topic(t)
		kafka.CreateTopic(topic, partitions, nil)
		kafka.CreateTopic(chat, partitions, nil)
		nodes := nodetest.Start(t, 3, kafka.Brokers(), topic+","+chat)
		rules := []rule{aKey(topic, "key-1"), aKey(topic, "key-2"), onePartition(topic, 0), onePartition(topic, 2), allKeys(topic)}
		published := []rule{onePartition(chat, 0), onePartition(chat, 1), onePartition(chat, 2)}
		var channels []string
		for _, r := range slices.Concat(rules, published) {
			channels = append(channels, r.channel)
		}
		var programs []*program
		var gates []*gate
		for i, s := range usable {
			g := openGate(t, nodetest.Addresses(nodes), i)
			gates = append(gates, g)
			programs = append(programs, start(t, s, nil, g.url(), channels...))
		}
		live := func(p *program, times int) func() bool {
			return func() bool {
				return !slices.ContainsFunc(channels, func(c string) bool {
					return p.count(func(e event) bool { return e.Event == "subscribed" && e.Channel == c }) < times
				})
			}
		}
		for _, p := range programs {
			eventually(t, p.name+" to subscribe", live(p, 1))
		}
		stop := produce(t, kafka, topic, 5*time.Millisecond)

		var killed *nodetest.Node
		for round := range cuts {
			switch round {
			case cuts / 3:
				killed = coordinator(t, nodes, topic)
				killed.End(syscall.SIGKILL)
			case cuts * 2 / 3:
				killed.Start(t)
				kafka.AddPartitions(topic, partitions+2)
			}
			before := make([]int, len(programs))
			for i, p := range programs {
				before[i] = p.count(is("connected"))
				p.command(t, "rpc publish", message(chat, p.name, round))
				time.Sleep(time.Duration(rand.IntN(20)) * time.Millisecond) // so that cuts happen at any point of a delivery
				gates[i].cut()
			}
			for i, p := range programs {
				eventually(t, p.name+" to come back", func() bool { return p.count(is("connected")) > before[i] })
				p.ask(t, is("rpc"), "rpc", "publish", message(chat, p.name, round))
			}
		}
		stop()

		records := kafkatest.ReadCommitted(t, kafka.Brokers(), topic)
		for i, p := range programs {
			for _, r := range rules {
				r.complete(t, p, records)
			}
			if n := p.count(is("disconnected")); n > 0 {
				t.Errorf("%s gave up", p.name)
			}
			if moved := gates[i].moves(); moved < cuts {
				t.Errorf("%s changed its node %d times in %d cuts", p.name, moved, cuts)
			}
		}
		// If a coordinator stood still before its write, Kafka may have a second copy of a publish.
		// Subscribers do not get it.
		written := map[string]bool{}
		first := slices.DeleteFunc(kafkatest.ReadCommitted(t, kafka.Brokers(), chat), func(r kafkatest.Record) bool {
			again := written[string(r.Value)]
			written[string(r.Value)] = true
			return again
		})
		for _, p := range programs {
			for _, r := range published {
				r.complete(t, p, first)
			}
			for round := range cuts {
				if !written[value(p.name, round)] {
					t.Errorf("%s: publish %d is not in Kafka", p.name, round)
				}
			}
		}
		t.Logf("%d cuts of each of %d programs, %d records, %d publishes", cuts, len(programs), len(records), len(written))
	})
}

func cutsWanted(t *testing.T) int {
	t.Helper()
	text := os.Getenv("TIDEWIRE_TEST_CUTS")
	if text == "" {
		return 5
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 3 {
		t.Fatalf("TIDEWIRE_TEST_CUTS=%s is not a number of cuts, or below 3", text)
	}
	return n
}

// message returns the publish of an SDK in a round. It is the same each time, so that a repeated
// publish has the same mid.
func message(topic, name string, round int) string {
	return fmt.Sprintf(`{"subject":"/%s/%s","mid":"%s-%d","data":%s,"ack":"kafka"}`, topic, name, name, round, value(name, round))
}

func value(name string, round int) string {
	b, _ := json.Marshal(fmt.Sprint(name, " ", round)) // a string can always be encoded
	return string(b)
}

// coordinator returns the node that reads a partition of the topic.
func coordinator(t *testing.T, nodes []*nodetest.Node, topic string) (found *nodetest.Node) {
	t.Helper()
	eventually(t, "a coordinator", func() bool {
		for _, p := range nodes[0].Status().Partitions {
			if i := slices.IndexFunc(nodes, func(n *nodetest.Node) bool { return bridge.NodeID(n.Name) == p.Coordinator }); p.Topic == topic && i >= 0 {
				found = nodes[i]
				return true
			}
		}
		return false
	})
	return found
}

// produce writes a number every so often, under a few keys in turn, until stop is called.
func produce(t *testing.T, kafka *kafkatest.Cluster, topic string, every time.Duration) (stop func()) {
	p := kafkatest.NewProducer(t, kafka.Brokers())
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		tick := time.NewTicker(every)
		defer tick.Stop()
		for n := 0; ctx.Err() == nil; n++ {
			p.Produce(&kafkatest.Record{Topic: topic, Key: fmt.Appendf(nil, "key-%d", n%7), Value: strconv.AppendInt(nil, int64(n), 10)})
			select {
			case <-tick.C:
			case <-ctx.Done():
			}
		}
	})
	stop = sync.OnceFunc(func() { cancel(); wg.Wait() })
	t.Cleanup(stop)
	return stop
}
