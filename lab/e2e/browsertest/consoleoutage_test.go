package browsertest

import (
	"fmt"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// A node starts before its Kafka, which later hangs for a while.
func TestConsoleWhileKafkaIsAway(t *testing.T) {
	b := findBrowser(t)
	t.Parallel() // It mostly waits for the timeouts of requests to Kafka.
	ports, err := freeport.Take(1)
	if err != nil {
		t.Fatal(err)
	}
	mine, err := bridge.ParseMapping("mine=orders:${customer}/${key}")
	if err != nil {
		t.Fatal(err)
	}
	peers := nodetest.Peers(t, 1)
	c := nodetest.Config(t, peers[0], peers, []string{fmt.Sprint("127.0.0.1:", ports[0])}, "orders")
	c.Mappings = []*bridge.Mapping{mine}
	n := nodetest.Run(t, c)
	d := &demo{browser: b, Demo: &nodetest.Demo{Clients: []string{n.Addr()}, Admin: []string{n.AdminAddr()}}}
	d.runParts(t, "consoleoutage", map[string]any{}, "beforeKafka")

	kafka := kafkatest.Fake(t, kfake.Ports(ports[0]), kfake.SeedTopics(1, "orders"))
	defer n.Stop() // The node would wait for a Kafka that has stopped before it.
	thawed := make(chan struct{})
	thaw := sync.OnceFunc(func() { close(thawed) })
	defer thaw()
	freeze := func() error {
		// kfake answers all requests on one goroutine, so this blocks them all.
		kafka.Control(func(kmsg.Request) (kmsg.Response, error, bool) {
			<-thawed
			return nil, nil, false
		})
		return nil
	}
	actions := serveActions(t, map[string]func() error{"freeze": freeze, "thaw": func() error { thaw(); return nil }})
	d.runParts(t, "consoleoutage", map[string]any{"actions": actions}, "frozenKafka")
}
