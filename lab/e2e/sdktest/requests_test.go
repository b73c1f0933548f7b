package sdktest

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// Each SDK understands the answers to its other requests: publishes, histories and remote calls.
func TestRequests(t *testing.T) {
	t.Parallel()
	usable := installed(t)
	kafka := fake(t)
	topic := kafkatest.Topic(t)
	kafka.CreateTopic(topic, 3, nil)
	nodes := nodetest.Start(t, 3, kafka.Brokers(), topic)
	var programs []*program
	for i, s := range usable {
		programs = append(programs, start(t, s, nil, openGate(t, nodetest.Addresses(nodes), i).url(), "/"+topic+"/"+s.String()))
	}
	has := func(data string) func(event) bool {
		return func(e event) bool { return strings.ReplaceAll(string(e.Data), " ", "") == data }
	}
	for _, p := range programs {
		channel := "/" + topic + "/" + p.name
		eventually(t, p.name+" to subscribe", func() bool { return p.count(is("subscribed")) > 0 })
		p.ask(t, is("publish"), "publish", channel, `{"n":1}`)
		eventually(t, p.name+" to get the record", func() bool {
			return p.count(func(e event) bool { return has(`{"n":1}`)(e) && e.Tags["tidewire-ts"] != "" }) > 0
		})
		p.ask(t, has(`[{"n":1}]`), "history", channel, "1")
		p.ask(t, has(`{"partitions":3}`), "rpc", "partitions", `{"subject":"`+channel+`"}`)
		p.ask(t, func(e event) bool { return e.Event == "error" && e.Code == 102 }, "publish", "/no-such-topic/k", "1")
	}
}
