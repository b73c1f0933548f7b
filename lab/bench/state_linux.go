package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/lab/rig"
)

const (
	orderBatch = 1_000_000 // bytes of a batch before compression
	// cacheForAnOrder is enough bytes for the indexes of the release that needs most.
	cacheForAnOrder = 512

	// Time limits for the starts of Options.Old, which may need minutes where seconds are the goal.
	oldStart   = 90 * time.Second
	oldRestart = 10 * time.Second
)

// shop is a cluster with the state of a topic of orders.
type shop struct {
	*tidewire
	*orderBook
	b       *bench
	s       *Scenario
	server  string
	mapped  bool   // clients use a mapping with +state
	old     bool   // the nodes are those of Options.Old
	asked   int    // number of lists so far
	program string // starts a node
}

// state measures one build, with or without a mapping. The nodes start at the end of the topic, so
// no order is in their caches.
func (b *bench) state(ctx context.Context, s *Scenario, server string) (_ map[string]map[string]float64, err error) {
	h := &shop{b: b, s: s, server: server, mapped: strings.HasSuffix(server, withMapping), old: !isTidewire(server)}
	h.program = b.programOf(server)
	if b.books[h.mapped] == nil { // all servers and runs share it
		book, err := b.writeOrders(ctx, h.mapped)
		if err != nil {
			return nil, err
		}
		b.books[h.mapped] = book
	}
	h.orderBook = b.books[h.mapped]
	voter, edge := map[string]float64{}, map[string]float64{}
	err = h.serve(ctx, voter, edge)
	if errors.Is(err, errOldIsSlow) {
		b.problem("%s, %s: %v", s.Name, server, err)
		err = nil
	}
	if err == nil {
		err = h.ingest(ctx, voter)
	}
	return map[string]map[string]float64{server: voter, server + onEdge: edge}, err
}

var errOldIsSlow = errors.New("the bench stopped waiting for a start")

// An orderBook is a topic that was filled with orders.
type orderBook struct {
	orders  *orders
	ordered *producer // for live records in the topic
}

// writeOrders creates and fills a topic.
func (b *bench) writeOrders(ctx context.Context, mapped bool) (*orderBook, error) {
	o := newOrders(b.o.Records, b.o.OrderSize, mapped)
	b.o.Progress("  writing %d orders", o.count())
	p, err := b.orderTopic(ctx, orderPartitions)
	if err != nil {
		return nil, err
	}
	if err := b.fillOrders(ctx, p.topic, o, o.count(), func(n int) int { return n }); err != nil {
		dropTopic(p)
		return nil, err
	}
	return &orderBook{o, p}, nil
}

// orderTopic creates a compacted topic, and returns a producer for live records in it.
func (b *bench) orderTopic(ctx context.Context, partitions int) (*producer, error) {
	b.topics++
	p, err := newProducer(b.brokers, b.o.Kafka, fmt.Sprintf("bench-%d-%d", b.began.Unix(), b.topics), b.o.OrderSize, 0)
	if err != nil {
		return nil, err
	}
	p.field = `"customer":"` + liveCustomer + `"`
	_, err = kadm.NewClient(p.cl).CreateTopic(ctx, int32(partitions), -1, map[string]*string{"cleanup.policy": kadm.StringPtr("compact")}, p.topic)
	if err == nil {
		_, err = createTopic(ctx, p.cl, p.topic, partitions, true) // waits for the leaders
	}
	if err != nil {
		dropTopic(p)
		return nil, fmt.Errorf("create a topic for orders: %w", err)
	}
	return p, nil
}

// dropTopic deletes the topic of a producer, and closes it.
func dropTopic(p *producer) {
	deleteTopic(context.Background(), p.cl, p.topic)
	p.cl.Close()
}

// fillOrders writes records in full batches. order returns which order record n is.
func (b *bench) fillOrders(ctx context.Context, topic string, o *orders, records int, order func(n int) int) error {
	return b.fill(ctx, topic, records, func(bulk *producer, n int) { bulk.write(o.key(order(n)), o.value(order(n))) },
		kgo.ProducerBatchMaxBytes(orderBatch), kgo.ProducerBatchCompression(kgo.Lz4Compression()), kgo.ProducerLinger(adminWait/3))
}

