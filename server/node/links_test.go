package node

import (
	"slices"
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/tcpproxy"
	"github.com/tidewire/tidewire/replication"
	"github.com/tidewire/tidewire/server/config"
)

// links are the connections between the nodes of a cluster in this process. In each direction there
// is a small proxy that can stop carrying data, as if a cable was unplugged. A cut closes no
// connection, but what was on its way never arrives: the connections from before break when the
// link is mended.
type links struct {
	t  *testing.T
	by map[[2]string]*tcpproxy.Proxy // from, to
}

func newLinks(t *testing.T) *links { return &links{t: t, by: map[[2]string]*tcpproxy.Proxy{}} }

// between puts a link on the way from one node to each other one. Call it in the change function of
// startCluster.
func (l *links) between(cfg *config.Config) {
	peers := slices.Clone(cfg.Peers)
	for i, p := range peers {
		if p.ID != cfg.NodeID {
			proxy := tcpproxy.Start(l.t, tcpproxy.Config{To: p.Addr})
			l.by[[2]string{string(cfg.NodeID), string(p.ID)}] = proxy
			peers[i] = replication.Peer{ID: p.ID, Addr: proxy.Addr()}
		}
	}
	cfg.Peers = peers
}

// cut stops all links of a node, in both directions.
func (l *links) cut(node string) {
	for _, proxy := range l.of(node) {
		proxy.Pause()
	}
}

// mend lets the links of a node carry data again, over new connections.
func (l *links) mend(node string) {
	for _, proxy := range l.of(node) {
		proxy.Disconnect()
		proxy.Resume()
	}
}

func (l *links) of(node string) (proxies []*tcpproxy.Proxy) {
	for ends, proxy := range l.by {
		if ends[0] == node || ends[1] == node {
			proxies = append(proxies, proxy)
		}
	}
	return proxies
}
