package bench

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/lab/rig"
)

// This file has the nodes of the scenarios wake-…. Their topics and phones have files of their own.

const (
	wakeCacheTTL = "TIDEWIRE_CACHE_TTL=3s"
	// packAge is how long a node leaves a cached record uncompressed, with a margin for its timer.
	packAge = 65 * time.Second
	// keyIndexDir is the folder of the index of keys in a voter's data directory.
	keyIndexDir = "key-index"
)

// wakeData has what the scenarios wake-… share, because writing and reading a topic take longer than measuring.
type wakeData struct {
	topics map[wakeLayout]*wakeTopic
	nodes  map[wakeKey]*wakeNodes
	last   *Scenario // The running nodes have been started for this scenario, or kept for it.
	due    []string  // These servers have not had their turn in it yet.
}

type wakeKey struct {
	wakeSetup
	server string
}

// wakeNodes is a server that has read a topic. Unless its setup is cached, it no longer has the records in memory.
type wakeNodes struct {
	*contender
	env       []string    // The nodes have these variables in every scenario.
	proxy     *fetchProxy // It is nil if the nodes reach Kafka directly.
	phones    *phones
	usualRate float64 // This is the last result of wake-16, or zero.
	// packedAt is when all cached records are old enough to be compressed. It is zero if no wait for that is due.
	packedAt time.Time
}

func (n *wakeNodes) close() {
	n.contender.close()
	n.closeProxy()
	if n.cluster != nil {
		for _, node := range n.cluster.List {
			_ = os.RemoveAll(node.Dir) // The logs remain.
		}
	}
}

func (n *wakeNodes) closeProxy() {
	if n.proxy != nil {
		n.proxy.close()
		n.proxy = nil
	}
}

// stop ends all nodes but those that would lose their records, and keeps their data.
func (d *wakeData) stop() (err error) {
	for key, n := range d.nodes {
		if !key.isCached {
			err = errors.Join(err, n.stop())
		}
	}
	return err
}

// drop ends a server, and deletes its data.
func (d *wakeData) drop(key wakeKey) {
	if n := d.nodes[key]; n != nil {
		n.close()
		delete(d.nodes, key)
	}
}

func (d *wakeData) close() {
	for _, n := range d.nodes {
		n.close()
	}
	for _, t := range d.topics {
		dropTopic(t.producer)
	}
}

// wake measures one of the scenarios wake-… for one build.
func (b *bench) wake(ctx context.Context, s *Scenario, server string) (_ map[string]map[string]float64, err error) {
	if b.wakeData == nil {
		b.wakeData = &wakeData{topics: map[wakeLayout]*wakeTopic{}, nodes: map[wakeKey]*wakeNodes{}}
	}
	d, v := b.wakeData, map[string]float64{}
	key := wakeKey{s.wake.wakeSetup, server}
	switch {
	case s.wake.isIntake:
		err = b.measureIntake(ctx, key, v)
	case d.last != s || !slices.Contains(d.due, server):
		err = b.prepareWakeNodes(ctx, s)
	}
	if err == nil && !s.wake.isIntake {
		d.due = slices.DeleteFunc(d.due, func(due string) bool { return due == server })
		err = errors.Join(b.measurePhones(ctx, s, server, d.nodes[key], v), d.nodes[key].died())
	}
	if err != nil {
		d.drop(key)
		d.last = nil
	}
	return map[string]map[string]float64{server: v}, err
}

