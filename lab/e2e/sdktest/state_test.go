package sdktest

import (
	"fmt"
	"maps"
	"testing"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// Each SDK gets the newest record of every key, however old it is, and continues after cuts. An app
// that follows the rule of wsedge/protocol/centrifuge/README.md always ends up with the state that Kafka has.
func TestState(t *testing.T) {
	t.Parallel()
	usable := installed(t)
	kafka := fake(t)
	topic := kafkatest.Topic(t)
	kafka.CreateTopic(topic, 3, map[string]string{"cleanup.policy": "compact"})
	producer := kafkatest.NewProducer(t, kafka.Brokers())
	count := 0
	write := func(keys ...int) { // a negative one is deleted
		for _, key := range keys {
			count++
			r := &kafkatest.Record{Topic: topic, Key: fmt.Appendf(nil, "key-%d", max(key, -key)), Value: fmt.Append(nil, count)}
			if key < 0 {
				r.Value = nil
			}
			producer.Produce(r)
		}
	}
	write(1, 2, 3, 4, 5, 6, 2, -3) // before there is a node
	nodes := nodetest.Start(t, 3, kafka.Brokers(), topic)
	channels := []string{"/" + topic + "/*", "/" + topic + "/key-1"}
	var programs []*program
	var gates []*gate
	for i, s := range usable {
		g := openGate(t, nodetest.Addresses(nodes), i)
		gates = append(gates, g)
		programs = append(programs, start(t, s, []string{`SDK_DATA={"state":true}`}, g.url(), channels...))
	}
	complete := func() {
		t.Helper()
		want := map[string]string{}
		for _, r := range kafkatest.ReadCommitted(t, kafka.Brokers(), topic) {
			if want["/"+topic+"/"+string(r.Key)] = string(r.Value); r.Value == nil {
				delete(want, "/"+topic+"/"+string(r.Key))
			}
		}
		for _, p := range programs {
			for _, channel := range channels {
				want := maps.Clone(want)
				maps.DeleteFunc(want, func(subject, _ string) bool { return channel == channels[1] && subject != channel })
				var got map[string]string
				eventually(t, fmt.Sprintf("%s to have the state of %s", p.name, channel), func() bool {
					got = held(p.said(0), channel)
					return maps.Equal(got, want)
				})
			}
		}
	}
	complete()
	for round := range 4 {
		write(1+round, -2-round, 7+round)
		for _, g := range gates {
			g.cut()
		}
		write(5, -1, 1, 6)
		complete()
	}
	write(-1, -5)
	complete()
}

// held returns the state that an app holds after these events if it follows the rule of
// wsedge/protocol/centrifuge/README.md.
func held(events []event, channel string) map[string]string {
	all := map[string]string{}
	for _, e := range events {
		switch {
		case e.Channel != channel:
		case e.Event == "subscribed" && !e.Recovered, e.Event == "unsubscribed":
			clear(all)
		case e.Event == "publication":
			subject := e.Tags["tidewire-subject"]
			if subject == "" {
				subject = channel
			}
			if all[subject] = string(e.Data); e.Tags["tidewire-null"] != "" {
				delete(all, subject)
			}
		}
	}
	return all
}
