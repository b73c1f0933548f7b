package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	app "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/lab/rig"
)

// listsEach is the time from one list of the scenario lists-writes to the next. It is no multiple of the time between
// two publishes, so lists arrive at all phases of a publish.
const listsEach = 20_300 * time.Microsecond

// A busyTopic is a topic with one list, and the node on which other clients publish to its other keys.
type busyTopic struct {
	b     *bench
	s     *Scenario
	topic string
	node  *rig.Node
}

// listsBesideWrites measures how long a list waits for the publishes that its node has acknowledged.
func (b *bench) listsBesideWrites(ctx context.Context, s *Scenario, server string) (map[string]map[string]float64, error) {
	p, err := b.orderTopic(ctx, orderPartitions)
	if err != nil {
		return nil, err
	}
	defer dropTopic(p)
	values := newOrders(shortList, listRowBytes, false)
	err = b.fill(ctx, p.topic, shortList, func(bulk *producer, i int) { bulk.write(fmt.Append(nil, "mine/", i), values.value(i)) })
	if err != nil {
		return nil, err
	}
	nodes, err := b.startCluster(b.programOf(server), p.topic, p.topic, []string{"TIDEWIRE_KAFKA_PUBLISH_TOPICS=" + p.topic})
	if err != nil {
		return nil, err
	}
	defer func() {
		nodes.Close()
		for _, n := range nodes.List {
			_ = os.RemoveAll(n.Dir)
		}
	}()
	if err := errors.Join(nodes.WaitReady(ctx), nodes.Settled(ctx, p.topic, orderPartitions)); err != nil {
		return nil, err
	}
	v := make(map[string]float64)
	err = (&busyTopic{b, s, p.topic, nodes.List[0]}).measure(ctx, v)
	return map[string]map[string]float64{server: v}, errors.Join(err, nodes.Died())
}

func (t *busyTopic) measure(ctx context.Context, v map[string]float64) error {
	var publishers []*app.Client
	for range t.s.Clients {
		c, err := app.New(app.Config{Nodes: []string{t.node.Client}})
		if err != nil {
			return err
		}
		defer func() { _ = c.Close() }()
		publishers = append(publishers, c)
	}
	window := func(length time.Duration, publishers []*app.Client) (lists, acks *histogram, err error) {
		var writes sync.WaitGroup
		var writeErr error
		if len(publishers) > 0 {
			writes.Go(func() { acks, writeErr = t.publish(ctx, length, publishers) })
		}
		lists, err = timeCalls(ctx, length, listsEach, func(int) error {
			client := newListClient(t.node.Client)
			return client.open(ctx, "/"+t.topic+"/mine/*", false, shortList)
		})
		writes.Wait()
		return lists, acks, errors.Join(err, writeErr)
	}
	if _, _, err := window(t.b.o.Warmup, publishers); err != nil {
		return err
	}
	quiet, _, err1 := window(t.b.o.Duration/2, nil)
	busy, acks, err2 := window(t.b.o.Duration, publishers)
	endStall, err3 := t.stall(ctx)
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	defer endStall()
	lagging, _, err := window(t.b.o.Duration, publishers)
	if err != nil {
		return err
	}
	v["quiet_list_ms"], v["ack_ms"] = millis(quiet.quantile(0.5)), millis(acks.quantile(0.5))
	v["busy_list_ms"], v["busy_list_p99_ms"] = millis(busy.quantile(0.5)), millis(busy.quantile(0.99))
	v["lag_list_ms"], v["lag_list_max_ms"] = millis(lagging.quantile(0.5)), millis(lagging.quantile(1))
	return nil
}

// publish writes records at the scenario's rate, and returns the times until their acknowledgements.
func (t *busyTopic) publish(ctx context.Context, length time.Duration, publishers []*app.Client) (*histogram, error) {
	return timeCalls(ctx, length, time.Second/time.Duration(t.b.scaled(int(t.s.Rate))), func(n int) error {
		subject := fmt.Sprintf("/%s/other/%d", t.topic, n%t.s.Keys)
		_, err := publishers[n%len(publishers)].Publish(ctx, subject, app.Message{Value: app.Text("a value")})
		return err
	})
}

// stall begins a transaction in every partition. Kafka then acknowledges later records, but the cluster cannot read
// them.
func (t *busyTopic) stall(ctx context.Context) (end func(), _ error) {
	p, err := newProducer(t.b.brokers, slices.Concat(t.b.o.Kafka, []kgo.Opt{
		kgo.TransactionalID(t.topic), kgo.TransactionTimeout(t.b.o.Duration + crowdWait), kgo.RecordPartitioner(kgo.ManualPartitioner()),
	}), t.topic, 0, 0)
	if err != nil {
		return nil, err
	}
	end = func() {
		_ = p.cl.EndTransaction(ctx, kgo.TryAbort)
		p.cl.Close()
	}
	var records []*kgo.Record
	for partition := range int32(orderPartitions) {
		records = append(records, &kgo.Record{Topic: t.topic, Partition: partition, Key: []byte("aborted")})
	}
	if err = p.cl.BeginTransaction(); err == nil {
		err = p.cl.ProduceSync(ctx, records...).FirstErr()
	}
	if err != nil {
		end()
		return nil, fmt.Errorf("begin a transaction: %w", err)
	}
	return end, nil
}

// timeCalls calls f at fixed intervals, and at least once. A call does not wait for the earlier ones, because a slow
// one would then hide the delays of those that it has kept back. It returns the durations of all calls.
func timeCalls(ctx context.Context, length, interval time.Duration, f func(n int) error) (*histogram, error) {
	var (
		calls  sync.WaitGroup
		mu     sync.Mutex
		took   histogram
		failed atomic.Pointer[error]
	)
	began := time.Now()
	for n := 0; failed.Load() == nil && (n == 0 || time.Duration(n)*interval < length); n++ {
		if mono.Sleep(ctx, time.Until(began.Add(time.Duration(n)*interval))) != nil {
			break
		}
		calls.Go(func() {
			start := time.Now()
			if err := f(n); err != nil {
				failed.CompareAndSwap(nil, &err)
			}
			mu.Lock()
			defer mu.Unlock()
			took.add(int64(time.Since(start)))
		})
	}
	calls.Wait()
	if err := failed.Load(); err != nil {
		return nil, *err
	}
	return &took, ctx.Err()
}
