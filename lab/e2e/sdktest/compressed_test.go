package sdktest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// Each SDK reports identical records from a node that does not compress and from one with the
// default compression, or for Node.js with TIDEWIRE_COMPRESSION=on. SDKs that offer compression get
// at most a third of the bytes from the second.
func TestCompressedRecords(t *testing.T) {
	const topic, records = "quotes", 1000
	usable := installed(t)
	brokers := kafkatest.Fake(t, kfake.SeedTopics(1, topic)).Brokers()
	nodes := nodetest.ServeCompressing(t, brokers, topic)
	producer := kafkatest.NewProducer(t, brokers)
	for _, s := range usable {
		t.Run(s.String(), func(t *testing.T) {
			meters := [2]*nodetest.Meter{nodes.Off, nodes.Default}
			if strings.HasPrefix(s.name, "js") {
				meters[1] = nodes.On
			}
			var programs [2]*program
			for i, m := range meters {
				programs[i] = start(t, s, nil, "ws://"+m.Addr+"/connection/websocket", "/"+topic+"/*", "/"+topic+"/k1")
			}
			var bytes [2]int64
			for i, p := range programs {
				eventually(t, p.name+" to subscribe", func() bool { return p.count(is("subscribed")) == 2 })
				bytes[i] = -meters[i].Bytes.Load()
			}
			producer.Produce(nodetest.Quotes(topic, records)...)
			var told [2]map[string]int
			for i, p := range programs {
				eventually(t, p.name+" to have all", func() bool { return p.count(is("publication")) == records+records/5 })
				bytes[i] += meters[i].Bytes.Load()
				told[i] = make(map[string]int)
				for _, e := range p.said(0) {
					if e.Event == "publication" {
						told[i][fmt.Sprint(e.Channel, e.Offset, string(e.Data), e.Tags)]++ // tags have no order
					}
				}
			}
			for i, only := range []string{"without", "with"} {
				for line, n := range told[i] {
					if told[1-i][line] != n {
						t.Errorf("%d times, and that only %s compression: %s", n, only, line)
						break
					}
				}
			}
			t.Logf("%d bytes plain, %d with compression", bytes[0], bytes[1])
			if s.name != "go" && bytes[1]*3 > bytes[0] { // the SDK for Go does not offer compression
				t.Error("compression must save at least two thirds")
			}
		})
	}
}
