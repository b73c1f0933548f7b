package browsertest

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
)

func TestConsoleWithASortedMapping(t *testing.T) {
	d := &demo{browser: findBrowser(t), Demo: &nodetest.Demo{}}
	brokers := kafkatest.Fake(t).Brokers()
	d.Kafka = brokers[0]
	if err := kafkatest.Admin(brokers).CreateTopic(t.Context(), "tickets", 2, 1, map[string]string{"cleanup.policy": "compact"}); err != nil {
		t.Fatal(err)
	}
	var tickets []*kgo.Record
	for i := range 12 {
		priority, state := 1+i*5%12, "open"
		if priority == 11 {
			state = "closed"
		}
		value := fmt.Appendf(nil, `{"team":7,"priority":%d,"state":%q}`, priority, state)
		tickets = append(tickets, &kgo.Record{Topic: "tickets", Key: fmt.Append(nil, i), Value: value})
	}
	d.produce(t, tickets...)
	queue, err := bridge.ParseMapping("queue+state=tickets:${team}/${priority[desc]}/${due[asc]}/${key}")
	if err != nil {
		t.Fatal(err)
	}
	n := nodetest.Serve(t, 1, brokers, "tickets", func(c *config.Config) { c.Mappings = []*bridge.Mapping{queue} })[0]
	d.Clients, d.Admin = []string{n.Addr()}, []string{n.AdminAddr()}
	d.run(t, "consolesorted", nil)
}