// prepareWakeNodes leaves only the scenario's servers running, and waits until they have returned their unused memory.
func (b *bench) prepareWakeNodes(ctx context.Context, s *Scenario) (err error) {
	d := b.wakeData
	last := d.last
	d.last, d.due = s, s.possible(&b.o)
	if last != nil && last.wake.withoutLone() == s.wake.withoutLone() && last.Clients < s.Clients {
		return nil // A smaller crowd of the same kind leaves less memory than this one needs.
	}
	var clusters []*wakeNodes
	for _, server := range d.due {
		n, err := b.wakeNodesOf(ctx, wakeKey{s.wake.wakeSetup, server})
		if err != nil {
			return err
		}
		if !s.wake.isCached { // Like Centrifugo, a node with all records is neither restarted nor made to collect garbage.
			clusters = append(clusters, n)
		}
	}
	for _, server := range d.due { // The records of all servers age at the same time.
		if err := d.nodes[wakeKey{s.wake.wakeSetup, server}].awaitPacking(ctx); err != nil {
			return err
		}
	}
	if last == nil || !last.wake.sharesProcesses(s.wake) {
		err = d.stop()
		for _, n := range clusters { // The builds start together, because each waits seconds for its elections.
			if err == nil {
				err = n.start(b, s.wake)
			}
		}
	}
	for _, n := range clusters {
		if err == nil {
			err = n.awaitReady(ctx)
		}
	}
	if err != nil {
		return err
	}
	return releaseMemory(ctx, clusters)
}

// releaseMemory makes nodes collect garbage until their resident memory stops falling. Go returns memory slowly, so
// the peak of a scenario would otherwise be that of an earlier one, or of the start.
func releaseMemory(ctx context.Context, clusters []*wakeNodes) error {
	const step, noticeable, steadySteps = 250 * time.Millisecond, 1 << 20, 2
	for before, steady := int64(math.MaxInt64), 0; steady < steadySteps; {
		var rss int64
		for _, n := range clusters {
			err1 := saveProfile(io.Discard, n.front().Admin, "heap?gc=1", 0)
			u, err2 := usageOf(n.front().Proc.Cmd.Process.Pid)
			if err := errors.Join(err1, err2); err != nil {
				return err
			}
			rss += u.rss
		}
		steady++
		if rss < before-noticeable {
			before, steady = rss, 0
		}
		if err := mono.Sleep(ctx, step); err != nil {
			return err
		}
	}
	return nil
}

// wakeNodesOf returns a server that has read the topic of its setup. Its nodes may be stopped.
func (b *bench) wakeNodesOf(ctx context.Context, key wakeKey) (_ *wakeNodes, err error) {
	d := b.wakeData
	if n := d.nodes[key]; n != nil {
		return n, nil
	}
	topic := d.topics[key.wakeLayout]
	if topic == nil {
		topic, err = b.writeWakeTopic(ctx, key.wakeLayout)
		if err != nil {
			return nil, err
		}
		d.topics[key.wakeLayout] = topic
	}
	n, err := b.startWakeNodes(ctx, key.server, key.wakeSetup, topic)
	if err == nil {
		d.nodes[key] = n
	}
	return n, err
}

// startWakeNodes starts a server, and waits until it has read the topic and its cache has all or none of it.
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
	if setup.isCached {
		env = []string{"TIDEWIRE_CACHE_TTL=24h", fmt.Sprint("TIDEWIRE_CACHE_BYTES=", topic.cacheBytes())}
	}
	if setup.isMapped {
		env = append(env, "TIDEWIRE_SUBJECTS="+mappedTopic+"="+topic.topic+":${value.customer}")
	}
	b.topics++
	n.cluster, err = b.startCluster(b.programOf(server), fmt.Sprintf("%s-%d", topic.topic, b.topics), topic.topic, env)
	if err != nil {
		return nil, err
	}
	n.env = n.cluster.Env
	read := day{producer: topic.producer, records: topic.records()}
	err = read.readBy(ctx, n.tidewire)
	if err == nil {
		err = n.awaitReady(ctx)
	}
	if setup.isCached {
		n.packedAt = time.Now().Add(packAge)
	}
	unix.Sync()
	return n, err
}

