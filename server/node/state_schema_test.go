package node

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// Keys with a schema have their state under the decoded key, whether their records are older than
// the cluster or not. Two versions of a schema encode the same key differently.
func TestStateOfKeysWithASchema(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "orders", 1, compacted)
		registry := serveRegistry(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_ = json.NewEncoder(w).Encode(map[string]string{"schema": `"long"`})
		}))
		p := kafkatest.NewProducer(t, k.brokers)
		write := func(schema uint32, key int64, value string) {
			p.Produce(order(string(written(schema, binary.AppendVarint(nil, key)...)), value))
		}
		for key := range int64(4) {
			write(1, 40+key, "1")
		}
		write(2, 41, "2")
		write(2, 42, "")
		c := startCluster(t, k, 1, "orders", func(cfg *config.Config) { cfg.Registry, cfg.SchemaKeys = registry, map[string]bool{"orders": true} })
		var clients []*stateClient
		check := func(state map[string]string) {
			t.Helper()
			for _, key := range []string{"*", "40", "41", "42", "43", "44"} {
				clients = append(clients, holdState(t, "/orders/"+key, func(int) string { return c.addr(0) }))
			}
			for _, sc := range clients {
				sc.await(state)
			}
		}
		check(map[string]string{"/orders/40": "1", "/orders/41": "2", "/orders/43": "1"})
		write(3, 41, "3")
		write(1, 43, "")
		write(1, 44, "4")
		c.waitIngested("orders")
		check(map[string]string{"/orders/40": "1", "/orders/41": "3", "/orders/44": "4"})
	})
}

// The ETag of a state changes when its values can be decoded again.
func TestETagOfValuesThatWereNotDecoded(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "orders", 1, compacted)
		var up atomic.Bool
		registry := serveRegistry(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if !up.Load() {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
			_ = json.NewEncoder(w).Encode(map[string]string{"schema": `"long"`})
		}))
		kafkatest.NewProducer(t, k.brokers).Produce(order("a", string(written(1, binary.AppendVarint(nil, 42)...))))
		c := startCluster(t, k, 1, "orders", func(cfg *config.Config) {
			cfg.Registry, cfg.Formats = registry, map[string]native.Format{"orders": native.FormatSchema}
		})
		client := &http.Client{Transport: simnet.Transport{}}
		get := func() (tag string, isDecoded bool) {
			resp, err := client.Get("http://" + c.addr(0) + "/state?subject=/orders/a")
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			body, _ := io.ReadAll(resp.Body)
			return resp.Header.Get("ETag"), bytes.Contains(body, []byte(`"data":42`))
		}
		before, wasDecoded := get()
		up.Store(true)
		time.Sleep(time.Minute)
		if after, isDecoded := get(); wasDecoded || !isDecoded || before == "" || before == after {
			t.Errorf("%s, decoded %v; then %s, decoded %v", before, wasDecoded, after, isDecoded)
		}
	})
}

// Orders that a mapping could not decode are in their lists once the registry is back. A node that
// restarts without the registry gives no list that lacks them.
func TestListsWhileTheRegistryIsAway(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "orders", 1, compacted)
		var up atomic.Bool
		registry := serveRegistry(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if !up.Load() {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
			_ = json.NewEncoder(w).Encode(map[string]string{"schema": `{"type":"record","name":"o","fields":[{"name":"c","type":"long"}]}`})
		}))
		kafkatest.NewProducer(t, k.brokers).Produce(order("a", string(written(1, binary.AppendVarint(nil, 7)...))))
		mine, _ := bridge.ParseMapping("mine+state=orders:${value.c}/${key}")
		c := startCluster(t, k, 1, "orders", func(cfg *config.Config) {
			cfg.Registry, cfg.Formats, cfg.Mappings = registry, map[string]native.Format{"orders": native.FormatSchema}, []*bridge.Mapping{mine}
			cfg.Start = bridge.StartPolicy{} // so the schema is not in Raft's log
		})
		want, addr := map[string]string{"/mine/7/a": `{"c":7}`}, func(int) string { return c.addr(0) }
		early := holdState(t, "/mine/7/*", addr)
		time.Sleep(time.Second)
		up.Store(true)
		early.await(want)

		up.Store(false)
		c.stop(0)
		c.start(0)
		c.waitReady()
		late := holdState(t, "/mine/7/*", addr)
		time.Sleep(10 * time.Second)
		up.Store(true)
		late.await(want)
	})
}
