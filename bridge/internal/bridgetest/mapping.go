package bridgetest

import (
	"fmt"
	"testing"

	"github.com/tidewire/tidewire/bridge"
)

// KeyEncoder writes a frame with the key under which a record is shown.
type KeyEncoder struct{ Encoder }

func (KeyEncoder) AppendMsg(dst []byte, tp bridge.TopicPartition, r bridge.Record, pos, _ bridge.Position, _ bool) []byte {
	return fmt.Appendf(dst, "%s/%s@%d,%d\n", tp.Topic, r.Key, pos.Epoch, pos.Seqno)
}

// WithMapping gives a node one mapping, and shows the keys of records.
func WithMapping(t *testing.T, text string) Option {
	m, err := bridge.ParseMapping(text)
	if err != nil {
		t.Fatal(err)
	}
	return func(c *bridge.Config) { c.Mappings, c.Encoder = []*bridge.Mapping{m}, KeyEncoder{} }
}
