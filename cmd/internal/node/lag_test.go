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
