package node

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/replication"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
)

func withLogin(cfg *config.Config) {
	cfg.Auth = &jwtauth.Config{Secret: func() []byte { return []byte(tokenSecret) }, Claim: "tidewire"}
}

// A cluster of one with a login answers no other voter. It still serves its edges, and can change its own address.
func TestLoginClosesTheClusterPortOfASingleNode(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ hasLogin, hasEdges bool }{{false, false}, {true, false}, {true, true}} {
		t.Run(fmt.Sprintf("%+v", tc), func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
				c := stoppedCluster(t, k, 2, k.topic(t, 1, nil), func(cfg *config.Config) { cfg.Groups = 1 })
				single := &c.nodes[0].cfg
				self := single.Peers[0]
				single.Peers = nil
				if tc.hasLogin {
					withLogin(single)
				}
				if tc.hasEdges {
					withEdges(single)
				}
				c.start(0)
				c.start(1)
				time.Sleep(10 * time.Second)
				synctest.Wait() // A sleep alone does not order the node's write of its field voter before the read below.
				if answers := c.nodes[1].node.voter.PeerAlive(self.ID); answers == tc.hasLogin {
					t.Errorf("the cluster port answers a node without any secret: %v", answers)
				}
				if s := c.nodes[0].node.Status(); !s.Ready || strings.HasPrefix(s.ClusterPort, "closed") != tc.hasLogin {
					t.Errorf("the node is not ready because of %q, and its cluster port is %q", s.NotReady, s.ClusterPort)
				}
				c.stop(1)
				c.nodes = c.nodes[:1]
				if err := c.nodes[0].node.voter.AddMember(t.Context(), self, func(string) {}); err != nil {
					t.Error(err)
				}
				if tc.hasEdges {
					single.Peers = []replication.Peer{self} // The edge gets its list from here.
					c.addEdge("e1")
				}
			})
		})
	}
}

// A node whose data directory has other members says what to set, instead of waiting for them behind a closed port.
func TestClosedClusterPortWithMembersStopsTheStart(t *testing.T) {
	t.Parallel()
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	c := startCluster(t, k, 2, k.topic(t, 1, nil), func(cfg *config.Config) {
		withLogin(cfg)
		cfg.Groups = 1
	})
	c.stop(0)
	cfg := c.nodes[0].cfg
	cfg.Peers = nil
	n, err := New(cfg)
	if err == nil {
		ctx, cancel := context.WithTimeout(t.Context(), waitTime)
		defer cancel()
		err = n.Run(ctx)
	}
	if err == nil || !strings.Contains(err.Error(), "the cluster has the member n2") {
		t.Errorf("want an error that names the other member, got %v", err)
	}
}
