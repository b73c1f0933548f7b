package node

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/auth"
)

// withSchemaFiles returns the settings of a node that has these files. Its mapping mine hides the field secret.
func withSchemaFiles(t *testing.T, formats string, files map[string]string) func(*config.Config) {
	dir := t.TempDir()
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var from config.Config
	var err error
	t.Run("settings", func(t *testing.T) { // The subtest restores the environment, so the caller may run in parallel afterwards.
		setEnv(t, map[string]string{
			"TIDEWIRE_KAFKA_TOPICS": "orders", "TIDEWIRE_KAFKA_PUBLISH_TOPICS": "orders", "TIDEWIRE_KAFKA_FORMATS": formats, "TIDEWIRE_SCHEMA_FILES": dir,
			"TIDEWIRE_SUBJECTS": "mine+state=orders:${value.customer}/${key}", "TIDEWIRE_FIELDS": "mine=customer|tip",
		})
		from, err = config.FromEnv()
	})
	if err != nil {
		t.Fatal(err)
	}
	return func(cfg *config.Config) {
		withEdges(cfg)
		cfg.Groups, cfg.PublishTopics, cfg.Shared = 2, from.PublishTopics, from.Shared
		cfg.Records, cfg.Formats, cfg.Mappings, cfg.Fields = from.Records, from.Formats, from.Mappings, from.Fields
	}
}

func protoOrder(moreFields string) map[string]string {
	return map[string]string{"id.avsc": `"long"`, "order.proto": `syntax = "proto3"; message Order { int32 customer = 1; string secret = 2; ` + moreFields + `}`}
}

// A field is added in a rolling restart of three voters and an edge node, under live lists. If the nodes get the schema
// before the producers, all have the same rows at each step. Otherwise they must correct the rows that they have misread.
func TestSchemaFileChangesInARollingRestart(t *testing.T) {
	const avro = `{"type":"record","name":"Order","fields":[{"name":"customer","type":"int"},{"name":"secret","type":"string"}%s]}`
	oldAvro, newAvro := fmt.Sprintf(avro, ""), fmt.Sprintf(avro, `,{"name":"tip","type":"int"}`)
	rollouts := map[string]func(*testing.T){}
	for _, c := range []struct {
		format        string
		before, after map[string]string
		value, tip    string
	}{
		{"protobuf", protoOrder(""), protoOrder("optional int32 tip = 3;"), "\x08\x07\x12\x01s", "\x18\x02"},
		{"avro", map[string]string{"order.avsc": oldAvro}, map[string]string{"order.avsc": oldAvro, "order-next.avsc": newAvro}, "\x0e\x02s", "\x04"},
	} {
		formats := "orders=" + c.format + ":Order"
		before, after := withSchemaFiles(t, formats, c.before), withSchemaFiles(t, formats, c.after)
		for _, first := range []string{"nodes", "producers"} {
			rollouts[c.format+", "+first+" first"] = func(t *testing.T) { rollOutSchema(t, before, after, c.value, c.value+c.tip, first == "nodes") }
		}
	}
	t.Parallel()
	for name, rollout := range rollouts {
		t.Run(name, func(t *testing.T) { simnet.Bubble(t, rollout) })
	}
}

func rollOutSchema(t *testing.T, before, after func(*config.Config), oldValue, newValue string, areNodesFirst bool) {
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	k.create(t, "orders", 2, compacted)
	producer, want := kafkatest.NewProducer(t, k.brokers), map[string]string{}
	write := func(hasTip bool) {
		key, value, row := fmt.Sprint(len(want)), oldValue, `{"customer":7}`
		if hasTip {
			value, row = newValue, `{"customer":7,"tip":2}`
		}
		producer.Produce(order(key, value))
		want["/mine/7/"+key] = row
	}
	write(false)
	c := startCluster(t, k, 3, "orders", before)
	c.addEdge("e1")
	var addrs []string
	var lists []*stateClient
	for i := range c.nodes {
		addrs = append(addrs, c.addr(i))
	}
	for i := range addrs {
		lists = append(lists, holdState(t, "/mine/7/*", func(int) string { return addrs[i] }))
		lists = append(lists, holdState(t, "/mine/7/*", func(attempt int) string { return addrs[(i+attempt)%len(addrs)] }))
	}
	for _, list := range lists {
		list.mu.Lock()
		list.expectsUnreadable = !areNodesFirst
		list.mu.Unlock()
	}
	awaitAll := func() {
		t.Helper()
		for _, list := range lists {
			list.await(want)
		}
	}
	awaitAll()
	for step, i := range []int{0, 3, 1, 2} {
		write(!areNodesFirst)
		time.Sleep(time.Second)
		c.stop(i)
		write(false)
		after(&c.nodes[i].cfg)
		c.start(i)
		c.waitReady()
		if areNodesFirst {
			awaitAll()
		}
		eventually(t, "the status says whether the files differ", func() bool {
			return strings.Contains(fmt.Sprint(c.nodes[i].node.Status().Differs), "TIDEWIRE_SCHEMA_FILES") == (step < 3)
		})
	}
	write(true)
	awaitAll()
}

