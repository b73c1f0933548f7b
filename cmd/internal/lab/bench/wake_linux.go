package bench

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cmd/internal/lab/rig"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/wait"
)

// This file has the topics and the nodes of the scenarios wake-…. Their phones are in wake_phones_linux.go.

const (
	wakeCacheTTL = "TIDEWIRE_CACHE_TTL=3s"
	wakeBatch    = 16 << 10
	// wakeFlush is the number of records between flushes. Only the last batch of a partition in each flush is not full.
	wakeFlush = 50_000
	// keyIndexDir is the folder of the index of keys in a voter's data directory.
	keyIndexDir = "key-index"
)

// wakeData has what the scenarios wake-… share, because writing and reading a topic take longer than measuring.
type wakeData struct {
	topics map[wakeLayout]*wakeTopic
	setup  wakeSetup             // All running nodes have this setup.
	nodes  map[string]*wakeNodes // The key is the server. A build's nodes are idle while the other build is measured.
}

// A wakeTopic has the records that the phones have missed. All builds and runs read the same one.
type wakeTopic struct {
	*producer
	phones []string // A phone's name is its key, or the first segment of its keys.
	each   int      // Each phone has so many records.
}

func (t *wakeTopic) records() int { return len(t.phones) * t.each }

// wakeNodes is a cluster that has read a topic, and whose cache no longer has it. Centrifugo keeps it in memory.
type wakeNodes struct {
	*contender
	proxy     *fetchProxy // It is nil if the nodes reach Kafka directly.
	phones    *phones
	usualRate float64   // This is the last result of wake-16, or zero.
	lastPhone time.Time // The last scenario with phones ended then.
}

func (n *wakeNodes) close() {
	n.contender.close()
	if n.proxy != nil {
		n.proxy.close()
	}
	if n.cluster != nil {
		for _, node := range n.cluster.List {
			_ = os.RemoveAll(node.Dir) // The logs remain.
		}
	}
}

func (d *wakeData) closeNodes() {
	for _, n := range d.nodes {
		n.close()
	}
	clear(d.nodes)
}

func (d *wakeData) close() {
	d.closeNodes()
	for _, t := range d.topics {
		dropTopic(t.producer)
	}
}

// wake measures one of the scenarios wake-… for one build.
func (b *bench) wake(ctx context.Context, s *Scenario, server string) (_ map[string]map[string]float64, err error) {
	if b.wakeData == nil {
		b.wakeData = &wakeData{topics: map[wakeLayout]*wakeTopic{}, nodes: map[string]*wakeNodes{}}
	}
	d, c := b.wakeData, s.wake
	if d.setup != c.wakeSetup || c.isIntake {
		d.closeNodes()
		d.setup = c.wakeSetup
	}
	topic := d.topics[c.wakeLayout]
	if topic == nil {
		topic, err = b.writeWakeTopic(ctx, c.wakeLayout)
		if err != nil {
			return nil, err
		}
		d.topics[c.wakeLayout] = topic
	}
	n := d.nodes[server]
	if n == nil {
		n, err = b.startWakeNodes(ctx, server, c.wakeSetup, topic)
		if err != nil {
			return nil, err
		}
		d.nodes[server] = n
	}
	v := map[string]float64{}
	if c.isIntake {
		err = n.measureIntake(v, topic.records())
	} else {
		err = b.measurePhones(ctx, s, server, n, v)
	}
	err = errors.Join(err, n.died())
	if err != nil || c.isIntake {
		n.close()
		delete(d.nodes, server)
	}
	return map[string]map[string]float64{server: v}, err
}

