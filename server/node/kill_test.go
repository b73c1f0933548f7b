package node

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/lab/rig"
)

// buildTidewire builds the server once for all tests of this package.
var buildTidewire = sync.OnceValues(func() (string, error) {
	dir, err := os.MkdirTemp("", "tidewire-build-")
	if err != nil {
		return "", err
	}
	bin := filepath.Join(dir, "tidewire")
	out, err := exec.Command("go", "build", "-o", bin, "github.com/tidewire/tidewire/cmd/tidewire").CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%w: %s", err, out)
	}
	return bin, nil
})

// sparingly waits for a condition that asks a process.
var sparingly = wait.Sparingly(waitTime)

// processes are `tidewire` processes, either the voters or the edge nodes of a cluster.
type processes struct {
	*rig.Nodes
	t *testing.T
}

// startProcesses starts three voters, and waits until they are ready. env has more variables for them.
func startProcesses(t *testing.T, k *aKafka, topics string, env ...string) processes {
	t.Helper()
	if race.Enabled {
		t.Skip("these processes are built without the race detector")
	}
	bin, err := buildTidewire()
	if err != nil {
		t.Fatal(err)
	}
	nodes, err := rig.Voters(rig.Config{
		Program: bin, Dir: t.TempDir(), Topics: topics, Group: "tw-" + strconv.FormatUint(rand.Uint64(), 36),
		Brokers: func(string) ([]string, error) { return k.brokers, nil },
		Env:     append([]string{"TIDEWIRE_CACHE_BYTES=64MiB", "TIDEWIRE_KAFKA_START=latest", "TIDEWIRE_ISOLATION_GRACE=" + waitTime.String()}, env...),
	}, 3)
	if err != nil {
		t.Fatal(err)
	}
	return ownProcesses(t, nodes)
}

// ownProcesses starts nodes, kills them when the test ends, and prints their logs if it has failed.
func ownProcesses(t *testing.T, nodes *rig.Nodes) processes {
	t.Helper()
	t.Cleanup(func() {
		nodes.Close()
		for _, n := range nodes.List {
			if log, _ := os.ReadFile(n.Log); t.Failed() {
				lines := strings.Split(strings.TrimSpace(string(log)), "\n")
				t.Logf("the log of %s:\n%s", n.Name, strings.Join(lines[max(0, len(lines)-60):], "\n"))
			}
		}
	})
	p := processes{nodes, t}
	p.start()
	return p
}

// start starts the nodes that are not running, and waits until all are ready.
func (p processes) start() {
	p.t.Helper()
	if err := p.StartAll(p.t.Context()); err != nil {
		p.t.Fatal(err)
	}
	for i, n := range p.List {
		sparingly(p.t, n.Name+" to be ready", func() bool { return p.ready(i) })
	}
}

func (p processes) ready(i int) bool {
	ctx, cancel := context.WithTimeout(p.t.Context(), 2*time.Second)
	defer cancel()
	_, err := p.Get(ctx, i, "/readyz")
	return err == nil
}

// status returns the status of node i, which is empty if the node does not answer.
func (p processes) status(i int) bridge.NodeStatus {
	s, _ := p.Status(p.t.Context(), i)
	return s
}

// One of three processes is killed with kill -9 under load. Subscribers of the others get further
// records in a new epoch, none lost or repeated. Those of the killed node resume on another one,
// over WebSocket and Server-Sent Events.
func TestKilledCoordinatorProcess(t *testing.T) {
	t.Parallel()
	eachReal(t, func(t *testing.T, k *aKafka) {
		topic := k.topic(t, 6, nil)
		nodes := startProcesses(t, k, topic)
		var watchers, streams []*watcher
		for i := range nodes.List {
			// Each watcher starts at its own node, and tries the next one when that is dead.
			addrs := func(n int) string { return nodes.List[(i+n)%3].Client }
			watchers = append(watchers, watch(t, "/"+topic+"/*", 0, addrs), watch(t, "/"+topic+"/key-2", 0, addrs))
			streams = append(streams, watchSSE(t, "/"+topic+"/*", addrs))
		}
		stop := trickle(t, k, topic, keysForAll(6), 2*time.Millisecond)
		eventually(t, "records to flow", func() bool { return watchers[0].count() > 200 && watchers[2].count() > 200 && streams[0].count() > 200 })

		var epochs map[int32]uint64
		sparingly(t, "the node that will be killed to coordinate a partition", func() bool {
			epochs = coordinated(nodes.status(0), topic)
			return len(epochs) > 0
		})
		nodes.Kill(0)
		awaitSuccessors(t, watchers[2], epochs, 500)
		if n := watchers[2].subscriptions(); n != 1 {
			t.Errorf("a subscriber of a living node was disconnected: %d subscriptions", n)
		}
		// The killed node starts again with its disk, and becomes a leader again.
		nodes.start()
		sparingly(t, "leaderships to return", func() bool {
			for _, g := range nodes.status(1).Groups {
				if g.Leader == "n1" {
					return true
				}
			}
			return false
		})
		back := watch(t, "/"+topic+"/*", -1, func(int) string { return nodes.List[0].Client })
		stop()
		all, n := expected(t, k, topic, nil)
		one, m := expected(t, k, topic, keyIs("key-2"))
		for i, w := range watchers {
			if i%2 == 0 {
				compare(t, w, all, n)
			} else {
				compare(t, w, one, m)
			}
		}
		for _, w := range streams {
			compare(t, w, all, n)
		}
		// The restarted node has filled its cache from its disk and from the other nodes. Its
		// records must have the positions that the others assigned.
		compare(t, back, all, n)
		samePositions(t, append(append(watchers, back), streams...)...)
		for i := range nodes.List {
			if err := nodes.Stop(i); err != nil {
				t.Error(err)
			}
		}
	})
}
