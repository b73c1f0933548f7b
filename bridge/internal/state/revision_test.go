package state_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
)

func withConverter(c *bridge.Config, revised func() bool, ofKey4 func() string) {
	format := &port.RecordFormat{Name: "table", Revised: revised, Key: port.Decoded, Value: port.Decoded}
	format.Convert = func(_ port.TopicID, r port.Record, _ func(port.SchemaID, bool) port.ValueReader) (port.Record, error) {
		if string(r.Key) == "4" {
			r.Key = []byte(ofKey4())
		}
		return r, nil
	}
	c.Formats = func(string) *port.RecordFormat { return format }
}

// withOldDecoder configures a node that, like release 01220a2f, decodes a key wrongly: it turns the key 4 into x.
func withOldDecoder(c *bridge.Config) {
	withConverter(c, nil, func() string { return "x" })
}

func withFixedDecoder(c *bridge.Config) {
	var revised atomic.Bool
	withConverter(c, revised.Load, func() string {
		revised.Store(true)
		return "4"
	})
}

// An upgrade corrects wrongly decoded keys from the disk store alone, without reading Kafka, and makes clients resync
// only once.
func TestRevisionOfStoredKeys(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.order(0, "4", "ben")
		s.threeOrders()
		dir, mine := t.TempDir(), &app{topic: "mine"}
		n := s.start(dir, "", nil, withOldDecoder)
		mine.want(n, viaResync, "anna/1 anna/2 ben/3 ben/x")
		n.Stop()
		n = s.start(dir, "", nil, withFixedDecoder)
		mine.want(n, viaResync, "anna/1 anna/2 ben/3 ben/4")
		n.wantFetched("after the upgrade", 0)

		time.Sleep(2 * time.Minute)
		s.order(0, "5", "ben")
		mine.sync(n)
		n.Stop()
		n = s.start(dir, "", nil, withFixedDecoder)
		mine.want(n, viaResume, "anna/1 anna/2 ben/3 ben/4 ben/5")
	})
}
