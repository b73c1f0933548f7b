package node

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/presence"
)

// A storm of presence has three voters, an edge node and two brokers. Clients hold keys, change them, let
// go, move between the nodes and replace their previous keys, while faults overlap. Within a minute after the
// last fault, every node and a plain consumer must have exactly the keys of the connections in use, and must
// keep them.
//
// And whatever happens to Kafka or to other nodes, a node that was never cut off itself must not lose a
// key, not even for a moment.
func TestStormOfPresence(t *testing.T) {
	simnet.Seeds(t, 4, func(t *testing.T, seed uint64) { newPresenceStorm(t, seed).run() })
}

const (
	presenceBrokers = 2
	presenceFaults  = 4
	// ghostTime is how long after the last fault the keys may be wrong: the promise of I10.
	ghostTime = time.Minute
	// steadyTime is how long they must then stay right. It covers two comparisons of each node.
	steadyTime = 11 * time.Second
)

type presenceStorm struct {
	// Set once.
	*aCluster
	t     *testing.T
	fake  *kafkatest.FakeCluster
	addrs []string
	began time.Time

	clients sync.WaitGroup

	// Of the goroutine that makes the faults.
	rng        *rand.Rand
	partitions int
	healed     time.Time       // when the last fault of the network ends
	cutOff     map[string]bool // the nodes that such a fault has hit
	lines      []string

	mu        sync.Mutex
	holders   []*stormHolder
	abandoned []func() // each ends a connection
	resting   bool     // the clients change nothing more, but still reconnect
}

func newPresenceStorm(t *testing.T, seed uint64) *presenceStorm {
	s := &presenceStorm{
		t:          t,
		fake:       kafkatest.Fake(t, kfake.NumBrokers(presenceBrokers)),
		cutOff:     map[string]bool{},
		began:      time.Now(),
		rng:        rand.New(rand.NewPCG(seed, 4)),
		partitions: presencePartitions,
	}
	groups := 1 + s.rng.IntN(4)/3
	// A process that is paused cannot send its clients away. Nor does a node whose grace is long.
	grace := []time.Duration{10 * time.Second, time.Hour}[s.rng.IntN(2)]
	s.note("%d Raft groups; a node that is cut off keeps its clients for %v", groups, grace)
	s.aCluster = presenceCluster(t, &aKafka{brokers: s.fake.Brokers()}, stormVoters, func(cfg *config.Config) {
		cfg.Groups, cfg.CacheBytes, cfg.IsolationGrace = groups, 16<<20, grace
		withEdges(cfg)
	})
	s.addEdge("e1")
	for _, a := range s.nodes {
		s.addrs = append(s.addrs, a.cfg.Listen)
	}
	for i := range 3 * len(s.nodes) {
		s.holders = append(s.holders, &stormHolder{
			storm: s,
			name:  fmt.Sprintf("user%d", i),
			node:  i % len(s.nodes),
			idle:  i < len(s.nodes),
			rng:   rand.New(rand.NewPCG(seed, uint64(10+i))),
		})
	}
	return s
}

func (s *presenceStorm) run() {
	ctx, end := context.WithCancel(context.Background())
	defer func() {
		end()
		s.clients.Wait()
		if s.t.Failed() || testing.Verbose() {
			s.t.Log("\n" + strings.Join(s.lines, "\n"))
		}
	}()
	for _, h := range s.holders {
		s.clients.Go(func() { h.run(ctx) })
	}
	s.makeFaults()
	s.mu.Lock()
	s.resting = true
	s.mu.Unlock()
	time.Sleep(time.Until(s.healed))
	s.waitReady()
	s.awaitSteady()
	s.judgeKafka()
	for _, a := range s.nodes {
		s.note("%s: %+v", a.cfg.NodeID, a.node.presenceStats())
	}
}

// awaitSteady waits until all nodes have had the right keys for steadyTime.
func (s *presenceStorm) awaitSteady() {
	s.note("all is quiet")
	quiet := time.Now()
	for wrongAt := quiet; time.Since(wrongAt) < steadyTime; time.Sleep(time.Second) {
		wrong := s.whatIsWrong()
		if wrong == "" {
			continue
		}
		wrongAt = time.Now()
		if wrongAt.Sub(quiet) > ghostTime {
			s.t.Fatalf("%v after the last fault, %s", ghostTime, wrong)
		}
	}
	s.note("the keys have been right for %v", steadyTime)
}

// whatIsWrong describes a difference between the open connections and a node's state, or returns "".
func (s *presenceStorm) whatIsWrong() string {
	want, connected := s.held()
	if !connected {
		return "a client has no connection"
	}
	for _, a := range s.nodes {
		if a.cancel == nil {
			continue
		}
		got, err := presentOn(s.t.Context(), a, s.partitions)
		if err != nil {
			return fmt.Sprintf("%s has no state: %v", a.cfg.NodeID, err)
		}
		if !maps.Equal(got, want) {
			return fmt.Sprintf("%s has %v and lacks %v", a.cfg.NodeID, beyond(got, want), beyond(want, got))
		}
	}
	return ""
}

// beyond returns the entries of one map that another does not have.
func beyond(one, other map[string]string) map[string]string {
	more := maps.Clone(one)
	maps.DeleteFunc(more, func(key, value string) bool { return other[key] == value })
	return more
}

// held returns the keys of the open connections, and whether all clients have one.
func (s *presenceStorm) held() (keys map[string]string, connected bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	keys, connected = map[string]string{}, true
	for _, h := range s.holders {
		connected = connected && len(h.held) > 0
		for _, k := range h.held {
			keys[k.key] = k.value
		}
	}
	return keys, connected
}

// safeKeys returns the keys that must never have been deleted.
func (s *presenceStorm) safeKeys() map[string]bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	safe := map[string]bool{}
	for _, h := range s.holders {
		for _, k := range h.held {
			safe[k.key] = strings.HasPrefix(k.key, alwaysHeld) && !s.cutOff[string(s.nodes[k.node].cfg.NodeID)]
		}
	}
	return safe
}

// judgeKafka looks at the topic as a backend does.
func (s *presenceStorm) judgeKafka() {
	want, _ := s.held()
	if s.partitions > presencePartitions {
		return // a plain consumer cannot order the records of a key that has changed its partition
	}
	safe := s.safeKeys()
	got := map[string]string{}
	for _, r := range kafkatest.ReadCommitted(s.t, s.kafka.brokers, "presence") {
		key := string(r.Key)
		switch {
		case r.Value != nil:
			got[key] = string(r.Value)
		case safe[key]:
			s.t.Errorf("the key %s of an open connection was deleted at %v", key, r.Timestamp.Sub(s.began))
		default:
			delete(got, key)
		}
		if key == presence.HeartbeatKey && r.Value != nil {
			s.t.Errorf("a beat has the value %q", r.Value)
		}
	}
	if !maps.Equal(got, want) {
		s.t.Errorf("Kafka has %v and lacks %v", beyond(got, want), beyond(want, got))
	}
}

func (s *presenceStorm) note(format string, args ...any) {
	s.lines = append(s.lines, fmt.Sprintf("%7.3f ", time.Since(s.began).Seconds())+fmt.Sprintf(format, args...))
}
