package bench

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/lab/rig"
)

// memory runs the orders of the scenario state on nodes that have the memory of a container, and the budgets
// that they choose for it. The kernel ends a node that needs more, and that fails the run.
func (b *bench) memory(ctx context.Context, s *Scenario, server string) (_ map[string]map[string]float64, err error) {
	h := &shop{b: b, s: s, server: server, mapped: true}
	limit, err := newMemoryLimit(b.o.Tidewire, b.o.NodeMemory, b.o.Dir)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, limit.remove()) }()
	h.program = limit.program
	if h.orderBook, err = b.writeOrders(ctx, true); err != nil { // the backlog changes the topic, so no other run may use it
		return nil, err
	}
	defer dropTopic(h.ordered)

	began := time.Now()
	if err := h.start(h.ordered.topic, true, "TIDEWIRE_KAFKA_START=latest", "TIDEWIRE_CACHE_BYTES="); err != nil {
		return nil, err
	}
	defer h.stop()
	voter, edge := map[string]float64{}, map[string]float64{}
	values := map[string]map[string]float64{server: voter, server + onEdge: edge}
	err = watchPeak(ctx, h.cluster, voter, "first_mb", func() error { return h.timeReady(ctx, voter, "first_s", began, 0, h.cluster) })
	if err == nil {
		err = h.catchUp(ctx, voter)
	}
	if err == nil {
		err = h.watchCrowd(ctx, voter, h.cluster)
	}
	if err != nil {
		return nil, err
	}

	began = time.Now()
	if err := b.startEdges(h.tidewire, 1); err != nil {
		return nil, err
	}
	err = watchPeak(ctx, h.edges, edge, "first_mb", func() error { return h.timeReady(ctx, edge, "first_s", began, 0, h.edges) })
	if err != nil {
		return nil, err
	}
	return values, h.watchCrowd(ctx, edge, h.edges)
}

// catchUp changes half of the orders while the voters are down, and measures how they take that in.
func (h *shop) catchUp(ctx context.Context, v map[string]float64) error {
	if err := h.cluster.Settled(ctx, h.topic, orderPartitions); err != nil {
		return err
	}
	for i := range h.cluster.List {
		if err := h.cluster.Stop(i); err != nil {
			return err
		}
	}
	backlog := h.orders.count() / 2
	h.b.o.Progress("  a backlog of %d records", backlog)
	if err := h.b.fillOrders(ctx, h.topic, h.orders, backlog, func(n int) int { return 2 * n }); err != nil {
		return err
	}
	began := time.Now()
	for i := range h.cluster.List {
		if err := h.cluster.Start(i); err != nil {
			return err
		}
	}
	return watchPeak(ctx, h.cluster, v, "backlog_mb", func() error {
		if err := wait.Poll(ctx, func() error { return h.hasTaken(ctx, h.orders.count()+backlog, h.orders.count()) }); err != nil {
			return err
		}
		return h.timeReady(ctx, v, "backlog_s", began, 0, h.cluster)
	})
}

// watchCrowd lets the customers come to the first of some nodes.
func (h *shop) watchCrowd(ctx context.Context, v map[string]float64, nodes *rig.Nodes) error {
	load, err := newLoad(1)
	if err != nil {
		return err
	}
	defer func() { _ = load.Close() }()
	h.b.prof.start(h.b, "state-memory-crowd-"+nodes.Name(0), nodes.List[0].Admin, h.b.o.Duration)
	defer h.b.prof.wait()
	err = watchPeak(ctx, nodes, v, "crowd_mb", func() error { return h.crowd(ctx, v, nodes.List[0], load) })
	return errors.Join(err, h.sizes(v, nodes.List[0]))
}

// watchPeak sets v[name] to the most megabytes that any of some running nodes has while f runs. Pages of files
// are left out, because the kernel takes them back before it ends a process.
func watchPeak(ctx context.Context, nodes *rig.Nodes, v map[string]float64, name string, f func() error) error {
	var peak int64
	ctx, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			for _, n := range nodes.List {
				u, _ := usageOf(n.Proc.Cmd.Process.Pid) // Died reports a node that has ended
				peak = max(peak, u.anon)
			}
			if mono.Sleep(ctx, 20*time.Millisecond) != nil {
				return
			}
		}
	})
	err := f()
	stop()
	wg.Wait()
	v[name] = float64(peak) / 1e6
	if err = errors.Join(err, nodes.Died()); err != nil {
		return fmt.Errorf("with up to %.0f MB: %w", v[name], err)
	}
	return nil
}
