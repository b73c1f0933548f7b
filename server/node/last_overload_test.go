package node

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// newSlowRooms returns rooms whose broker delays each fetch of older records. Those have no fetch session.
func newSlowRooms(t *testing.T, partitions int32, delay *atomic.Int64) *rooms {
	fake := kafkatest.Fake(t, kfake.NumBrokers(1), kfake.SeedTopics(partitions, "t"), kfake.SleepOutOfOrder())
	fake.ControlKey(int16(kmsg.Fetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
		if d := time.Duration(delay.Load()); d > 0 && req.(*kmsg.FetchRequest).SessionEpoch < 0 {
			fake.SleepControl(func() { time.Sleep(d) })
		}
		return nil, nil, false
	})
	return &rooms{aKafka: &aKafka{brokers: fake.Brokers()}, fake: fake, producer: kafkatest.NewManualProducer(t, fake.Brokers()), partitions: partitions}
}

// While an overload lasts, most rooms are refused at once. The queue of a mapping's room is that of its topic's broker.
func TestALastingOverloadIsRefusedAtOnceThroughAMapping(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		const crowd, perSecond = 300, 20
		mapping, err := bridge.ParseMapping("made=t:all/${key}")
		if err != nil {
			t.Fatal(err)
		}
		var delay atomic.Int64
		r := newSlowRooms(t, 1, &delay)
		c := startCluster(t, r.aKafka, 1, "t", func(cfg *config.Config) {
			shortCache(cfg)
			cfg.Mappings = []*bridge.Mapping{mapping}
		})
		for i := range crowd {
			r.producer.Produce(r.record(fmt.Sprint("room", i), fmt.Sprintf(`{"n":1,"padding":%q}`, strings.Repeat("x", 60_000))))
		}
		c.waitIngested("t")
		time.Sleep(time.Minute)
		delay.Store(int64(4 * time.Second))
		var talks []*talk
		for i := range crowd {
			talks = append(talks, dial(t, c.addr(0)))
			talks[i].raw(fmt.Sprintf(`{"op":"sub","id":1,"subject":"/made/all/room%d","last":1}`, i*37%crowd))
			time.Sleep(time.Second / perSecond)
		}
		atOnce := 0
		for _, k := range talks[crowd/2:] {
			if f := k.next(); f.Code == "unavailable" && int64(f.RetryMS) == fetchqueue.QueueTimeout.Milliseconds() {
				atOnce++
			}
		}
		if atOnce < 10 { // The limit is lifted whenever a batch of answers empties the queue.
			t.Errorf("%d of the last %d rooms were refused at once", atOnce, crowd/2)
		}
	})
}

// More rooms open than a slow broker can serve. The operator sees the broker in the metrics and the status.
func TestASlowBrokerRefusesRoomsAndIsNamed(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		const crowd = 60
		var delay atomic.Int64
		r := newSlowRooms(t, crowd, &delay)
		c := startCluster(t, r.aKafka, 1, "t", shortCache)
		for i := range crowd {
			r.producer.Produce(r.record(fmt.Sprint("room", i), `{"n":1}`))
		}
		c.waitIngested("t")
		time.Sleep(time.Minute)
		delay.Store(int64(2 * time.Second))
		var talks []*talk
		for i := range crowd {
			talks = append(talks, dial(t, c.addr(0)))
			talks[i].raw(fmt.Sprintf(`{"op":"sub","id":1,"subject":"/t/room%d","last":1}`, i))
		}
		label := fmt.Sprintf(`{broker=%q}`, r.brokers[0])
		time.Sleep(time.Second)
		if width, age := metricOf(c, "tidewire_broker_queue_width"+label), metricOf(c, "tidewire_broker_queue_age_seconds"+label); width != 8 || age < 0.5 {
			t.Errorf("the queue has the width %v and the age %v", width, age)
		}
		refused := 0
		for i, k := range talks {
			f := k.next()
			if f.Op == "subbed" {
				wantMessages(t, "a room", k.backlog(fmt.Sprint("/t/room", i)), 1, 1)
				continue
			}
			refused++
			if f.Code != "unavailable" || f.RetryMS == 0 {
				t.Errorf("room %d has got %+v", i, f)
			}
		}
		if counted := metricOf(c, "tidewire_broker_queue_refusals_total"+label); refused == 0 || refused > crowd-24 || counted != float64(refused) {
			t.Errorf("%d rooms were refused, and %v were counted", refused, counted)
		}
		isNamed := func() bool {
			return slices.ContainsFunc(c.nodes[0].node.Status().Warnings, func(w port.TopicWarning) bool {
				return w.Kind == port.ProblemSlowBroker && w.Key == r.brokers[0] && strings.Contains(w.Message, w.Key)
			})
		}
		if !isNamed() {
			t.Error("the status does not name the broker")
		}
		time.Sleep(3 * time.Minute)
		if isNamed() {
			t.Error("the status still names the broker")
		}
	})
}

// The index lacks the records from before the first start, in many partitions of a distant broker.
func TestABackfillReadsSeveralPartitionsAtOnce(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		const partitions, fetch = 24, 500 * time.Millisecond
		var delay atomic.Int64
		r := newSlowRooms(t, partitions, &delay)
		r.others = 4 * partitions
		r.write(1)
		c := startCluster(t, r.aKafka, 1, "t", func(cfg *config.Config) { cfg.Limits.Since = time.Hour })
		delay.Store(int64(fetch))
		k := dial(t, c.addr(0))
		k.raw(`{"op":"sub","id":1,"subject":"/t/nobody","last":1}`) // It may be in any partition.
		most, busy := 0, time.Duration(0)
		for range 60 {
			time.Sleep(fetch)
			if waiting := c.nodes[0].node.bridge.KeyIndexStatus().Waiting; waiting > 0 {
				most, busy = max(most, waiting), busy+fetch
			}
		}
		if most < partitions/2 || busy > partitions/2*fetch {
			t.Errorf("up to %d partitions have waited for %v", most, busy)
		}
	})
}
