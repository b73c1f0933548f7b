package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	app "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/lab/rig"
)

const (
	liveCustomer = "live" // the customer of the records that are written while lists are measured
	liveClients  = 10     // number of their subscribers
	// quickList is the time within which a list should be complete.
	quickList = time.Second
	// crowdWait is how long lists may take after the last customer has come, and oldCrowdWait the
	// same for an old build.
	crowdWait    = time.Minute
	oldCrowdWait = 5 * time.Second
)

// listed returns the topic to which clients subscribe.
func (h *shop) listed() string {
	if h.mapped {
		return mappedTopic
	}
	return h.topic
}

// prefix returns what precedes the customer in a subject.
func (h *shop) prefix() string { return "/" + h.listed() + "/" }

// pattern returns the subject for all records of a customer.
func (h *shop) pattern(customer string) string { return h.prefix() + customer + "/*" }

// nextCustomer returns another customer each time, until all have had their turn. The step is a
// large prime, because the orders of neighbours share batches and pages.
func (h *shop) nextCustomer() int {
	h.asked++
	return int(int64(h.asked) * 2_147_483_647 % int64(h.orders.customers))
}

// openList gets the list of a customer with a client, and checks it.
func (h *shop) openList(ctx context.Context, c *app.Client, customer int) error {
	s, err := c.Subscribe(ctx, h.pattern(customerID(customer)), app.SubOptions{State: true})
	if err != nil {
		return fmt.Errorf("the list of customer %d: %w", customer, err)
	}
	list := make(map[string][]byte, ordersEach)
	for {
		item, err := s.Next(ctx)
		if err != nil {
			return fmt.Errorf("the list of customer %d: %w", customer, err)
		}
		switch item := item.(type) {
		case *app.Record:
			list[item.Subject] = item.Data
		case *app.Live:
			return h.orders.checkList(customer, h.prefix(), list)
		}
	}
}

// glance connects to a node, gets the list of the next customer, and leaves.
func (h *shop) glance(ctx context.Context, n *rig.Node) error {
	c, err := app.New(app.Config{Nodes: []string{n.Client}})
	if err != nil {
		return err
	}
	return errors.Join(h.openList(ctx, c, h.nextCustomer()), c.Close())
}

// cost is what the servers have used since their start.
type cost struct {
	nodes   time.Duration // CPU time of all voters and edges
	fetched float64       // records that they have read from Kafka for lists
	kafka   usage
}

func (h *shop) spent() (c cost, err error) {
	nodes := h.cluster.List
	if h.edges != nil {
		nodes = slices.Concat(nodes, h.edges.List)
	}
	for _, n := range nodes {
		u, err1 := usageOf(n.Proc.Cmd.Process.Pid)
		m, err2 := h.metrics(n.Admin)
		if err := errors.Join(err1, err2); err != nil {
			return c, err
		}
		fetched, known := m["tidewire_state_records_read_total"]
		if !known {
			return c, fmt.Errorf("%s has no metric tidewire_state_records_read_total", n.Name)
		}
		c.nodes += u.cpu
		c.fetched += fetched
	}
	c.kafka, err = h.b.kafkaUsage()
	return c, err
}

// visit measures the lists of a node, and then its memory and disk. It adds the values to v.
func (h *shop) visit(ctx context.Context, v map[string]float64, n *rig.Node, server string) error {
	h.b.o.Progress("  lists of %s", server)
	before, err := h.spent()
	if err != nil {
		return err
	}
	// The windows with live records are first, so that the nodes have finished their start.
	m, err := h.watchLive(ctx, n, server)
	if m != nil {
		defer func() { _ = m.load.Close() }()
	}
	if err != nil {
		return err
	}
	if v["usual_p99_ms"], err = h.usualDelay(ctx, m, v); err != nil {
		return err
	}
	if err := h.oneByOne(ctx, v, n); err != nil {
		return err
	}
	h.b.prof.start(h.b, "state-crowd-"+server, n.Admin, h.b.o.Duration)
	defer h.b.prof.wait()
	delays, err := h.whileLive(ctx, m, v, func(ctx context.Context) error { return h.crowd(ctx, v, n, m.load) })
	if err != nil {
		return err
	}
	if v["crowd_p99_ms"] = millis(delays.quantile(0.99)); v["usual_p99_ms"] > 0 {
		v["crowd_ratio"] = v["crowd_p99_ms"] / v["usual_p99_ms"]
	}
	after, err := h.spent()
	v["fetched"] = after.fetched - before.fetched
	return errors.Join(err, h.sizes(v, n), h.cluster.Died())
}