// writeWakeTopic fills a new topic. The phones take turns, so the records of each are spread over the whole topic.
func (b *bench) writeWakeTopic(ctx context.Context, layout wakeLayout) (*wakeTopic, error) {
	records := b.o.Records
	if layout.isShort {
		records = records * 3 / 10
	}
	t := &wakeTopic{each: min(layout.each, records)}
	count := wakePartitions
	if layout.each > 0 {
		count = records / t.each
	} else {
		t.each = records / count
	}
	for key := 0; len(t.phones) < count; key++ {
		name := keyName(key)
		if layout.each > 0 || int(bridge.PartitionFor([]byte(name), wakePartitions)) == len(t.phones) {
			t.phones = append(t.phones, name)
		}
	}
	b.topics++
	p, err := newProducer(b.brokers, b.o.Kafka, fmt.Sprintf("bench-%d-%d", b.began.Unix(), b.topics), b.o.Size, 0)
	if err != nil {
		return nil, err
	}
	t.producer = p
	b.o.Progress("  writing %d records", t.records())
	_, err = createTopic(ctx, p.cl, p.topic, wakePartitions, true)
	if err == nil {
		err = b.fill(ctx, p.topic, t.records(), func(bulk *producer, i int) {
			bulk.namesChannel = b.o.Centrifugo != ""
			key, n := t.phones[i%len(t.phones)], i/len(t.phones)
			to := `,"to":"` + key + `"}`
			value := appendValue(make([]byte, 0, p.size), time.Now().UnixNano(), uint64(n), max(MinSize, p.size-len(to)+1))
			if layout.isSpread {
				key = fmt.Sprint(key, "/", n)
			}
			bulk.write([]byte(key), append(value[:len(value)-1], to...))
			if (i+1)%wakeFlush == 0 {
				_ = bulk.flush(ctx) // The producer and the context keep their errors, and fill returns them.
			}
		}, kgo.ProducerBatchMaxBytes(wakeBatch), kgo.ManualFlushing())
	}
	if err != nil {
		dropTopic(p)
		return nil, err
	}
	unix.Sync() // Otherwise the kernel would write the topic to the disk during a measurement.
	return t, nil
}

// startWakeNodes starts a cluster, and waits until it has read the topic and its caches are empty again.
func (b *bench) startWakeNodes(ctx context.Context, server string, setup wakeSetup, topic *wakeTopic) (_ *wakeNodes, err error) {
	n := &wakeNodes{contender: &contender{tidewire: &tidewire{}}, phones: &phones{topic: topic, setup: setup}}
	defer func() {
		if err != nil {
			n.close()
		}
	}()
	b.o.Progress("  the server reads %d records", topic.records())
	if server == ServerCentrifugo {
		n.phones.isAtCentrifugo = true
		return n, n.fillCentrifugo(ctx, b, topic)
	}
	env := []string{wakeCacheTTL}
	if setup.isMapped {
		env = append(env, "TIDEWIRE_SUBJECTS="+mappedTopic+"="+topic.topic+":${value.to}")
	}
	if setup.isProxied {
		n.proxy, err = startFetchProxy(b.brokers)
		if err != nil {
			return nil, err
		}
		env = append(env, "TIDEWIRE_KAFKA_BROKERS="+n.proxy.brokers())
	}
	b.topics++
	n.cluster, err = b.startCluster(b.programOf(server), fmt.Sprintf("%s-%d", topic.topic, b.topics), topic.topic, env)
	if err != nil {
		return nil, err
	}
	read := day{producer: topic.producer, records: topic.records()}
	err = read.readBy(ctx, n.tidewire)
	if err == nil {
		err = n.cluster.WaitReady(ctx)
	}
	if err == nil {
		err = n.awaitEmptyCache(ctx, n.cluster.List[0])
	}
	unix.Sync()
	return n, err
}

// fillCentrifugo starts one server, and waits until it has published the whole topic.
func (n *wakeNodes) fillCentrifugo(ctx context.Context, b *bench, topic *wakeTopic) error {
	err := n.startCentrifugo(ctx, b, centrifugoSetup{source: topic.producer, servers: 1, history: topic.each})
	if err != nil {
		return err
	}
	return n.poll(ctx, func() error {
		m, err := n.metrics(n.hosts[0])
		if read := int(m[`centrifugo_consumers_messages_processed_total{consumer_name="bench"}`]); err == nil && read < topic.records() {
			return fmt.Errorf("it has published %d of %d records", read, topic.records())
		}
		return err
	})
}

func (n *wakeNodes) awaitEmptyCache(ctx context.Context, node *rig.Node) error {
	ctx, cancel := rig.WithStuckTimeout(ctx)
	defer cancel()
	return wait.Poll(ctx, func() error {
		m, err := n.metrics(node.Admin)
		records, isKnown := m["tidewire_cache_records"]
		if err == nil && (!isKnown || records > 0) {
			return fmt.Errorf("%s does not report an empty cache: it has %.0f records", node.Name, records)
		}
		return err
	})
}