// start starts new voters for a topic, with state or without. It does not wait for them.
func (h *shop) start(topic string, state bool, env ...string) error {
	mapping := mappedTopic + "+state"
	if h.s.kind == kindState { // so that no build lacks room for its indexes
		env = append(env, fmt.Sprintf("TIDEWIRE_CACHE_BYTES=%d", max(h.b.o.CacheBytes, cacheForAnOrder*int64(h.b.o.Records))))
	}
	if !state {
		env, mapping = append(env, "TIDEWIRE_STATE=off"), mappedTopic
	}
	if h.mapped {
		env = append(env, "TIDEWIRE_SUBJECTS="+mapping+"="+topic+":${value.customer}/${key}")
	}
	h.b.topics++
	cluster, err := h.b.startCluster(h.program, fmt.Sprintf("%s-%d", topic, h.b.topics), topic, env)
	h.tidewire = &tidewire{topic: topic, cluster: cluster}
	return err
}

// stop ends all nodes. It deletes their data, which is gigabytes, and keeps their logs.
func (h *shop) stop() {
	h.close()
	for _, n := range h.cluster.List {
		_ = os.RemoveAll(n.Dir)
	}
}

// serve measures starts and lists, and adds the values to voter and edge.
func (h *shop) serve(ctx context.Context, voter, edge map[string]float64) (err error) {
	began := time.Now()
	if err := h.start(h.ordered.topic, true, "TIDEWIRE_KAFKA_START=latest"); err != nil {
		return err
	}
	defer h.stop()
	if err := h.timeReady(ctx, voter, "first_s", began, oldStart, h.cluster); err != nil {
		return err
	}
	if err := h.cluster.Settled(ctx, h.topic, orderPartitions); err != nil {
		return err
	}
	if err := h.visit(ctx, voter, h.cluster.List[0], h.server); err != nil {
		return err
	}
	if err := h.visitEdge(ctx, edge); err != nil {
		return err
	}
	// The kill is first, while the last live records may not be on the disk yet.
	h.cluster.Kill(0)
	if err := h.timeRestart(ctx, voter, "killed_s"); err != nil {
		return err
	}
	if err := h.cluster.Stop(0); err != nil {
		return err
	}
	return h.timeRestart(ctx, voter, "ready_s")
}

func (h *shop) visitEdge(ctx context.Context, v map[string]float64) error {
	began := time.Now()
	if err := h.b.startEdges(h.tidewire, 1); err != nil {
		return err
	}
	defer h.edges.Close()
	if err := h.timeReady(ctx, v, "first_s", began, oldStart, h.edges); err != nil {
		return err
	}
	return h.visit(ctx, v, h.edges.List[0], h.server+onEdge)
}

func (h *shop) timeRestart(ctx context.Context, v map[string]float64, name string) error {
	began := time.Now()
	if err := h.cluster.Start(0); err != nil {
		return err
	}
	return h.timeReady(ctx, v, name, began, oldRestart, h.cluster)
}

// timeReady sets v[name] to the seconds from began until all nodes are ready, and the first one has
// served a list: a node that is ready without its state must not look fast. oldLimit is how long an
// old build may take.
func (h *shop) timeReady(ctx context.Context, v map[string]float64, name string, began time.Time, oldLimit time.Duration, nodes *rig.Nodes) error {
	if h.old {
		var cancel func()
		ctx, cancel = context.WithTimeoutCause(ctx, oldLimit, errOldIsSlow)
		defer cancel()
	}
	// Rig's own function has a time limit, which is too short for many keys.
	err := wait.Poll(ctx, func() error {
		if died := nodes.Died(); died != nil {
			return errors.Join(wait.ErrStop, died)
		}
		for i, n := range nodes.List {
			if s, err := nodes.Status(ctx, i); err != nil {
				return err
			} else if !s.Ready {
				return fmt.Errorf("%s is not ready: %s", n.Name, strings.Join(s.NotReady, "; "))
			}
		}
		return nil
	})
	if err == nil {
		err = h.glance(ctx, nodes.List[0])
	}
	switch {
	case err == nil:
		v[name] = time.Since(began).Seconds()
	case errors.Is(context.Cause(ctx), errOldIsSlow):
		return fmt.Errorf("%w after %v (%s)", errOldIsSlow, oldLimit, metric(name).Title)
	}
	return err
}