// Under avro:, a row that may have a registry's prefix is withheld. After a rolling change to avro-raw:, all lists have
// it, although no record was written since: those of connected clients, stored ones, and those behind an ETag.
func TestRollingChangeToRawAvro(t *testing.T) {
	files := map[string]string{"order.avsc": `{"type":"record","name":"Order","fields":[{"name":"done","type":"boolean"},
		{"name":"at","type":"long"},{"name":"customer","type":"int"},{"name":"secret","type":"string"}]}`}
	const rest, row, subject = "\x80\xa0\xab\xfe\xf9\x62\x0e\x02s", `{"customer":7}`, "/mine/7/*"
	before, after := withSchemaFiles(t, "orders=avro:Order", files), withSchemaFiles(t, "orders=avro-raw:Order", files)
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "orders", 2, compacted)
		kafkatest.NewProducer(t, k.brokers).Produce(order("open", "\x00"+rest), order("done", "\x01"+rest))
		c := startCluster(t, k, 3, "orders", before)
		c.addEdge("e1")
		c.waitIngested("orders")
		state := func(i int, tag string) (status int, newTag, body string) {
			req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+c.addr(i)+"/state?subject="+subject, nil)
			req.Header.Set("If-None-Match", tag)
			resp, err := (&http.Client{Transport: simnet.Transport{}}).Do(req)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			text, _ := io.ReadAll(resp.Body)
			return resp.StatusCode, resp.Header.Get("ETag"), string(text)
		}
		var addrs []func(attempt int) string
		for i := range c.nodes {
			addr := c.addr(i)
			addrs = append(addrs, func(int) string { return addr })
		}
		// The last client goes offline with the first restart, and keeps its list until all nodes have changed.
		offline, goOnline := context.WithCancel(t.Context())
		first := c.addr(0)
		addrs = append(addrs, func(attempt int) string {
			if attempt > 0 {
				<-offline.Done()
			}
			return first
		})
		var lists []*stateClient
		for _, addr := range addrs {
			list := holdState(t, subject, addr)
			list.mu.Lock()
			list.expectsUnreadable = true
			list.mu.Unlock()
			list.await(map[string]string{"/mine/7/done": row})
			lists = append(lists, list)
		}
		_, oldTag, _ := state(0, "")
		whole := map[string]string{"/mine/7/done": row, "/mine/7/open": row}
		hasChanged := make([]bool, len(c.nodes))
		for _, i := range []int{0, 3, 1, 2} {
			hasChanged[i] = true
			c.stop(i)
			after(&c.nodes[i].cfg)
			c.start(i)
			c.waitReady()
			time.Sleep(10 * time.Second)
			for j := range c.nodes {
				status, _, body := state(j, oldTag)
				if hasChanged[j] && strings.Count(body, row) != 2 || !hasChanged[j] && status != http.StatusNotModified {
					t.Errorf("after the restart of node %d, node %d answers the old ETag with %d %s", i, j, status, body)
				}
			}
		}
		goOnline()
		for _, list := range lists {
			list.await(whole)
		}
	})
}

func TestPublishesAndHiddenFieldsWithSchemaFiles(t *testing.T) {
	settings := withSchemaFiles(t, "orders=protobuf:Order,orders/key=avro:id.avsc", protoOrder(""))
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "orders", 2, compacted)
		c := startCluster(t, k, 3, "orders", settings)
		edge := c.addEdge("e1")
		kafkatest.NewProducer(t, k.brokers).Produce(order("\x08", "\x0a\x06secret"), order("\x0a", `{"customer":7,"secret":"s"}`))
		c.waitIngested("orders")
		w, err := dialWire(t.Context(), edge.cfg.Listen)
		if err != nil {
			t.Fatal(err)
		}
		defer w.close()
		for _, p := range []struct{ key, value, code string }{
			{"1", `{"customer":7,"secret":"s"}`, ""},
			{"2", `{}`, ""}, // An empty message is no tombstone.
			{"3", `{"customer":7}`, ""},
			{"3", "", ""},
			{"03", `{}`, "bad_request"},
			{"3", `{"costumer":7}`, "bad_request"},
		} {
			op := map[string]any{"op": "pub", "subject": "/orders/" + p.key, "null": true}
			if p.value != "" {
				delete(op, "null")
				op["data"] = json.RawMessage(p.value)
			}
			if f := w.publish(t, op); f.Code != p.code {
				t.Errorf("%v: %+v", p, f)
			}
		}
		c.waitIngested("orders")
		for i := range c.nodes {
			holdState(t, "/mine/*", func(int) string { return c.addr(i) }).await(map[string]string{"/mine/7/1": `{"customer":7}`, "/mine/0/2": `{"customer":0}`})
		}
		eventually(t, "the records that do not match are counted", func() bool {
			_, metrics := c.nodes[0].ask("/metrics")
			return strings.Contains(metrics, `tidewire_undecoded_total{topic="orders"}`)
		})
		for topic, showsSecret := range map[string]bool{"orders": true, "mine": false} {
			_, model := edge.ask("/console/schema?topic=" + topic)
			if !strings.Contains(model, "customer") || strings.Contains(model, "secret") != showsSecret {
				t.Errorf("the model of %s: %s", topic, model)
			}
		}
	})
}

