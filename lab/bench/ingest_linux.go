package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/wait"
)

// ingest fills a topic before the nodes start, and measures how fast they read it. It looks at the
// slowest node, between the first tenth and the last tenth of the records.
func (b *bench) ingest(ctx context.Context, s *Scenario) (map[string]map[string]float64, error) {
	records := b.o.Records
	var theirs map[string]float64
	b.o.Progress("  writing %d records", records)
	fill := func(p *producer) error {
		err := b.fill(ctx, p.topic, records, func(bulk *producer, i int) {
			bulk.keys = p.keys
			bulk.produce(i%len(p.keys), uint64(i/len(p.keys)))
		})
		if err != nil {
			return err
		}
		rate, err := b.consumeAll(ctx, p.topic, records)
		if theirs = map[string]float64{}; rate > 0 {
			theirs["records_s"] = rate
		}
		return err
	}
	t, err := b.launchTidewire(ctx, b.keysOf(s), walls{}, fill)
	if err != nil {
		return nil, err
	}
	defer t.close()
	// The nodes read the topic while they start, so do not wait until they are ready.
	v, err := b.watchIngest(ctx, t, records)
	if err != nil {
		return nil, err
	}
	return map[string]map[string]float64{ServerTidewire: v, ServerConsumer: theirs}, t.died()
}

// fill writes records to a topic as fast as possible. write produces record i.
func (b *bench) fill(ctx context.Context, topic string, records int, write func(bulk *producer, i int), opts ...kgo.Opt) error {
	bulk, err := newProducer(b.brokers, slices.Concat(b.o.Kafka, opts), topic, b.o.Size, 20*time.Millisecond)
	if err != nil {
		return err
	}
	defer bulk.cl.Close()
	for i := range records {
		if write(bulk, i); i%10000 == 0 {
			if err := errors.Join(ctx.Err(), bulk.err()); err != nil {
				return err
			}
		}
	}
	return bulk.flush(ctx)
}

// watchIngest measures a cluster until every node has nine tenths of the records.
func (b *bench) watchIngest(ctx context.Context, t *tidewire, records int) (map[string]float64, error) {
	type point struct {
		at  time.Time
		n   int64
		cpu time.Duration
	}
	start := point{at: time.Now()}
	var first, last point
	low, high := int64(records/10), int64(records)*9/10
	node := t.cluster.List[0].Proc.Cmd.Process.Pid
	err := wait.Poll(ctx, func() error {
		least := int64(-1)
		for i := range t.cluster.List {
			s, err := t.cluster.Status(ctx, i)
			if err != nil {
				if died := t.cluster.Died(); died != nil {
					return errors.Join(wait.ErrStop, died)
				}
				return err
			}
			if sum := taken(s, t.topic); least < 0 || sum < least {
				least = sum
			}
		}
		u, err := usageOf(node)
		if err != nil {
			return err
		}
		p := point{time.Now(), least, u.cpu}
		if first.n == 0 && p.n >= low {
			first = p
			b.prof.start(b, "ingest", t.cluster.List[0].Admin, min(b.o.Duration, 4*time.Second))
		}
		if p.n == 0 {
			start = p
		}
		last = p
		if p.n < high {
			return fmt.Errorf("every node has %d of %d records", p.n, records)
		}
		return nil
	})
	b.prof.wait()
	if err != nil {
		return nil, err
	}
	if first.n == last.n {
		b.problem("ingest: %d records are too few, so the result includes the start of the nodes: use more with -records", records)
		first = start
	}
	n, took := float64(last.n-first.n), last.at.Sub(first.at).Seconds()
	u, err := usageOf(node)
	return map[string]float64{"records_s": n / took, "cpu_record_us": micros(last.cpu-first.cpu) / n, "cores": (last.cpu - first.cpu).Seconds() / took,
		"rss_mb": float64(u.rss) / 1e6}, err
}

// taken returns how many records of a topic a node has read. Its partitions must start at offset 0.
func taken(s bridge.NodeStatus, topic string) (sum int64) {
	for _, p := range s.Partitions {
		if p.Topic == topic {
			sum += max(0, int64(p.Next))
		}
	}
	return sum
}

// consumeAll reads a topic with a plain consumer. rate is in records per second after the first
// tenth, or 0 if all records arrived at once.
func (b *bench) consumeAll(ctx context.Context, topic string, records int) (rate float64, err error) {
	cl, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(b.brokers...), kgo.ConsumeTopics(topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())}, b.o.Kafka...)...)
	if err != nil {
		return 0, err
	}
	defer cl.Close()
	var began time.Time
	n, from := 0, 0
	for n < records {
		f := cl.PollRecords(ctx, 500)
		if err := f.Err0(); err != nil {
			return 0, fmt.Errorf("read %s back: %d of %d records: %w", topic, n, records, err)
		}
		if n += f.NumRecords(); began.IsZero() && n >= records/10 {
			began, from = time.Now(), n
		}
	}
	if n > from {
		rate = float64(n-from) / time.Since(began).Seconds()
	}
	return rate, nil
}