// ingest compares the CPU time that the voters need for new records, with state and without.
func (h *shop) ingest(ctx context.Context, v map[string]float64) error {
	// Both go first once, in case the machine gets slower or faster.
	for _, name := range []string{"stateless_us", "cpu_record_us", "cpu_record_us", "stateless_us"} {
		us, err := h.ingestCost(ctx, name == "cpu_record_us")
		if err != nil {
			return err
		}
		v[name] += us / 2
	}
	if v["stateless_us"] > 0 {
		v["state_ratio"] = v["cpu_record_us"] / v["stateless_us"]
	}
	return nil
}

// ingestCost returns the microseconds of CPU time that a record costs a voter. A new cluster
// takes in an eighth of the orders, and then each of them again. The second time they come customer
// by customer, so the records that they replace are scattered.
func (h *shop) ingestCost(ctx context.Context, state bool) (float64, error) {
	o := newOrders(h.b.o.Records/8, h.b.o.OrderSize, h.mapped)
	records := 2 * o.count()
	p, err := h.b.orderTopic(ctx, orderPartitions)
	if err != nil {
		return 0, err
	}
	defer dropTopic(p)
	if err := h.start(p.topic, state); err != nil {
		return 0, err
	}
	defer h.stop()
	if err := errors.Join(h.cluster.WaitReady(ctx), h.cluster.Settled(ctx, p.topic, orderPartitions)); err != nil {
		return 0, err
	}
	const copies = 8 // of a record, in the heaps and files of a voter and Kafka
	if err := touchMemory(copies * records * h.b.o.OrderSize * len(h.cluster.List)); err != nil {
		return 0, err
	}
	before, err := h.spent()
	if err != nil {
		return 0, err
	}
	if state {
		h.b.prof.start(h.b, "state-ingest-"+h.server, h.cluster.List[0].Admin, h.b.o.Duration)
		defer h.b.prof.wait()
	}
	err = h.b.fillOrders(ctx, p.topic, o, records, func(n int) int {
		if n < o.count() {
			return n
		}
		n -= o.count()
		return n%ordersEach*o.customers + n/ordersEach
	})
	if err != nil {
		return 0, err
	}
	keys := 0
	if state {
		keys = o.count()
	}
	if err := wait.Poll(ctx, func() error { return h.hasTaken(ctx, records, keys) }); err != nil {
		return 0, err
	}
	// The copy on the disk is written a little later, and that is part of the cost.
	if err := mono.Sleep(ctx, h.b.o.Warmup); err != nil {
		return 0, err
	}
	after, err := h.spent()
	return micros(after.nodes-before.nodes) / float64(records*len(h.cluster.List)), err
}

// touchMemory uses some memory and frees it. A virtual machine may give free memory back to its host, and
// whoever needs it next pays for that: of two equal measurements the first cost up to half as much again.
func touchMemory(bytes int) error {
	b, err := unix.Mmap(-1, 0, bytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS|unix.MAP_POPULATE)
	if err != nil {
		return fmt.Errorf("a measurement needs %d MB of memory: %w", bytes/1e6, err)
	}
	return unix.Munmap(b)
}

// hasTaken returns an error unless each voter has this many records, and this many keys with state.
func (h *shop) hasTaken(ctx context.Context, records, keys int) error {
	if died := h.cluster.Died(); died != nil {
		return errors.Join(wait.ErrStop, died)
	}
	for i, n := range h.cluster.List {
		s, err := h.cluster.Status(ctx, i)
		if err != nil {
			return err
		}
		if got := taken(s, h.topic); got < int64(records) {
			return fmt.Errorf("%s has %d of %d records", n.Name, got, records)
		}
	}
	for _, n := range h.cluster.List {
		m, err := h.metrics(n.Admin)
		if err != nil {
			return err
		}
		if got := int(m[fmt.Sprintf("tidewire_state_keys{topic=%q}", h.listed())]); got != keys {
			return fmt.Errorf("%s has the state of %d keys, not %d", n.Name, got, keys)
		}
	}
	return nil
}
