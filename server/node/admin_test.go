package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// ask gets a page of a node's admin port. code is 0 if there is no answer.
func (a *aNode) ask(path string) (code int, body string) {
	client := http.Client{Timeout: waitTime}
	res, err := client.Get("http://" + a.node.AdminAddr() + path)
	if err != nil {
		return 0, err.Error()
	}
	defer func() { _ = res.Body.Close() }()
	b, _ := io.ReadAll(res.Body)
	return res.StatusCode, string(b)
}

func (a *aNode) cluster(t *testing.T) (s ClusterStatus) {
	t.Helper()
	code, body := a.ask("/status?cluster=true")
	if err := json.Unmarshal([]byte(body), &s); err != nil || code != http.StatusOK {
		t.Fatalf("/status?cluster=true: %d, %v: %s", code, err, body)
	}
	return s
}

// publish repeats a publish while the answer is "unavailable", which a busy machine may cause. A
// publish that must be written only once needs a mid.
func (w *wire) publish(t *testing.T, op map[string]any) (f *frame) {
	t.Helper()
	eventually(t, "an answer to a publish", func() bool {
		var err error
		if f, err = w.ask(t.Context(), 1, op); err != nil {
			t.Fatal(err)
		}
		return f.Code != "unavailable"
	})
	return f
}

// A node without a majority is healthy but not ready, and /readyz says why. With a majority it is
// ready. /status agrees.
func TestReadinessNeedsAMajority(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		topic := k.topic(t, 2, nil)
		c := startCluster(t, k, 3, topic, nil)
		// A node is not ready for a moment while leaderships move.
		ready := func(a *aNode) func() bool {
			return func() bool { code, body := a.ask("/readyz"); return code == http.StatusOK && body == "ready\n" }
		}
		for _, a := range c.nodes {
			eventually(t, string(a.cfg.NodeID)+" to be ready", ready(a))
		}
		alone := func(when string) {
			t.Helper()
			a := c.nodes[0]
			want := ""
			eventually(t, when+", the node knows that it has no majority", func() bool {
				code, body := a.ask("/readyz")
				want = body
				return code == http.StatusServiceUnavailable && strings.Contains(body, "not caught up: all groups: no leader")
			})
			if code, body := a.ask("/healthz"); code != http.StatusOK || body != "ok\n" {
				t.Errorf("%s: /healthz %d %q", when, code, body)
			}
			var s bridge.NodeStatus
			if _, body := a.ask("/status"); json.Unmarshal([]byte(body), &s) != nil || s.Ready || len(s.NotReady) == 0 || s.Node != "n1" {
				t.Errorf("%s: /readyz says %q, /status %s", when, want, body)
			}
			all := a.cluster(t)
			if len(all.Nodes) != 1 || len(all.Unreachable) != 2 || all.Unreachable["n2"] == "" || all.Unreachable["n3"] == "" {
				t.Errorf("%s: cluster status %+v", when, all)
			}
		}
		c.stop(1)
		c.stop(2)
		alone("after the others stopped")
		// The same after a start: the node is ready only when another node is up.
		c.stop(0)
		c.start(0)
		alone("after a start alone")
		select {
		case <-c.nodes[0].node.Ready():
			t.Error("ready without a majority")
		default:
		}
		c.start(1)
		c.waitReady()
		eventually(t, "n1 to be ready with a majority", ready(c.nodes[0]))
		eventually(t, "the status of both", func() bool {
			s := c.nodes[0].cluster(t)
			return len(s.Nodes) == 2 && s.Nodes[0].Ready && s.Nodes[1].Node == "n2" && s.Unreachable["n3"] != ""
		})
		eventually(t, "the metrics to say which member is away", func() bool {
			_, body := c.nodes[0].ask("/metrics")
			return strings.Contains(body, `tidewire_member_away{member="n2"} 0`) && strings.Contains(body, `tidewire_member_away{member="n3"} 1`)
		})
	})
}

