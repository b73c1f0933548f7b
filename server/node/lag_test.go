package node

import (
	"bytes"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// slowAppends delays the Raft entries for one node. It knows their connections by the preface (replication/preface.go).
type slowAppends struct {
	net.Conn
	to     bridge.NodeID
	isSlow bool
}

func (c *slowAppends) Write(b []byte) (int, error) {
	if bytes.HasPrefix(b, []byte("TDWR\x01\x85")) {
		c.isSlow = bytes.Contains(b, []byte(c.to))
	} else if c.isSlow {
		time.Sleep(200 * time.Millisecond)
	}
	return c.Conn.Write(b)
}

// A leader's report overtakes its last entries. /readyz failed in those moments, on the voter and on its edge. No probe
// comes while a node is caught up, so the node must notice that by itself.
func TestNodesThatKeepUpStayReady(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		topic := k.topic(t, 6, nil)
		c := stoppedCluster(t, k, 3, topic, withEdges)
		for i, a := range c.nodes {
			next := c.nodes[(i+1)%3].cfg.NodeID
			a.wrapDialed = func(conn net.Conn) net.Conn { return &slowAppends{Conn: conn, to: next} }
			c.start(i)
		}
		c.waitReady()
		c.addEdge("e1")
		time.Sleep(10 * time.Second) // The leaderships spread.
		producer := k.client(t, kgo.ProducerLinger(0), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
		probed := map[*aNode]bool{}
		for began := time.Now(); len(probed) < len(c.nodes); time.Sleep(17 * time.Millisecond) {
			if time.Since(began) > waitTime {
				t.Fatalf("only %d nodes were ever behind", len(probed))
			}
			producer.Produce(t.Context(), &kgo.Record{Topic: topic, Value: []byte("1")}, nil)
			for _, a := range c.nodes {
				if isCaughtUp, _ := a.node.replication.CaughtUp(); isCaughtUp {
					continue
				}
				probed[a] = true
				if code, body := a.ask("/readyz"); code != http.StatusOK {
					t.Fatalf("%s: %s", a.cfg.NodeID, body)
				}
			}
		}
	})
}

// A clusterState has what a lagTracker asks for.
type clusterState struct {
	cluster
	missing  []string
	isolated string
	leader   bridge.NodeID
}

func (c clusterState) CaughtUp() (bool, []string) { return len(c.missing) == 0, c.missing }
func (c clusterState) Isolated() string           { return c.isolated }
func (c clusterState) Groups() []bridge.GroupStatus {
	return []bridge.GroupStatus{{Leader: "n1"}, {Leader: c.leader}}
}

func TestLagTracker(t *testing.T) {
	t.Parallel()
	caughtUp := clusterState{leader: "n2"}
	behind := clusterState{leader: "n2", missing: []string{"1 entries behind n2"}}
	late := clusterState{leader: "n2", missing: []string{"leader n2 does not answer"}}
	leaderless := clusterState{missing: []string{"no leader"}}
	cutOff := clusterState{leader: "n2", missing: late.missing, isolated: "this node reaches no group's leader"}
	synctest.Test(t, func(t *testing.T) {
		var lag lagTracker
		for _, step := range []struct {
			what    string
			after   time.Duration
			state   clusterState
			keepsUp bool
		}{
			{"it starts", 0, behind, false},
			{"it catches up", time.Second, caughtUp, true},
			{"it is behind for a moment", time.Second, behind, true},
			{"a report is late", time.Second, late, true},
			{"it stays behind", time.Second, behind, false},
			{"it catches up again", 0, caughtUp, true},
			{"its process was paused", time.Minute, late, false},
			{"it catches up after the pause", 0, caughtUp, true},
			{"a group loses its leader", 0, leaderless, false},
			{"it is behind the new leader", 0, behind, false},
			{"it catches up with that", 0, caughtUp, true},
			{"it is partitioned", 0, cutOff, false},
		} {
			time.Sleep(step.after)
			if missing := lag.observe(step.state); (len(missing) == 0) != step.keepsUp {
				t.Errorf("%s: it lacks %q", step.what, missing)
			}
		}
	})
}

// The node cannot know what the others have committed since it stopped, so its records may be old.
func TestANodeThatRestartsAloneIsNotLive(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		topic := k.topic(t, 1, nil)
		c := startCluster(t, k, 3, topic, func(cfg *config.Config) { cfg.Groups, cfg.KeepEntries = 1, 4*time.Second })
		write := func() {
			kafkatest.NewProducer(t, k.brokers).Produce(&kafkatest.Record{Topic: topic, Key: []byte("k"), Value: []byte("1")})
		}
		write()
		c.waitIngested(topic)
		time.Sleep(time.Minute) // The log is cut, so the node restarts with the partition in a Raft snapshot.
		c.stop(0)
		write()
		eventually(t, "the others to have the second record", func() bool {
			_, msgs := subLast(t, c.addr(1), "/"+topic+"/k", 5)
			return len(msgs) == 2
		})
		c.stop(1)
		c.stop(2)
		c.nodes[0].cfg.IsolationGrace = time.Hour
		c.start(0)
		time.Sleep(5 * time.Second)
		if err := c.asks(0, "sub", topic, "error"); err != nil {
			t.Errorf("a subscription is not refused: %v", err)
		}
		c.start(1)
		if _, msgs := subLast(t, c.addr(0), "/"+topic+"/k", 5); len(msgs) != 2 {
			t.Errorf("last has %d records", len(msgs))
		}
	})
}
