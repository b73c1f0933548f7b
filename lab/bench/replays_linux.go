package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/wait"
)

// In the scenarios crowds-replay-…, each client of the crowd asks for the last day of its own key, which only Kafka has.

const (
	dayKeys      = 2000
	dayValueSize = 290
	// daySpan is less than a day, so that every record is still within the last day when a long bench ends.
	daySpan = 20 * time.Hour
	// oldReplayLimit cuts the old build off. It reads the day once for each client, and would need many minutes. By then
	// another client's resume has waited several times as long as it may.
	oldReplayLimit = 6 * time.Second
	// recentFetches is longer than a node keeps what it has fetched for a crowd.
	recentFetches = 6 * time.Second
)

// A day is a filled topic, and the clusters that have read it. All runs share them, because filling and reading take far
// longer than a crowd. A cluster is stopped between its runs.
type day struct {
	*producer
	records, keys int
	bytes         int64                    // what Kafka has written to its log
	clusters      map[string]*stoppedNodes // by server
}

type stoppedNodes struct {
	*tidewire
	walls walls
}

func (d *day) close() {
	for _, nodes := range d.clusters {
		nodes.close()
		for _, n := range nodes.cluster.List {
			_ = os.RemoveAll(n.Dir) // The logs remain.
		}
	}
	dropTopic(d.producer)
}

func (b *bench) replays(ctx context.Context, s *Scenario, server string) (_ map[string]map[string]float64, err error) {
	d, err := b.dayOf(ctx, s, server)
	if err != nil {
		return nil, err
	}
	nodes := d.clusters[server]
	defer func() { err = errors.Join(err, nodes.stop()) }()
	if err := nodes.restart(ctx); err != nil {
		return nil, err
	}
	var reference map[string]float64
	if s.fewerClients > 0 && server != ServerOld {
		fewer := *s
		fewer.Clients = s.fewerClients
		reference, err = b.replayDay(ctx, &fewer, server, d)
		if err == nil {
			b.o.Progress("  %.0f clients, for comparison: %s", reference["conns"], oneLine(reference))
			err = mono.Sleep(ctx, recentFetches-resumeEvery) // The next crowd waits for its resumer first.
		}
		if err != nil {
			return nil, err
		}
	}
	v, err := b.replayDay(ctx, s, server, d)
	if v["resume_s"] > 0 && reference["resume_s"] > 0 {
		v["fewer_ratio"] = v["resume_s"] / reference["resume_s"]
	}
	return map[string]map[string]float64{server: v}, err
}

// replayDay sends one crowd to running nodes.
func (b *bench) replayDay(ctx context.Context, s *Scenario, server string, d *day) (map[string]float64, error) {
	nodes := d.clusters[server]
	load, err := newLoad(1)
	if err != nil {
		return nil, err
	}
	defer func() { _ = load.Close() }()
	r := &crowdRun{measurement: &measurement{b: b, s: s, server: server, sys: nodes, load: load}, nodes: nodes.tidewire, walls: nodes.walls}
	r.wants = crowdOrder{Topic: d.topic, Since: "1d"}
	if server == ServerOld {
		r.limit = oldReplayLimit
	}
	v := map[string]float64{}
	if err := r.measureUsual(ctx, v); err != nil {
		return nil, err
	}
	if err := resetPeak(nodes.cluster.List[0].Proc.Cmd.Process.Pid); err != nil {
		return nil, err
	}
	b.prof.start(b, fmt.Sprint(s.Name, "-", s.Clients, "-", server), nodes.cluster.List[0].Admin, resumeEvery+b.o.Duration)
	defer b.prof.wait()
	before, err1 := b.kafkaUsage()
	err2 := r.measureCrowd(ctx, v)
	after, err3 := b.kafkaUsage()
	if err := errors.Join(err1, err2, err3); err != nil {
		return nil, errors.Join(err, nodes.died())
	}
	if d.bytes > 0 { // Otherwise the bench has not started Kafka, and cannot see what it sends.
		v["kafka_days"] = float64(after.written-before.written) / float64(d.bytes)
	}
	if v["closed"] > 0 {
		return v, nil
	}
	want := int64(b.clientsOf(s) * (d.records / d.keys))
	if v["not_back"] == 0 && (r.back.Messages != want || r.back.Repeated > 0) {
		return nil, fmt.Errorf("the crowd got %d records, %d of them repeated, instead of %d", r.back.Messages, r.back.Repeated, want)
	}
	return v, r.drain(ctx, v, int64(r.sent)*bystanders)
}