// usualDelay returns the lowest 99th percentile of live records in some windows without a crowd, in
// milliseconds. A stall would make any crowd look harmless, and after a first start the disk stalls for
// a while. So it goes on until a window has none.
func (h *shop) usualDelay(ctx context.Context, m *measurement, v map[string]float64) (float64, error) {
	const leastWindows, mostWindows = 2, 6
	const stall = 4 // times the median
	defer h.b.meterCores().note(v, "usual_")
	var all []float64
	for stalled := true; len(all) < leastWindows || stalled && len(all) < mostWindows; {
		delays, err := h.whileLive(ctx, m, v, func(ctx context.Context) error { return mono.Sleep(ctx, h.b.o.Duration) })
		if err != nil {
			return 0, err
		}
		all, stalled = append(all, millis(delays.quantile(0.99))), delays.quantile(0.99) > stall*delays.quantile(0.5)
	}
	return slices.Min(all), nil
}

// watchLive subscribes to the live records on a node, and lets them flow for the warm-up.
func (h *shop) watchLive(ctx context.Context, n *rig.Node, server string) (*measurement, error) {
	addr, err := netip.ParseAddrPort(n.Client)
	if err != nil {
		return nil, err
	}
	load, err := newLoad(1)
	if err != nil {
		return nil, err
	}
	growFileTable(load.threads[0], h.b.clientsOf(h.s))
	live := &tidewire{feed: feed{keys: h.b.keysOf(h.s)}, prod: h.ordered, cluster: h.cluster}
	live.prod.keys = make([][]byte, live.keys)
	for i := range live.prod.keys {
		live.prod.keys[i] = []byte(liveCustomer + "/" + keyName(i))
	}
	m := &measurement{b: h.b, s: h.s, server: server, sys: live, load: load}
	c := client{dialect: speakTidewire, addr: addr, host: n.Client, path: "/ws", subject: h.pattern(liveCustomer), several: true}
	if err := m.open(ctx, slices.Repeat([]client{c}, liveClients)); err != nil {
		return m, err
	}
	_, err = h.whileLive(ctx, m, map[string]float64{}, func(ctx context.Context) error { return mono.Sleep(ctx, h.b.o.Warmup) })
	return m, err
}

// whileLive writes live records while f runs. It returns their latencies, including those that
// arrive later, and adds the missing ones to v.
func (h *shop) whileLive(ctx context.Context, m *measurement, v map[string]float64, f func(context.Context) error) (*histogram, error) {
	if err := m.send(1); err != nil { // a short window must not have a latency of zero
		return nil, err
	}
	running, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	var paced error
	wg.Go(func() {
		if paced = m.pace(running, time.Hour); running.Err() != nil {
			paced = nil
		}
		stop()
	})
	err := f(running)
	stop()
	wg.Wait()
	if err := cmp.Or(paced, err); err != nil {
		return nil, err
	}
	err = m.drain(ctx, v, int64(m.sent)*liveClients)
	return &m.load.collect().groups[0], err
}

// oneByOne measures what a list costs, with its connection, while the servers do nothing else.
func (h *shop) oneByOne(ctx context.Context, v map[string]float64, n *rig.Node) error {
	before, err := h.spent()
	if err != nil {
		return err
	}
	lists := 0.0
	for end := time.Now().Add(h.b.o.Duration / 5); lists == 0 || time.Now().Before(end); lists++ {
		if err := h.glance(ctx, n); err != nil {
			return err
		}
	}
	after, err := h.spent()
	kafka := after.kafka.cpu - before.kafka.cpu
	v["list_cpu_ms"] = millis(after.nodes-before.nodes+kafka) / lists
	if h.b.kafka != nil {
		v["list_kafka_ms"], v["list_kafka_kb"] = millis(kafka)/lists, float64(after.kafka.written-before.kafka.written)/1e3/lists
	}
	return err
}

// sizes adds the memory and the disk of a node to v.
func (h *shop) sizes(v map[string]float64, n *rig.Node) error {
	u, err1 := usageOf(n.Proc.Cmd.Process.Pid)
	m, err2 := h.metrics(n.Admin)
	var index, disk float64
	for name, value := range m {
		switch name, _, _ = strings.Cut(name, "{"); name {
		case "tidewire_state_index_bytes":
			index += value
		case "tidewire_state_disk_bytes":
			disk += value
		}
	}
	v["rss_mb"], v["anon_mb"] = float64(u.rss)/1e6, float64(u.anon)/1e6
	v["key_bytes"], v["disk_mb"] = index/float64(h.orders.count()), disk/1e6
	return errors.Join(err1, err2)
}