// A Protobuf key with only default values has no bytes, and must not become a null key on its way to the coordinator.
func TestRetriesFiltersAndReplaysWithSchemaFiles(t *testing.T) {
	settings := withSchemaFiles(t, "orders=protobuf:Order,orders/key=protobuf:Order.Id", protoOrder("int32 tip = 3; message Id { int32 n = 1; }"))
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "orders", 1, compacted)
		c := startCluster(t, k, 3, "orders", func(cfg *config.Config) {
			settings(cfg)
			cfg.CacheTTL = 5 * time.Second
		})
		c.addEdge("e1")
		const edge, voter = 3, 0
		start := dial(t, c.addr(edge)).sub("/mine/7/*", "")
		for _, i := range []int{edge, voter} {
			for n := range 3 {
				f := dial(t, c.addr(i)).pub(fmt.Sprintf(`/orders/{"n":%d}`, n), "same-id", fmt.Sprintf(`,"data":{"customer":7,"secret":"s","tip":%d}`, n))
				if f.Offset != int64(n) {
					t.Errorf("key %d on node %d: %+v", n, i, f)
				}
			}
		}
		c.waitIngested("orders")
		time.Sleep(time.Minute) // The records leave the cache.
		for i := range c.nodes {
			for _, from := range []string{`,"state":true`, `,"since":"1h"`, resumeField(start.At)} {
				for filter, want := range map[string]string{"tip<2": `{"customer":7,"tip":0}{"customer":7,"tip":1}`, "secret=s": ""} {
					client, got := dial(t, c.addr(i)), ""
					client.sub("/mine/7/*", fmt.Sprintf(`%s,"filter":%q`, from, filter))
					for _, f := range client.backlog("/mine/7/*") {
						got += string(f.Data)
					}
					if got != want {
						t.Errorf("node %d with %s and %s: %s", i, from, filter, got)
					}
				}
			}
		}
	})
}

// A record that the file cannot read may be the one that removes a member, and must never add one.
func TestRulesFailClosedWithSchemaFiles(t *testing.T) {
	settings := withSchemaFiles(t, "orders=protobuf:Order,orders/key=protobuf:Order.Id", protoOrder("message Id { int32 n = 1; }"))
	rule, err := auth.ParseRule("/orders/* if /mine/${sub}/*")
	if err != nil {
		t.Fatal(err)
	}
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "orders", 1, compacted)
		c := startCluster(t, k, 3, "orders", func(cfg *config.Config) {
			settings(cfg)
			withTokens(cfg)
			cfg.Auth.Rules = auth.NewRules([]*auth.Rule{rule}, nil)
		})
		c.addEdge("e1")
		producer := kafkatest.NewProducer(t, k.brokers)
		for _, step := range []struct {
			name, key, value string
			allows           bool
		}{
			{"a member", "\x08\x01", "\x08\x07", true},
			{"a value of another type", "\x08\x01", "\x0a\x017", false},
			{"the member again", "\x08\x01", "\x08\x07", true},
			{"a tombstone", "\x08\x01", "", false},
			{"a key with an unknown field", "\x08\x01\x10\x02", "\x08\x07", false},
		} {
			producer.Produce(order(step.key, step.value))
			c.waitIngested("orders")
			time.Sleep(5 * time.Second)
			for i := range c.nodes {
				if status, body := getAs(t, c.addr(i), "7", "/history?subject=/orders/*"); (status == http.StatusOK) != step.allows {
					t.Errorf("after %s, node %d answers %d %s", step.name, i, status, body)
				}
			}
		}
	})
}