// measureIntake notes what the first node has spent since its start. It stops that node, so that the index's size
// includes what the node writes only then.
func (n *wakeNodes) measureIntake(v map[string]float64, records int) error {
	node := n.cluster.List[0]
	u, err1 := usageOf(node.Proc.Cmd.Process.Pid)
	err2 := n.cluster.Stop(0)
	size, err3 := folderSize(filepath.Join(node.Dir, keyIndexDir))
	v["cpu_record_us"], v["index_record"] = micros(u.cpu)/float64(records), float64(size)/float64(records)
	return errors.Join(err1, err2, err3)
}

// folderSize returns the bytes of all files below a folder. A missing folder has none.
func folderSize(dir string) (size int64, _ error) {
	err := filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if path == dir && errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err == nil && !info.IsDir() {
			size += info.Size()
		}
		return err
	})
	return size, err
}

// measurePhones sends the scenario's phones to the first voter, or to a new edge.
func (b *bench) measurePhones(ctx context.Context, s *Scenario, server string, n *wakeNodes, v map[string]float64) error {
	node := &rig.Node{}
	if n.cluster != nil {
		node = n.cluster.List[0]
	} else {
		node.Client = n.hosts[0]
	}
	if s.wake.isOnEdge {
		err := b.startEdges(n.tidewire, 1)
		if n.edges != nil {
			defer n.edges.Close()
		}
		if err != nil {
			return err
		}
		node = n.edges.List[0]
		err = errors.Join(n.edges.WaitReady(ctx), n.awaitEmptyCache(ctx, node))
		if err != nil {
			return err
		}
	}
	if n.proxy != nil {
		n.proxy.delay.Store(int64(s.wake.delay))
	}
	// The node must have dropped what it has fetched for the scenario before.
	err := mono.Sleep(ctx, time.Until(n.lastPhone.Add(recentFetches)))
	if err == nil {
		err = n.phones.prepare(ctx, node.Client, b.o.Warmup)
	}
	defer func() { n.lastPhone = time.Now() }()
	if err != nil {
		return err
	}
	if n.cluster != nil {
		b.prof.start(b, s.Name+"-"+server, node.Admin, b.o.Duration)
		defer b.prof.wait()
	}
	if s.wake.hasLone {
		err = n.measureLone(ctx, s.wake.hasReader, b.o.Duration, v)
	}
	if err != nil || s.Clients == 0 {
		return err
	}
	began := time.Now()
	waits, err := n.phones.crowd(ctx, b.clientsOf(s), b.o.Duration)
	rate := float64(len(waits)) / time.Since(began).Seconds()
	use, _, errUse := n.usage()
	v["phones_s"], v["phones_wait_ms"], v["rss_mb"] = rate, spread(waits).Median, float64(use.rss)/1e6
	switch {
	case s.wake.isOnEdge:
	case s.Clients == usualPhones:
		n.usualRate = rate
	case n.usualRate > 0:
		v["phones_ratio"] = rate / n.usualRate
	}
	return errors.Join(err, errUse)
}

func (n *wakeNodes) measureLone(ctx context.Context, hasReader bool, window time.Duration, v map[string]float64) error {
	if hasReader { // The node's CPU would mostly be the reader's, so it is left out.
		waits, err := n.phones.loneBesideReader(ctx, window)
		v["lone_ms"], v["lone_max_ms"] = spread(waits).Median, spread(waits).Max
		return err
	}
	pid := n.pids()[0]
	if n.proxy != nil {
		n.proxy.fetches.Store(0)
	}
	before, err1 := usageOf(pid)
	waits, err2 := n.phones.lone(ctx, window)
	after, err3 := usageOf(pid)
	count := float64(len(waits))
	v["lone_ms"], v["lone_max_ms"] = spread(waits).Median, spread(waits).Max
	v["lone_cpu_ms"] = millis(after.cpu-before.cpu) / count
	if n.proxy != nil {
		v["lone_fetches"] = float64(n.proxy.fetches.Load()) / count
	}
	return errors.Join(err1, err2, err3)
}
