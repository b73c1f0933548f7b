package bench

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
)

// The scenarios peer-… give Tidewire and Centrifugo the same job: to consume a topic, keep
// its newest records, and serve clients on all nodes. Every process of a server counts.

const peerPartitions = 12

// A contender is a system whose messages come from Kafka.
type contender struct {
	*tidewire            // has the topic; its cluster is nil for Centrifugo
	old       bool       // the nodes are those of Options.Old
	others    []*process // the Centrifugo servers, after their Redis
}

// newContender creates a topic for a scenario, and starts a server on it. Tidewire gets only the compression of w.
func (b *bench) newContender(ctx context.Context, s *Scenario, server string, w walls) (*contender, error) {
	b.topics++
	topic := fmt.Sprintf("bench-%d-%d", b.began.Unix(), b.topics)
	prod, err := newProducer(b.brokers, b.o.Kafka, topic, b.o.Size, 0)
	if err != nil {
		return nil, err
	}
	c := &contender{old: server == ServerOld, tidewire: &tidewire{feed: feed{keys: b.keysOf(s)}, topic: topic, prod: prod, own: prod.cl}}
	c.nameKeys(nil)
	c.token, c.offer = w.tokens(topic), w.offer
	prod.quotes, prod.orders, prod.namesChannel = s.quotes, s.hasOrders, server == ServerCentrifugo
	if s.table {
		prod.changes = newChanges(c.keys)
	}
	setup := centrifugoSetup{source: prod, servers: 1, walls: w}
	switch s.kind {
	case kindPeer, kindReplicated:
		setup.servers, setup.history = b.o.ClusterSize, resumableRecords
	case kindCrowd:
		setup.isQuiet, setup.env = true, b.crowdRuntime(s)
	case kindIdle, kindStorm:
		setup.isQuiet = true
	}
	_, err = createTopic(ctx, c.own, topic, peerPartitions, true)
	if err == nil && server == ServerCentrifugo {
		err = c.startCentrifugo(ctx, b, setup)
	} else if err == nil {
		err = c.startNodes(ctx, b)
	}
	if err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

func (b *bench) peer(ctx context.Context, s *Scenario, server string) (map[string]map[string]float64, error) {
	var w walls
	if s.quotes { // the other values are one repeated letter, and would compress to nothing
		w.offer = browserOffer
	}
	c, err := b.newContender(ctx, s, server, w)
	if err != nil {
		return nil, err
	}
	defer c.close()
	load, err := newLoad(b.o.Threads)
	if err != nil {
		return nil, err
	}
	defer func() { _ = load.Close() }()
	v, err := (&measurement{b: b, s: s, server: server, sys: c, load: load}).contend(ctx, c)
	return map[string]map[string]float64{server: v}, errors.Join(c.died(), err)
}

func (c *contender) startNodes(ctx context.Context, b *bench) (err error) {
	var env []string
	if c.offer != "" {
		env = []string{"TIDEWIRE_COMPRESSION=on"}
	}
	if c.prod.changes != nil {
		env = tableSettings(c.topic)
	}
	if c.cluster, err = b.startCluster(b.program(c.old), c.topic, c.topic, env); err != nil {
		return err
	}
	for _, n := range c.cluster.List {
		if err := c.listens(n.Client, nil); err != nil {
			return err
		}
	}
	return errors.Join(c.cluster.WaitReady(ctx), c.cluster.Settled(ctx, c.topic, peerPartitions))
}

func (c *contender) listens(host string, secure *tls.Config) error {
	addr, err := netip.ParseAddrPort(host)
	if err != nil {
		return err
	}
	return c.has(host, addr, secure)
}

func (c *contender) clients(n int) []client {
	out := make([]client, n)
	for i := range out {
		key := keyOf(i, n, c.keys)
		out[i] = c.client(i%len(c.addrs), c.subject(key))
		if c.prod.changes != nil { // a customer's rows are in several partitions, so they have no order
			out[i].subject, out[i].several = "/"+mappedTopic+"/"+keyName(key)+"/*", true
		}
		if c.cluster == nil {
			out[i].dialect, out[i].path, out[i].subject = speakCentrifuge, centrifugoPath, keyName(key)
		}
	}
	return out
}

func (c *contender) pids() (pids []int) {
	for _, p := range c.others {
		pids = append(pids, p.Cmd.Process.Pid)
	}
	if c.cluster != nil {
		for _, n := range c.cluster.List {
			pids = append(pids, n.Proc.Cmd.Process.Pid)
		}
	}
	return pids
}

// usage returns the sum of all processes.
func (c *contender) usage() (sum usage, known bool, err error) {
	for _, pid := range c.pids() {
		u, err := usageOf(pid)
		if err != nil {
			return sum, false, err
		}
		sum.cpu, sum.rss, sum.disk = sum.cpu+u.cpu, sum.rss+u.rss, sum.disk+u.disk
	}
	return sum, true, nil
}

func (c *contender) died() error {
	err := c.tidewire.died()
	for _, p := range c.others {
		err = errors.Join(err, p.died())
	}
	return err
}

func (c *contender) close() {
	for _, p := range slices.Backward(c.others) {
		p.stop(5 * time.Second)
	}
	c.tidewire.close()
}

// contend measures a window in which each client gets the records of one key.
func (m *measurement) contend(ctx context.Context, c *contender) (map[string]float64, error) {
	n := m.b.clientsOf(m.s)
	if err := m.open(ctx, c.clients(n)); err != nil {
		return nil, err
	}
	if m.s.rising {
		return m.highestRate(ctx, c)
	}
	rate := m.b.rateOf(m.s)
	if m.s.Rate == 0 {
		rate = 0
	}
	if err := m.warmUp(ctx, rate); err != nil {
		return nil, err
	}
	if c.cluster != nil {
		m.b.prof.start(m.b, m.s.Name, c.cluster.List[0].Admin, m.window())
		defer m.b.prof.wait()
	}
	v, err := m.costAt(ctx, c, rate, m.b.o.Duration)
	if err == nil && rate > 0 && m.b.syncs == nil { // The filter that counts syncs causes context switches.
		err = m.count(ctx, c, rate, v)
	}
	if err != nil {
		return nil, err
	}
	return v, m.drain(ctx, v, expected(m.sent, n, c.keys))
}

// flow sends records at a rate for some time, or none if the rate is 0.
func (m *measurement) flow(ctx context.Context, rate float64, d time.Duration) error {
	if rate == 0 {
		return mono.Sleep(ctx, d)
	}
	return m.paceAt(ctx, rate, d)
}

// costAt measures a window at a rate.
func (m *measurement) costAt(ctx context.Context, c *contender, rate float64, d time.Duration) (map[string]float64, error) {
	kafka, err1 := m.b.kafkaUsage()
	from, err2 := m.begin()
	if m.b.syncs != nil {
		m.b.syncs.count.Store(0)
	}
	if err := errors.Join(err1, err2, m.flow(ctx, rate, d)); err != nil {
		return nil, err
	}
	w, took := m.load.collect(), time.Since(from.at)
	use, _, err1 := c.usage()
	kafkaAfter, err2 := m.b.kafkaUsage()
	cpu := use.cpu - from.use.cpu
	v := map[string]float64{
		"cores": cpu.Seconds() / took.Seconds(), "kafka_cores": (kafkaAfter.cpu - kafka.cpu).Seconds() / took.Seconds(), "rss_mb": float64(use.rss) / 1e6,
	}
	if m.b.syncs != nil {
		v["syncs_s"] = float64(m.b.syncs.count.Load()) / took.Seconds()
	}
	if records, got := float64(m.sent-from.sent), w.count.sub(from.count); got.messages > 0 {
		v["cpu_record_us"], v["disk_record"] = micros(cpu)/records, float64(use.disk-from.use.disk)/records
		v["bytes"] = float64(got.bytes) / float64(got.messages)
		v["rate"] = float64(got.messages) / took.Seconds()
		latencies(v, "", &w.groups[0])
		from.cores.note(v, "")
	}
	return v, errors.Join(err1, err2)
}