// A node that has not reached Kafka since its start has no records to serve: it is not ready, and
// /readyz says why. Once it has reached Kafka, it stays ready while Kafka is down.
func TestReadyOnceKafkaWasReached(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		port := freePorts(t, 1)[0]
		start := func(topics ...string) *kafkatest.FakeCluster {
			return kafkatest.Fake(t, kfake.Ports(port), kfake.SeedTopics(20, topics...))
		}
		k := start()
		c := startCluster(t, &aKafka{brokers: k.Brokers()}, 1, "late", func(cfg *config.Config) { cfg.Groups = 1 })
		a := c.nodes[0]
		c.stop(0)
		k.Close()
		c.start(0)
		eventually(t, "/readyz to name what is wrong", func() bool {
			code, body := a.ask("/readyz")
			return code == http.StatusServiceUnavailable && strings.HasPrefix(body, "not ready: Kafka has not listed its topics yet: ") && strings.Contains(body, "refused")
		})
		if conn, err := dialWire(t.Context(), c.addr(0)); err != nil {
			t.Error(err)
		} else {
			defer conn.close()
			// The topic may be open for publishing, so the client should try again.
			if f, err := conn.ask(t.Context(), 1, map[string]any{"op": "pub", "subject": "/late/k", "data": 1}); err != nil || f.Code != "unavailable" {
				t.Errorf("a publish without Kafka: %+v, %v", f, err)
			}
		}
		time.Sleep(time.Until(a.node.created.Add(progressTimeout))) // it must not become ready with time
		if code, body := a.ask("/readyz"); code != http.StatusServiceUnavailable {
			t.Errorf("without Kafka: %d %s", code, body)
		}
		k = start("late")
		eventually(t, "the node to be ready", func() bool { code, _ := a.ask("/readyz"); return code == http.StatusOK })
		if n, _ := a.node.bridge.Unbegun(); n > 0 { // records that are written now could be skipped
			t.Errorf("the node is ready, but %d partitions have not started", n)
		}
		k.Close()
		eventually(t, "the node to miss Kafka", func() bool { _ = a.node.topics.Refresh(t.Context()); return a.node.topics.Err() != nil })
		if code, body := a.ask("/readyz"); code != http.StatusOK {
			t.Errorf("after Kafka has stopped: %d %s", code, body)
		}
	})
}

// A node is not ready if Kafka lists its topics and answers nothing else, as when the addresses in
// advertised.listeners cannot be reached.
func TestNotReadyIfPartitionsCannotStart(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := kafkatest.Fake(t, kfake.SeedTopics(2, "t"))
		var reached atomic.Bool
		k.ControlKey(int16(kmsg.ListOffsets), func(kmsg.Request) (kmsg.Response, error, bool) {
			k.KeepControl()
			return nil, errors.New("cut"), !reached.Load()
		})
		c := stoppedCluster(t, &aKafka{brokers: k.Brokers()}, 1, "t", func(cfg *config.Config) { cfg.Groups = 1 })
		c.start(0)
		a := c.nodes[0]
		<-a.node.topicsListed
		time.Sleep(progressTimeout + time.Second)
		if code, body := a.ask("/readyz"); code != http.StatusServiceUnavailable || !strings.Contains(body, "2 of 2 partitions") {
			t.Errorf("%d %s", code, body)
		}
		reached.Store(true)
		c.waitReady()
	})
}

