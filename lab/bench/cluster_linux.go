package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/tidewire/tidewire/lab/rig"
)

// edgesTime limits how long all edge nodes together may take to start.
const edgesTime = time.Minute

// startCluster starts nodes of a program that expose a topic. No other cluster may have had this
// name. more has additional variables for the nodes. The first node runs on the cores of the
// server under test, and the others on those of the load. startCluster does not wait until they are
// ready.
func (b *bench) startCluster(program, name, topic string, more []string) (*rig.Nodes, error) {
	dir := filepath.Join(b.o.Dir, name)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	nodes, err := rig.Voters(rig.Config{
		Program: program, Dir: dir, Brokers: func(string) ([]string, error) { return b.brokers, nil }, Topics: topic, Group: "tidewire-" + name,
		Env: slices.Concat([]string{
			fmt.Sprintf("TIDEWIRE_CACHE_BYTES=%d", b.o.CacheBytes), "TIDEWIRE_LOG_LEVEL=warn",
			// Accept as many connections as the system allows. The default would keep a fifth of
			// the file descriptors in reserve.
			"TIDEWIRE_MAX_CONNECTIONS=1000000",
		}, b.o.NodeEnv, more),
		Thread: func(i int) error {
			if b.syncs != nil {
				if err := b.syncs.attach(); err != nil {
					return err
				}
			}
			if i == 0 || b.shared != nil {
				return pin(0, b.measuredCPUs())
			}
			return pin(0, b.o.LoadCPUs)
		},
	}, b.o.ClusterSize)
	if err != nil {
		return nil, err
	}
	for i := range nodes.List {
		if err := nodes.Start(i); err != nil {
			nodes.Close()
			return nil, err
		}
	}
	return nodes, nil
}

// settled waits until a cluster is ready, and each node leads its share of the groups.
func settled(ctx context.Context, nodes *rig.Nodes, topic string) error {
	if err := nodes.WaitReady(ctx); err != nil {
		return err
	}
	return errors.Join(nodes.Settled(ctx, topic, partitions), nodes.Died())
}
