package node

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// A mapping shows each record under two keys. Clients resume it together from Kafka, some between the two keys of a record.
// Each gets what a client got that was there all the time, and Kafka is not asked once for each.
func TestCrowdResumesAMapping(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		const records, users, clients = 1500, 7, 40
		fake := kafkatest.Fake(t, kfake.SeedTopics(1, "t"))
		mapping, err := bridge.ParseMapping("each=t:${value.to[*]}/${key}")
		if err != nil {
			t.Fatal(err)
		}
		c := startCluster(t, &aKafka{brokers: fake.Brokers()}, 1, "t", func(cfg *config.Config) {
			cfg.CacheTTL, cfg.Mappings = 5*time.Second, []*bridge.Mapping{mapping}
		})
		witness := dial(t, c.addr(0))
		witness.sub("/each/*", "")
		witness.backlog("/each/*")
		producer := kafkatest.NewManualProducer(t, fake.Brokers(), kgo.ProducerBatchCompression(kgo.NoCompression()))
		var all []*frame
		for first := 0; first < records; first += 50 {
			var batch []*kafkatest.Record
			for i := first; i < first+50; i++ {
				value := fmt.Appendf(nil, `{"to":["u%d","u%d"],"n":%d,"text":"%s"}`, i%users, (i+1)%users, i, strings.Repeat("x", 2000))
				batch = append(batch, &kafkatest.Record{Topic: "t", Key: fmt.Append(nil, i%5), Value: value})
			}
			producer.Produce(batch...)
			for range 2 * len(batch) {
				all = append(all, witness.want("msg"))
			}
		}
		witness.c.CloseNow()
		c.waitEvicted("t", "each")

		var fetches atomic.Int64
		fake.ControlKey(kmsg.Fetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
			topics := r.(*kmsg.FetchRequest).Topics
			if len(topics) == 1 && topics[0].Partitions[0].FetchOffset < records {
				fetches.Add(1)
			}
			return nil, nil, false
		})
		random := rand.New(rand.NewPCG(1, 0))
		var checks []func()
		for i := range clients {
			prefix, last := fmt.Sprintf("/each/u%d/", i%users), random.IntN(len(all))
			k := dial(t, c.addr(0))
			k.sub(prefix+"*", fmt.Sprintf(`,"resume":[[0,%d,%d]]`, all[last].Pos[1], all[last].Pos[2]))
			checks = append(checks, func() {
				want := slices.DeleteFunc(slices.Clone(all[last+1:]), func(m *frame) bool { return !strings.HasPrefix(m.Subject, prefix) })
				got := k.backlog(prefix + "*")
				if !slices.EqualFunc(got, want, func(a, b *frame) bool {
					return slices.Equal(a.Pos, b.Pos) && a.Subject == b.Subject && a.value() == b.value()
				}) {
					t.Errorf("%s* after %v: %d records differ from the %d of the witness", prefix, all[last].Pos, len(got), len(want))
				}
			})
		}
		for _, check := range checks {
			check()
		}
		t.Logf("%d fetches", fetches.Load())
		if fetches.Load() == 0 || fetches.Load() > clients/2 {
			t.Errorf("want 1 to %d fetches for %d clients", clients/2, clients)
		}
	})
}
