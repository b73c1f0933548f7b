package kafkaio

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

func failing(client *Client) (operations []string) {
	for _, o := range Operations(client) {
		if o.Failure != "" {
			operations = append(operations, o.Operation)
		}
	}
	return operations
}

func TestRefusedLoginIsALastingFailure(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		k := kafkatest.Fake(t, kfake.EnableSASL(), kfake.Superuser("PLAIN", "u", "right"))
		_, mech, err := Security{Mechanism: "PLAIN", Username: "u", Password: secret.Of("wrong")}.Build()
		must(t, err)
		client, err := NewClient(Config{Brokers: k.Brokers(), SASL: mech, DialNet: simnet.DialContext})
		must(t, err)
		defer client.Close()
		topics := NewTopics(client, TopicsConfig{})
		for range 20 {
			_ = topics.poller.ask(t.Context())
			time.Sleep(time.Second)
		}
		if got := failing(client); !slices.Equal(got, []string{"login", "metadata"}) {
			t.Errorf("failing: %v", got)
		}
		time.Sleep(time.Minute)
		if got := failing(client); len(got) > 0 {
			t.Errorf("a minute after the last attempt: %v", got)
		}
	})
}

func TestFailuresEndWithTheOutageThatCausedThem(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		k := kafkatest.Fake(t, kfake.SeedTopics(1, "a"))
		var isUp atomic.Bool
		client, err := NewClient(Config{Brokers: k.Brokers(), DialNet: func(ctx context.Context, network, addr string) (net.Conn, error) {
			if !isUp.Load() {
				return nil, net.ErrClosed
			}
			return simnet.DialContext(ctx, network, addr)
		}})
		must(t, err)
		defer client.Close()
		topics, group := NewTopics(client, TopicsConfig{}), &Group{cfg: GroupConfig{Client: client}}
		for second := range 40 {
			client.Failures().Record(wire.OpProduce, "a", kerr.TopicAuthorizationFailed)
			if second >= 20 {
				_, err := client.Dialer().DialContext(t.Context(), "tcp", wire.AnyBroker)
				group.joinFailed(err)
				_ = topics.poller.ask(t.Context())
			}
			time.Sleep(time.Second)
		}
		status := fmt.Sprint(Operations(client))
		if !slices.Equal(failing(client), []string{"metadata", "group", "produce"}) || strings.Contains(status, wire.AnyBroker) {
			t.Errorf("during the outage: %s", status)
		}
		isUp.Store(true)
		must(t, topics.poller.ask(t.Context()))
		if !slices.Equal(failing(client), []string{"produce"}) {
			t.Errorf("after the outage: %v", Operations(client))
		}
	})
}

// Brokers that demanded another session timeout than ten seconds stopped all commits for good.
func TestGroupAdaptsItsSessionTimeout(t *testing.T) {
	for _, tc := range []struct{ min, max, want time.Duration }{
		{15 * time.Second, time.Hour, 15 * time.Second},
		{100 * time.Second, time.Hour, 2 * time.Minute},
		{time.Second, 5 * time.Second, 3 * time.Second},
		{51 * time.Second, 52 * time.Second, 0},
	} {
		t.Run(fmt.Sprint(tc.min, "-", tc.max), func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				k := kafkatest.Fake(t, kfake.SeedTopics(1, "a"), kfake.GroupMinSessionTimeout(tc.min), kfake.GroupMaxSessionTimeout(tc.max))
				n := newNodes(t, Config{Brokers: k.Brokers()}, map[string]int32{"a": 1})
				n.coordinate("n1", tp("a", 0))
				n.reached(tp("a", 0), 7, "x")
				g := n.join("n1")
				_, found := Check(t.Context(), g.cfg.Client, CheckConfig{GroupID: n.group})
				if tc.want == 0 {
					time.Sleep(time.Minute)
					const advice = "group.min.session.timeout.ms"
					if status := fmt.Sprint(Operations(g.cfg.Client)); !strings.Contains(status, advice) || !strings.Contains(fmt.Sprint(found), advice) {
						t.Errorf("status %s, check %v", status, found)
					}
					return
				}
				n.committed(g, tp("a", 0), 7, "x")
				if g.sessionTimeout() != tc.want || len(found) > 0 {
					t.Errorf("session timeout %v, want %v; check finds %v", g.sessionTimeout(), tc.want, found)
				}
			})
		})
	}
}

