package node

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/verify"
	"github.com/tidewire/tidewire/server/config"
)

// A slowLink delivers 4 KB a second. After the time in stops, if that is set, it discards all that arrives.
type slowLink struct {
	net.Conn
	stops time.Time
}

func (c slowLink) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b[:min(len(b), 400)])
		if err != nil || c.stops.IsZero() || time.Now().Before(c.stops) {
			time.Sleep(time.Duration(n) * time.Second / 4000)
			return n, err
		}
	}
}

// A run of tidectl verify waits beyond -settle for records that are still arriving, and reports them as lost only when
// they have stopped.
func TestVerifyWaitsWhileRecordsArrive(t *testing.T) {
	t.Parallel()
	for _, stops := range []bool{false, true} {
		simnet.Bubble(t, func(t *testing.T) {
			k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
			topic := k.topic(t, 1, nil)
			c := startCluster(t, k, 1, topic, func(cfg *config.Config) { cfg.Groups = 1 })
			const load, settle = 2 * time.Second, 2 * time.Second
			var stopsAt time.Time
			if stops {
				stopsAt = time.Now().Add(load + 2*settle)
			}
			d, err := verify.New(verify.Options{
				Nodes: []string{c.addr(0)}, Brokers: k.brokers, Kafka: []kgo.Opt{kgo.Dialer(simnet.DialContext)}, Topics: []string{topic},
				Duration: load, Settle: settle, Seed: 1, Rate: 200, TxnRate: -1, Publishers: -1, KeySubs: -1, Roamers: -1, SlowSubs: -1, Histories: -1,
				Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
					conn, err := simnet.DialContext(ctx, network, addr)
					return slowLink{conn, stopsAt}, err
				},
			})
			if err != nil {
				t.Fatal(err)
			}
			h, err := d.Run(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if r := verify.Judge(h); r.Clean() == stops || (r.Counts[verify.Lost] > 0) != stops || h.End < load+2*settle {
				t.Errorf("the link stops: %v; the run has ended after %s with %v", stops, h.End, r.Breaches)
			}
		})
	}
}
