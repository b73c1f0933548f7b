package nodetest

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge"
)

// Compressing has a Meter for each setting of TIDEWIRE_COMPRESSION.
type Compressing struct{ Off, Default, On *Meter }

// ServeCompressing starts a cluster with a node for each setting of TIDEWIRE_COMPRESSION.
func ServeCompressing(t testing.TB, brokers []string, topic string) Compressing {
	t.Helper()
	nodes := Serve(t, 3, brokers, topic, func(c *config.Config) {
		switch c.NodeID {
		case "n1":
			c.Compression = wsedge.CompressNone
		case "n3":
			c.Compression = wsedge.CompressAll
		}
	})
	return Compressing{Off: Measure(t, nodes[0].Addr()), Default: Measure(t, nodes[1].Addr()), On: Measure(t, nodes[2].Addr())}
}

// Quotes returns n records that resemble each other, as most real ones do. The keys are k0 to k4.
func Quotes(topic string, n int) (records []*kafkatest.Record) {
	r := rand.New(rand.NewPCG(1, 2))
	for i := range n {
		value := fmt.Sprintf(`{"n":%d,"symbol":"SYM%d","exchange":"XNAS","currency":"USD","name":"Grüße 東京","bid":%d.%04d,"ask":%d.%04d,"volume":%d,"state":"REGULAR","halted":false}`,
			i, i%5, r.IntN(100), r.IntN(1e4), r.IntN(100), r.IntN(1e4), r.IntN(1e7))
		records = append(records, &kafkatest.Record{Topic: topic, Key: fmt.Appendf(nil, "k%d", i%5), Value: []byte(value)})
	}
	return records
}
