package browsertest

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// A page gets identical records from a node that does not compress and from one with the default
// compression. The second sends at most a third of the bytes.
func TestCompressedRecords(t *testing.T) {
	const topic, records = "quotes", 1000
	d := &demo{browser: findBrowser(t), Demo: new(nodetest.Demo)}
	brokers := kafkatest.Fake(t, kfake.SeedTopics(1, topic)).Brokers()
	nodes := nodetest.ServeCompressing(t, brokers, topic)
	meters := [2]*nodetest.Meter{nodes.Off, nodes.Default}
	d.Clients, d.Admin = []string{meters[0].Addr}, []string{""}
	kafkatest.NewProducer(t, brokers).Produce(nodetest.Quotes(topic, records)...)
	d.run(t, "compressed", map[string]any{"nodes": []string{meters[0].Addr, meters[1].Addr}, "subject": "/" + topic + "/*", "records": records})
	plain, packed := meters[0].Bytes.Load(), meters[1].Bytes.Load()
	if t.Logf("%d bytes plain, %d with compression", plain, packed); packed*3 > plain {
		t.Error("compression must save at least two thirds")
	}
}
