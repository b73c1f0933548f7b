package bench

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/lab/rig"
)

// edgesBehind is how many edge nodes follow the node under test, by server.
var edgesBehind = map[string]int{ServerFourEdges: 4, ServerTwelveEdges: 12}

// edges starts all edge nodes at the same time while records arrive. They fill their caches from
// the node under test. Then edges measures how much they cost that node.
func (m *measurement) edges(ctx context.Context) (map[string]float64, error) {
	t := m.sys.(*tidewire) // this scenario is only for Tidewire
	c := t.client(0, "/"+t.topic+"/*")
	c.several = true
	if err := m.open(ctx, []client{c}); err != nil {
		return nil, err
	}
	if err := m.saturate(ctx, m.b.o.Warmup); err != nil { // fill the caches first
		return nil, err
	}
	if err := errors.Join(t.awaitSent(ctx), m.quiet(ctx)); err != nil {
		return nil, err
	}
	started := map[string]float64{}
	if n := edgesBehind[m.server]; n > 0 {
		from, err := m.begin()
		if err != nil {
			return nil, err
		}
		kafka, err := m.b.kafkaUsage()
		if err != nil {
			return nil, err
		}
		if err := m.b.startEdges(t, m.b.scaled(n)); err != nil {
			return nil, err
		}
		for why := errors.New("none has answered"); why != nil; why = t.edgesReady(ctx) {
			if time.Since(from.at) > edgesTime {
				return nil, why
			}
			if err := m.pace(ctx, 200*time.Millisecond); err != nil {
				return nil, err
			}
		}
		v, _, err := m.end(from)
		if err != nil {
			return nil, err
		}
		after, err := m.b.kafkaUsage()
		if err != nil {
			return nil, err
		}
		took := time.Since(from.at).Seconds()
		started = map[string]float64{"start_s": took, "start_cores": v["cores"], "start_p99_ms": v["p99_ms"], "start_busy": v["busy"],
			"start_kafka_cores": (after.cpu - kafka.cpu).Seconds() / took, "start_kafka_mb": float64(after.written-kafka.written) / 1e6}
	}
	if err := m.pace(ctx, m.b.o.Warmup); err != nil {
		return nil, err
	}
	from, err := m.begin()
	if err != nil {
		return nil, err
	}
	if err := m.pace(ctx, m.b.o.Duration); err != nil {
		return nil, err
	}
	v, _, err := m.end(from)
	if err != nil {
		return nil, err
	}
	maps.Copy(v, started)
	return v, m.drain(ctx, v, int64(m.sent))
}

// kafkaUsage returns what the bench's own Kafka has used.
func (b *bench) kafkaUsage() (sum usage, err error) {
	if b.kafka == nil {
		return sum, nil
	}
	pids, err := descendants(b.kafka.Cmd.Process.Pid)
	for _, pid := range pids {
		u, err := usageOf(pid)
		if err != nil {
			return sum, err
		}
		sum.cpu += u.cpu
		sum.compiler += compilerTime(pid)
		sum.written += u.written
	}
	return sum, err
}

// startEdges starts edge nodes that only know the node under test, so that they follow it.
func (b *bench) startEdges(t *tidewire, count int) (err error) {
	if t.edges, err = rig.Edges(t.cluster, count); err != nil {
		return err
	}
	voter := t.cluster.List[0]
	t.edges.Env = append(slices.Clip(t.edges.Env), "TIDEWIRE_CLUSTER_PEERS="+voter.Name+"="+voter.Cluster)
	if b.shared == nil {
		t.edges.Thread = func(int) error { return pin(0, b.o.LoadCPUs) }
	}
	for i := range count {
		if err := t.edges.Start(i); err != nil {
			return err
		}
	}
	return nil
}

// edgesReady returns an error if an edge node is not ready.
func (t *tidewire) edgesReady(ctx context.Context) error {
	for i, e := range t.edges.List {
		s, err := t.edges.Status(ctx, i)
		if err != nil {
			return err
		}
		if !s.Ready {
			return fmt.Errorf("edge %s is not ready: %s", e.Name, strings.Join(s.NotReady, "; "))
		}
	}
	return nil
}
