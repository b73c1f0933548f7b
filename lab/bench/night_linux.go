package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
)

// This file has the topic and the nodes of the scenarios night-…. Their reads are in night_reads_linux.go.

// A night is one run of such a scenario. The builds read the same topic at the same time, and are then measured in
// turn, because writing the records and waiting until they are old take longer than measuring.
type night struct {
	b     *bench
	s     *Scenario
	topic *wakeTopic
	nodes []*nightNode
}

// A nightNode is the node of one build.
type nightNode struct {
	*wakeNodes
	server string
	limit  *memoryLimit // It is nil unless the scenario is limited.
	values map[string]float64
}

func (n *nightNode) pid() int { return n.front().Proc.Cmd.Process.Pid }

func (b *bench) night(ctx context.Context, s *Scenario) (_ map[string]map[string]float64, err error) {
	b.topics++
	p, err := newProducer(b.brokers, b.o.Kafka, fmt.Sprintf("bench-%d-%d", b.began.Unix(), b.topics), b.o.Size, 0)
	if err != nil {
		return nil, err
	}
	defer dropTopic(p)
	h := &night{b: b, s: s, topic: &wakeTopic{producer: p, each: wakeRecords}}
	for customer := range b.o.Records / wakeRecords {
		h.topic.phones = append(h.topic.phones, customerID(customer))
	}
	defer func() { err = errors.Join(err, h.close()) }()
	if _, err := createTopic(ctx, p.cl, p.topic, wakePartitions, true); err != nil {
		return nil, err
	}
	servers := []string{ServerTidewire}
	if b.o.Old != "" {
		servers = append(servers, ServerOld)
	}
	for _, server := range orderOfRun(b.run, servers) {
		if err := h.start(ctx, server); err != nil {
			return nil, err
		}
	}
	if err := h.fill(ctx); err != nil {
		return nil, err
	}
	values := map[string]map[string]float64{}
	for _, n := range h.nodes {
		b.o.Progress("  clients read from %s", n.server)
		measure := h.measure
		if s.night.hasEdges {
			measure = h.measureEdge
		}
		if err := errors.Join(measure(ctx, n), n.died()); err != nil {
			return nil, fmt.Errorf("%s: %w", n.server, err)
		}
		values[n.server] = n.values
	}
	return values, nil
}

func (h *night) close() (err error) {
	for _, n := range h.nodes {
		n.close()
	}
	for _, n := range h.nodes {
		if n.limit != nil {
			err = errors.Join(err, n.limit.remove())
		}
	}
	return err
}

// start starts the node of a build on the empty topic.
func (h *night) start(ctx context.Context, server string) (err error) {
	b, topic := h.b, h.topic.topic
	n := &nightNode{server: server, values: map[string]float64{}}
	n.wakeNodes = &wakeNodes{contender: &contender{tidewire: &tidewire{}}, phones: &phones{topic: h.topic}}
	h.nodes = append(h.nodes, n)
	program, budget := b.programOf(server), fmt.Sprint(h.topic.cacheBytes())
	if h.s.night.isLimited {
		dir, err := os.MkdirTemp(b.o.Dir, "limit-")
		if err == nil {
			n.limit, err = newMemoryLimit(program, b.o.NodeMemory, dir)
		}
		if err != nil {
			return err
		}
		program, budget = n.limit.program, fmt.Sprint(b.o.NodeMemory*6/10) // A node warns about a larger cache.
	}
	env := []string{"TIDEWIRE_CACHE_TTL=24h", "TIDEWIRE_CACHE_BYTES=" + budget, "TIDEWIRE_COMPRESSION=on"}
	if h.s.night.values == nightAvro {
		var url string
		n.schemas, url, err = nightOrderSchema.registry()
		if err != nil {
			return err
		}
		env = append(env, "TIDEWIRE_KAFKA_FORMATS="+topic+"=schema", "TIDEWIRE_SCHEMA_REGISTRY="+url)
	}
	n.cluster, err = b.startCluster(program, topic+"-"+server, topic, env)
	if err != nil {
		return err
	}
	if err := n.cluster.WaitReady(ctx); err != nil {
		return err
	}
	n.phones.addr = n.front().Client
	return n.cluster.Settled(ctx, topic, wakePartitions)
}

// measureEdge starts an edge of the other build for a node, and checks the records in its cache.
func (h *night) measureEdge(ctx context.Context, n *nightNode) error {
	if n.server == ServerOld || h.b.o.Old != "" {
		n.cluster.Program = h.b.program(n.server != ServerOld) // Edges copy the voters' configuration.
	}
	began := time.Now()
	if err := h.b.startEdges(n.tidewire, 1); err != nil {
		return err
	}
	n.phones.setup.isCached, n.phones.addr = true, n.front().Client
	if err := n.awaitReady(ctx); err != nil {
		return err
	}
	n.values["edge_filled_s"] = time.Since(began).Seconds()
	return h.measurePhones(ctx, n)
}

// fill writes the topic, and waits until the nodes have packed it.
func (h *night) fill(ctx context.Context) error {
	following, unfollow := context.WithCancel(ctx)
	var followers sync.WaitGroup
	defer followers.Wait()
	defer unfollow()
	for _, n := range h.nodes {
		if err := n.phones.findStart(ctx); err != nil {
			return err
		}
		if h.s.night.isFollowed {
			if err := n.phones.stay(following, &followers, map[string]any{"subject": n.phones.subject("*")}); err != nil {
				return err
			}
		}
	}
	records := h.topic.records()
	h.b.o.Progress("  writing %d records", records)
	if err := h.write(ctx, 0, records); err != nil {
		return err
	}
	h.b.o.Progress("  the records get old")
	if err := mono.Sleep(ctx, h.b.o.Warmup); err != nil {
		return err
	}
	for _, n := range h.nodes {
		use, err := usageOf(n.pid())
		if err == nil {
			n.values["idle_mb"] = float64(use.rss) / 1e6
			err = n.notePacked(ctx, h.b.o.Warmup/30)
		}
		if err != nil {
			return err
		}
	}
	if h.s.night.isLimited { // Packing has made room, which a third of the records fill again.
		return h.write(ctx, records, records+records/3)
	}
	return nil
}

// write writes some records of the topic, and waits until all nodes have them.
func (h *night) write(ctx context.Context, from, to int) error {
	names := h.topic.phones
	err := h.b.fill(ctx, h.topic.topic, to-from, func(bulk *producer, i int) {
		name, n := names[(from+i)%len(names)], (from+i)/len(names)
		bulk.write([]byte(name), h.s.night.values.value(time.Now().UnixNano(), uint64(n), name))
	})
	for _, n := range h.nodes {
		if err == nil {
			err = (&day{producer: h.topic.producer, records: to}).readBy(ctx, n.tidewire)
		}
	}
	return err
}

// notePacked waits until the node has compressed its cache, and notes the cache's size and the CPU time so far.
func (n *nightNode) notePacked(ctx context.Context, steady time.Duration) (err error) {
	n.values["cache_record"], err = n.awaitSteadyCache(ctx, steady)
	use, errUse := usageOf(n.pid())
	n.values["cpu_record_us"] = micros(use.cpu) / float64(n.phones.topic.records())
	return errors.Join(err, errUse)
}