// dayOf returns the scenario's day, with a cluster of that server.
func (b *bench) dayOf(ctx context.Context, s *Scenario, server string) (_ *day, err error) {
	d := b.days[s.dayRecords]
	if d != nil && d.clusters[server] != nil {
		return d, nil
	}
	restore, err := b.shareProcessors()
	if restore != nil {
		defer func() { err = errors.Join(err, restore()) }()
	}
	if err != nil {
		return nil, err
	}
	if d == nil {
		d, err = b.writeDay(ctx, b.scaled(s.dayRecords), b.scaled(dayKeys))
		if err != nil {
			return nil, err
		}
		b.days[s.dayRecords] = d
	}
	b.o.Progress("  the nodes read %d records", d.records)
	w, err := b.crowdWalls(s, server)
	if err != nil {
		return nil, err
	}
	w.alsoExposed = d.topic
	nodes, err := b.launchTidewire(ctx, b.keysOf(s), w, func(*producer) error { return nil })
	if err != nil {
		return nil, err
	}
	stopped := &stoppedNodes{nodes, w}
	if err := errors.Join(d.readBy(ctx, nodes), stopped.stop()); err != nil {
		nodes.close()
		return nil, err
	}
	d.clusters[server] = stopped
	unix.Sync() // Otherwise the kernel would write the day to the disk during a measurement.
	return d, nil
}

// writeDay fills a new topic. The keys take turns, and all get the same number of records.
func (b *bench) writeDay(ctx context.Context, records, keys int) (_ *day, err error) {
	b.topics++
	p, err := newProducer(b.brokers, b.o.Kafka, fmt.Sprintf("bench-%d-%d", b.began.Unix(), b.topics), dayValueSize, 0)
	if err != nil {
		return nil, err
	}
	d := &day{producer: p, records: records / keys * keys, keys: keys, clusters: map[string]*stoppedNodes{}}
	defer func() {
		if err != nil {
			d.close()
		}
	}()
	if _, err := createTopic(ctx, p.cl, p.topic, partitions, true); err != nil {
		return nil, err
	}
	b.o.Progress("  writing %d records", d.records)
	first, step := time.Now().Add(-daySpan), daySpan/time.Duration(d.records)
	before, err1 := b.kafkaUsage()
	err2 := b.fill(ctx, p.topic, d.records, func(bulk *producer, i int) {
		at := first.Add(time.Duration(i) * step)
		value := appendValue(make([]byte, 0, dayValueSize), at.UnixNano(), uint64(i/keys), dayValueSize)
		bulk.writeRecord(&kgo.Record{Key: []byte(keyName(firstCrowdKey + i%keys)), Value: value, Timestamp: at})
	}, kgo.ProducerBatchMaxBytes(64<<10), kgo.RecordDeliveryTimeout(0), kgo.RecordRetries(10)) // The timeout would count from a record's timestamp.
	after, err3 := b.kafkaUsage()
	d.bytes = after.written - before.written
	return d, errors.Join(err1, err2, err3)
}

// readBy waits until all nodes have read the day.
func (d *day) readBy(ctx context.Context, nodes *tidewire) error {
	for i := range nodes.cluster.List {
		err := wait.Poll(ctx, func() error {
			if err := nodes.died(); err != nil {
				return errors.Join(wait.ErrStop, err)
			}
			status, err := nodes.cluster.Status(ctx, i)
			if n := taken(status, d.topic); err == nil && n < int64(d.records) {
				return fmt.Errorf("%s has read %d of %d records", nodes.cluster.Name(i), n, d.records)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (n *stoppedNodes) stop() error {
	all := make([]int, n.cluster.Len())
	for i := range all {
		all[i] = i
	}
	return n.cluster.Stop(all...)
}

// restart starts the nodes on their own cores, and waits as startTidewire does.
func (n *stoppedNodes) restart(ctx context.Context) error {
	if err := n.cluster.StartAll(ctx); err != nil {
		return err
	}
	return n.settle(ctx)
}
