package node

import (
	"testing"
)

// A node that is stopped sends bye to every client, with different values of retry_ms and the
// addresses of other nodes, and closes with code 1001.
func protocolBye(t *testing.T, c *aCluster, topic string) {
	var conns []*talk
	for i := range 30 {
		k := dial(t, c.addr(0))
		if i%2 == 0 {
			k.sub("/"+topic+"/*", "")
			k.want("live")
		}
		conns = append(conns, k)
	}
	stopped := make(chan struct{})
	go func() { defer close(stopped); c.stop(0) }()
	spread := map[int64]bool{}
	for _, k := range conns {
		b := k.bytes()
		f := parse(t, b)
		nodes := string(mustField(t, b, "nodes"))
		hasNodes := nodes == `["ws://a.example/ws","ws://b.example/ws"]` || nodes == `["ws://b.example/ws","ws://a.example/ws"]`
		if f.Op != "bye" || f.Reason != "draining" || f.RetryMS < 0 || !hasNodes {
			t.Errorf("bye: %s", b)
		}
		spread[f.RetryMS] = true
		if _, ce := k.closed(); ce.Code != 1001 || ce.Reason != "draining" {
			t.Errorf("closed with %v", ce)
		}
	}
	if len(spread) < 5 {
		t.Errorf("retry_ms of 30 connections: %v", spread)
	}
	<-stopped
}