// fillCentrifugo starts one server, and waits until it has published the whole topic.
func (n *wakeNodes) fillCentrifugo(ctx context.Context, b *bench, topic *wakeTopic) error {
	err := n.startCentrifugo(ctx, b, centrifugoSetup{source: topic.producer, servers: 1, history: roomRecords})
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

// stop ends the nodes and their proxy, and keeps the voters' data.
func (n *wakeNodes) stop() (err error) {
	defer n.closeProxy()
	if n.edges != nil {
		n.edges.Close()
		n.edges = nil
	}
	for i := 0; n.cluster != nil && i < n.cluster.Len(); i++ {
		if n.cluster.Running(i) {
			err = errors.Join(err, n.cluster.Stop(i))
		}
	}
	return err
}

// start starts stopped nodes with the case's link to Kafka, and does not wait for them.
func (n *wakeNodes) start(b *bench, c wakeCase) (err error) {
	env, brokers := slices.Concat(n.env, c.bottleneck.env()), b.brokers
	var secure *tls.Config
	if c.isSecure {
		env, brokers, secure = append(env, b.secure.nodeEnv()...), []string{b.secure.addr()}, b.secure.tls
	}
	if c.isProxied {
		n.proxy, err = startFetchProxy(brokers, c.kafkaLink, secure)
		if err != nil {
			return err
		}
		env = append(env, "TIDEWIRE_KAFKA_BROKERS="+n.proxy.brokers())
	}
	n.cluster.Env = env
	for i := range n.cluster.Len() {
		err = errors.Join(err, n.cluster.Start(i))
	}
	if err == nil && c.isOnEdge {
		err = b.startEdges(n.tidewire, 1)
	}
	return err
}

// front returns the node that gets the phones.
func (n *wakeNodes) front() *rig.Node { return cmp.Or(n.edges, n.cluster).List[0] }

func (n *wakeNodes) awaitReady(ctx context.Context) error {
	err := n.cluster.WaitReady(ctx)
	if err == nil && n.edges != nil {
		err = n.edges.WaitReady(ctx)
	}
	if err == nil {
		err = n.awaitCache(ctx, n.front())
	}
	return err
}

// awaitCache waits until the cache has as many records as the setup says.
func (n *wakeNodes) awaitCache(ctx context.Context, node *rig.Node) error {
	want := 0
	if n.phones.setup.isCached {
		want = n.phones.topic.records()
	}
	ctx, cancel := rig.WithStuckTimeout(ctx)
	defer cancel()
	return wait.Poll(ctx, func() error {
		m, err := n.metrics(node.Admin)
		records, isKnown := m["tidewire_cache_records"]
		if err == nil && (!isKnown || int(records) != want) {
			return fmt.Errorf("%s reports %.0f records in its cache, not %d", node.Name, records, want)
		}
		return err
	})
}

// awaitPacking waits until a node has compressed its cached records, because phones miss records for over a minute.
func (n *wakeNodes) awaitPacking(ctx context.Context) error {
	if n.packedAt.IsZero() {
		return nil
	}
	err := mono.Sleep(ctx, time.Until(n.packedAt))
	if err == nil {
		_, err = n.awaitSteadyCache(ctx, 2*time.Second)
	}
	n.packedAt = time.Time{}
	return err
}

// awaitSteadyCache waits until the cache has not shrunk for some time, and returns its bytes for each record.
func (n *wakeNodes) awaitSteadyCache(ctx context.Context, steady time.Duration) (perRecord float64, _ error) {
	var bytes float64
	var since time.Time
	err := wait.Poll(ctx, func() error {
		m, err := n.metrics(n.front().Admin)
		if err != nil {
			return err
		}
		if now := m["tidewire_cache_bytes"]; now != bytes {
			bytes, since = now, time.Now()
		}
		if time.Since(since) < steady {
			return errors.New("the node is still packing")
		}
		perRecord = bytes / max(1, m["tidewire_cache_records"])
		return nil
	})
	return perRecord, err
}

// measureIntake notes what the first of new nodes has spent since its start. It stops that node, so that the index's
// size includes what the node writes only then.
func (b *bench) measureIntake(ctx context.Context, key wakeKey, v map[string]float64) error {
	d := b.wakeData
	d.drop(key)
	d.last = nil
	err := d.stop()
	if err != nil {
		return err
	}
	n, err := b.wakeNodesOf(ctx, key)
	if err != nil {
		return err
	}
	node, records := n.cluster.List[0], n.phones.topic.records()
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
func (b *bench) measurePhones(ctx context.Context, s *Scenario, server string, n *wakeNodes, v map[string]float64) (err error) {
	var addr, admin string
	var pid int
	if n.cluster == nil {
		addr, pid = n.hosts[0], n.pids()[0]
	} else {
		node := n.front()
		addr, admin, pid = node.Client, node.Admin, node.Proc.Cmd.Process.Pid
	}
	err = errors.Join(n.phones.prepare(ctx, addr, s.wake.rooms, b.o.Warmup), resetPeak(pid))
	if err != nil {
		return err
	}
	if admin != "" {
		b.prof.start(b, s.Name+"-"+server, admin, b.o.Duration)
		defer b.prof.wait()
	}
	if n.proxy != nil {
		n.proxy.resetCounts()
	}
	if s.wake.hasLone {
		err = n.measureLone(ctx, pid, s.wake.hasReader, b.o.Duration, v)
	}
	if s.wake.bottleneck != "" {
		err = b.measureOverloads(ctx, s, n, pid, v)
	} else if err == nil && s.Clients > 0 {
		err = n.measureCrowd(ctx, s, b.clientsOf(s), b.o.Duration, v)
	}
	if s.wake.rooms > 0 {
		v["rooms_failed"] = float64(n.phones.failed.Load())
	}
	if first := n.phones.firstFailure.Load(); first != nil {
		b.o.Progress("  the first room that failed: %v", *first)
	}
	use, errUse := usageOf(pid)
	v["peak_mb"], v["rss_mb"] = float64(use.peak)/1e6, float64(use.rss)/1e6
	return errors.Join(err, errUse)
}

func (n *wakeNodes) measureLone(ctx context.Context, pid int, hasReader bool, window time.Duration, v map[string]float64) error {
	if hasReader { // The node's CPU would mostly be the reader's, so it is left out.
		waits, err := n.phones.loneBesideReader(ctx, window)
		v["lone_ms"], v["lone_max_ms"] = spread(waits).Median, spread(waits).Max
		return err
	}
	before, err1 := usageOf(pid)
	waits, err2 := n.phones.lone(ctx, window)
	after, err3 := usageOf(pid)
	if len(waits) > 0 {
		v["lone_ms"], v["lone_max_ms"] = spread(waits).Median, spread(waits).Max
		v["lone_cpu_ms"] = millis(after.cpu-before.cpu) / float64(len(waits))
	}
	n.noteTraffic(v, "lone", len(waits))
	return errors.Join(err1, err2, err3)
}

func (n *wakeNodes) measureCrowd(ctx context.Context, s *Scenario, atATime int, window time.Duration, v map[string]float64) error {
	began := time.Now()
	waits, err := n.phones.crowd(ctx, atATime, window)
	rate := float64(len(waits)) / time.Since(began).Seconds()
	v[s.wake.rateMetric()] = rate
	if len(waits) > 0 {
		v["phones_wait_ms"] = spread(waits).Median
	}
	n.noteTraffic(v, "each", len(waits))
	switch {
	case s.wake.isProxied, s.wake.isCached, s.wake.bottleneck != "":
	case s.Clients == usualPhones:
		n.usualRate = rate
	case n.usualRate > 0:
		v["phones_ratio"] = rate / n.usualRate
	}
	return err
}

// noteTraffic notes what the proxy has counted while so many phones were served, and resets its counts.
func (n *wakeNodes) noteTraffic(v map[string]float64, prefix string, served int) {
	if n.proxy == nil {
		return
	}
	v["kafka_conns"] += float64(n.proxy.connections.Load())
	if served > 0 {
		v[prefix+"_fetches"] = float64(n.proxy.fetches.Load()) / float64(served)
		v[prefix+"_kafka_mb"] = float64(n.proxy.responseBytes.Load()) / 1e6 / float64(served)
	}
	n.proxy.resetCounts()
}
