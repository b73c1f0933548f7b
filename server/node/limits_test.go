package node

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// The limits that are set for a node apply at its client port.
func TestLimitsAreInForce(t *testing.T) {
	t.Parallel()
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	topic := k.topic(t, 1, nil)
	c := startCluster(t, k, 1, topic, func(cfg *config.Config) {
		cfg.Groups, cfg.IsOpen = 1, true
		cfg.Limits.Connections, cfg.Limits.ConnectionsPerAddress, cfg.Limits.Subscriptions = 5, 3, 1
		cfg.Limits.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.8/32")}
	})
	a := c.nodes[0]
	get := func(client string) int {
		conn, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 8)}}).Dial("tcp", a.node.Addr())
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conn.Close() }()
		_ = conn.SetDeadline(time.Now().Add(waitTime))
		fmt.Fprintf(conn, "GET /history/%s/k HTTP/1.1\r\nHost: localhost\r\nX-Forwarded-For: %s\r\nConnection: close\r\n\r\n", topic, client)
		b, _ := io.ReadAll(conn)
		status := 0
		_, _ = fmt.Sscanf(string(b), "HTTP/1.1 %d", &status)
		return status
	}
	var conns []*wire
	for range 3 {
		conn, err := dialWire(t.Context(), a.node.Addr())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.close()
		conns = append(conns, conn)
	}
	if conn, err := dialWire(t.Context(), a.node.Addr()); err == nil {
		conn.close()
		t.Error("a fourth connection from one address was accepted")
	}
	if status := get("1.1.1.1"); status != http.StatusOK {
		t.Errorf("through the proxy: %d", status)
	}
	for i, want := range []string{"subbed", "limit"} {
		m, err := conns[0].ask(t.Context(), int64(i+1), map[string]any{"op": "sub", "subject": fmt.Sprintf("/%s/%d", topic, i)})
		if err != nil || !strings.Contains(fmt.Sprint(m), want) {
			t.Errorf("subscription %d: %v, %v", i, m, err)
		}
	}
	if _, body := a.ask("/metrics"); !strings.Contains(body, `tidewire_limited_total{limit="address"} 1`) || !strings.Contains(body, `tidewire_limited_total{limit="subscriptions"} 1`) {
		t.Error("the metrics do not count what was refused")
	}
}