// After some traffic, the metrics that an operator watches exist and have the right values.
func TestMetricsAfterTraffic(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		topic := k.topic(t, 1, nil)
		c := startCluster(t, k, 1, topic, openForPublishing(t, topic))
		n := c.nodes[0]
		w := watch(t, "/"+topic+"/*", 0, func(int) string { return c.addr(0) })
		conn, err := dialWire(t.Context(), c.addr(0))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.close()
		for _, op := range []map[string]any{
			{"op": "pub", "subject": "/" + topic + "/k", "data": 1, "mid": "one", "ack": "replicated"},
			{"op": "pub", "subject": "/" + topic + "/k", "data": 1, "mid": "one"},
			{"op": "pub", "subject": "/not-open/k", "data": 1},
		} {
			conn.publish(t, op)
		}
		eventually(t, "the record", func() bool { return w.count() == 1 })
		w.cut()
		eventually(t, "the resume", func() bool { return w.subscriptions() == 2 })
		labels := fmt.Sprintf(`{topic=%q}`, topic)
		want := []string{
			`tidewire_connections 2`, `tidewire_subscriptions 1`,
			`tidewire_delivered_messages_total 1`, `tidewire_delivered_bytes_total [1-9]\d+`,
			`tidewire_ingest_records_total` + labels + ` 1`, `tidewire_ingest_bytes_total` + labels + ` 2`,
			fmt.Sprintf(`tidewire_ingest_lag_offsets{partition="0",topic=%q} 0`, topic),
			`tidewire_leader_changes_total [1-9]\d*`,
			`tidewire_replication_seconds_count` + labels + ` 1`, `tidewire_end_to_end_seconds_count \d+`,
			`tidewire_cache_bytes [1-9].*`, `tidewire_cache_budget_bytes 6.7108864e\+07`, `tidewire_cache_records 1`,
			`tidewire_publishes_total{outcome="duplicate"} [1-9]`, `tidewire_publishes_total{outcome="(ok|unavailable)"} [1-9]`, `tidewire_publishes_total{outcome="refused"} 1`,
			`tidewire_slow_closes_total 0`, `tidewire_resumes_total{outcome="cache"} 1`,
			`tidewire_errors_total{code="bad_subject"} 1`, `tidewire_node_info{node="n1",version=".*"} 1`,
		}
		// Some counters are increased shortly after the client has its answer.
		missing := func() (out []string) {
			_, body := n.ask("/metrics")
			for _, line := range want {
				if !regexp.MustCompile(`(?m)^` + strings.NewReplacer("{", `\{`, "}", `\}`).Replace(line) + `$`).MatchString(body) {
					out = append(out, line)
				}
			}
			return out
		}
		for deadline := time.Now().Add(waitTime); len(missing()) > 0; time.Sleep(10 * time.Millisecond) {
			if time.Now().After(deadline) {
				_, body := n.ask("/metrics")
				t.Fatalf("missing %s in\n%s", strconv.Quote(strings.Join(missing(), "\n")), body)
			}
		}
		w.stop()
		n.node.topicsChanged(nil)
		eventually(t, "the deleted topic's metrics to end", func() bool { _, body := n.ask("/metrics"); return !strings.Contains(body, topic) })
	})
}

// docs/metrics.md lists exactly the metrics that exist.
func TestMetricsAreDocumented(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		b, err := os.ReadFile("../../docs/metrics.md")
		if err != nil {
			t.Fatal(err)
		}
		var documented []string
		for _, m := range regexp.MustCompile("(?m)^\\| `(tidewire_[a-z_]+)").FindAllStringSubmatch(string(b), -1) {
			documented = append(documented, m[1])
		}
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		c := startCluster(t, k, 1, k.topic(t, 1, nil), nil)
		descs := make(chan *prometheus.Desc)
		go func() { c.nodes[0].node.metrics.registry.Describe(descs); close(descs) }()
		name := regexp.MustCompile(`fqName: "(tidewire_[a-z_]+)"`)
		var registered []string
		for d := range descs {
			if m := name.FindStringSubmatch(d.String()); m != nil {
				registered = append(registered, m[1])
			}
		}
		for _, m := range registered {
			if !slices.Contains(documented, m) {
				t.Errorf("docs/metrics.md lacks %s", m)
			}
		}
		for _, m := range documented {
			if !slices.Contains(registered, m) {
				t.Errorf("docs/metrics.md has %s, which does not exist", m)
			}
		}
	})
}