// Full commits become rare, and offsets that Kafka refuses do not delay the others.
func TestCommitsBackOff(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		k := kafkatest.Fake(t, kfake.SeedTopics(1, "a", "b"))
		n := newNodes(t, Config{Brokers: k.Brokers()}, map[string]int32{"a": 1, "b": 1})
		n.commits = time.Second
		n.coordinate("n1", tp("a", 0), tp("b", 0))
		n.reached(tp("a", 0), 1, "x")
		n.reached(tp("b", 0), 1, "x")
		all := k.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Observe: true, Count: -1})
		g := n.join("n1")
		time.Sleep(5 * time.Minute)
		if all.Hits() != 4 {
			t.Errorf("%d commits, want one at once and others after 30, 90 and 210 seconds", all.Hits())
		}
		refused := k.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Topic: "b", Err: kerr.TopicAuthorizationFailed, Count: -1})
		n.reached(tp("b", 0), 2, "x")
		for i := range bridge.Offset(100) {
			n.reached(tp("a", 0), 2+i, "x")
			time.Sleep(1100 * time.Millisecond)
			if got, _ := g.Committed(t.Context(), []bridge.TopicPartition{tp("a", 0)}); got[tp("a", 0)].Offset != 2+i {
				t.Fatalf("commit %d is late", i)
			}
		}
		if got := failing(g.cfg.Client); refused.Hits() > 30 || !slices.Equal(got, []string{"commit"}) {
			t.Errorf("%d refusals; failing: %v", refused.Hits(), got)
		}
		refused.Remove()
		n.committed(g, tp("b", 0), 2, "x")
	})
}

// After all connections had gone silent, each of the pool's idle ones cost a timeout.
func TestPoolDropsDeadConnectionsTogether(t *testing.T) {
	for idle, limit := range map[time.Duration]time.Duration{0: 11 * time.Second, time.Minute: 2 * time.Second} {
		t.Run(fmt.Sprint("idle for ", idle), func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				const connections = 8
				k := kafkatest.Fake(t, kfake.SeedTopics(1, "a"))
				var dialled, dead atomic.Int32 // The connections with numbers up to dead lose all requests.
				client, err := NewClient(Config{Brokers: k.Brokers(), DialNet: func(ctx context.Context, network, addr string) (net.Conn, error) {
					conn, err := simnet.DialContext(ctx, network, addr)
					number := dialled.Add(1)
					return lossyConn{conn, func() bool { return number <= dead.Load() }}, err
				}})
				must(t, err)
				pool := wire.NewPool(client, connections)
				defer pool.Close()
				var using sync.WaitGroup
				for range connections {
					using.Go(func() {
						_ = pool.With(t.Context(), k.Brokers()[0], func(*wire.Conn) error { time.Sleep(time.Second); return nil })
					})
				}
				using.Wait()
				dead.Store(connections)
				time.Sleep(idle)
				began := time.Now()
				for pool.With(t.Context(), k.Brokers()[0], func(w *wire.Conn) error { return w.Ping(t.Context()) }) != nil {
				}
				if took := time.Since(began); took > limit || dialled.Load() != connections+1 {
					t.Errorf("an answer took %v, and %d connections", took, dialled.Load())
				}
			})
		})
	}
}

type lossyConn struct {
	net.Conn
	loses func() bool
}

func (c lossyConn) Write(b []byte) (int, error) {
	if c.loses() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}
