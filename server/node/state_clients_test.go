package node

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/kafkaio/schema"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// Clients with state follow keys, prefixes, a topic and subjects that are made from its records.
// They are disconnected at any moment, and move to other nodes, which restart too. Kafka compacts
// the topic, and the caches hold only one second.
//
// Two clients stay on an edge node, and must get each single change. The others may skip changes,
// but get only records that were written, and in the end all hold the state.
//
// With odd seeds Kafka forgets deletions at once, and the topic is created again. With even seeds
// it grows. The values of every second pair of seeds have a schema.
func TestClientsHoldTheState(t *testing.T) {
	simnet.Seeds(t, 4, func(t *testing.T, seed uint64) {
		grows, rng := seed%2 == 0, rand.New(rand.NewPCG(seed, 7))
		fake := kafkatest.Fake(t)
		k := &aKafka{brokers: fake.Brokers()}
		configs := map[string]string{"cleanup.policy": "compact", "min.compaction.lag.ms": "0"}
		if !grows {
			configs["delete.retention.ms"] = "0"
		}
		k.create(t, "orders", 2, configs)
		o := newOrders(t, k, rng, seed%4 < 2)
		o.change(300)
		c := startCluster(t, k, 3, "orders", func(cfg *config.Config) { cfg.CacheTTL = time.Second; withEdges(cfg); o.configure(cfg) })
		edge := c.addEdge("e1").cfg.Listen
		var steady, roaming []*stateClient
		for _, subject := range []string{"/orders/*", "/mine/*"} {
			sc := holdState(t, subject, func(int) string { return edge })
			sc.await(o.state)
			sc.takeChanges()
			steady = append(steady, sc)
		}
		o.changes = nil
		for i := range 12 {
			subject := []string{"/orders/*", "/orders/1/*", "/orders/2/7", "/mine/1/*"}[i%4]
			roaming = append(roaming, holdState(t, subject, roam(c, i/4+i, rand.New(rand.NewPCG(seed, uint64(i))))))
		}
		for round := range 60 {
			o.change(rng.IntN(30))
			roaming[round%len(roaming)].cut(false) // chance alone spares some
			for range rng.IntN(3) {
				roaming[rng.IntN(len(roaming))].cut(rng.IntN(8) == 0)
			}
			switch {
			case round%20 == 18:
				c.stop(round / 20)
				o.change(20)
				c.start(round / 20)
			case round%5 == 0:
				c.waitIngested("orders")
				fake.Compact()
			case round == 26 && grows:
				o.compareChanges(steady...)
				o.grow(3)
			case round == 52 && grows:
				// After growth, the mapping misses some changes: see docs/reference/subjects.md.
				o.compareChanges(steady[0])
			case round == 52:
				o.compareChanges(steady...)
				o.createAgain(configs)
			}
			time.Sleep(time.Duration(1+rng.IntN(400)) * time.Millisecond)
		}
		c.waitReady()
		for _, sc := range slices.Concat(steady, roaming) {
			if grows && strings.HasPrefix(sc.subject, "/mine/") {
				sc.cut(true) // it did not learn of orders that left it and their partition at once
			}
			sc.await(o.state)
			sc.mu.Lock()
			if slices.Contains(roaming, sc) && sc.lives < 3 {
				t.Errorf("%s: got live only %d times", sc.subject, sc.lives)
			}
			sc.mu.Unlock()
			for _, got := range sc.takeChanges() {
				if got.value != "" && !o.written[got] {
					t.Errorf("the client of %s got %v, which nobody wrote", sc.subject, got)
				}
			}
		}
	})
}

// orders writes random changes to the topic orders, and is the model of what clients get.
type orders struct {
	t        *testing.T
	k        *aKafka
	rng      *rand.Rand
	registry *schema.RegistryConfig // nil: the values are JSON
	producer *kafkatest.Producer

	n       int64
	state   map[string]string // by subject
	written map[change]bool
	changes []change
	last    map[string]string // by key: its subject in the mapping, unless it is deleted
	strays  map[string]bool   // keys that were last written before the topic grew
}

func newOrders(t *testing.T, k *aKafka, rng *rand.Rand, avro bool) *orders {
	o := &orders{
		t: t, k: k, rng: rng, producer: kafkatest.NewProducer(t, k.brokers),
		state: map[string]string{}, written: map[change]bool{}, last: map[string]string{}, strays: map[string]bool{},
	}
	if avro {
		o.registry = serveRegistry(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_ = json.NewEncoder(w).Encode(map[string]string{"schema": orderSchema})
		}))
	}
	return o
}

const orderSchema = `{"type":"record","name":"Order","fields":[{"name":"customer","type":"long"},{"name":"n","type":"long"}]}`

func (o *orders) configure(cfg *config.Config) {
	cfg.Mappings = []*bridge.Mapping{mine(o.t)}
	if o.registry != nil {
		cfg.Registry, cfg.Formats = o.registry, map[string]native.Format{"orders": native.FormatSchema}
	}
}

func mine(t *testing.T) *bridge.Mapping {
	m, err := bridge.ParseMapping("mine+state=orders:${value.customer}/${key}")
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// change writes or deletes n orders.
func (o *orders) change(n int) {
	records, customers := make([]*kafkatest.Record, n), make([]int64, n)
	for i := range records {
		key := fmt.Sprintf("%d/%d", o.rng.IntN(3), o.rng.IntN(30))
		records[i], customers[i] = &kafkatest.Record{Topic: "orders", Key: []byte(key)}, o.rng.Int64N(3)
		// Deleting a stray has a limit that docs/guarantees.md names, and a test of its own.
		if o.rng.IntN(3) > 0 || o.strays[key] {
			records[i].Value = orderJSON(customers[i], o.n+int64(i))
			if o.registry != nil {
				records[i].Value = written(1, binary.AppendVarint(binary.AppendVarint(nil, customers[i]), o.n+int64(i))...)
			}
		}
		delete(o.strays, key)
	}
	o.producer.Produce(records...)
	for i, r := range records {
		key, now, value := string(r.Key), "", ""
		if r.Value != nil {
			now, value = fmt.Sprintf("/mine/%d/%s", customers[i], key), string(orderJSON(customers[i], o.n+int64(i)))
		}
		was := o.last[key]
		if was != "" && was != now {
			o.expect(was, "")
		}
		if o.last[key] = now; value != "" {
			o.expect(now, value)
		}
		o.expect("/orders/"+key, value)
	}
	o.n += int64(n)
}

func orderJSON(customer, n int64) []byte {
	return fmt.Appendf(nil, `{"customer":%d,"n":%d}`, customer, n)
}

func (o *orders) expect(subject, value string) {
	o.changes, o.written[change{subject, value}] = append(o.changes, change{subject, value}), true
	if o.state[subject] = value; value == "" {
		delete(o.state, subject)
	}
}

func (o *orders) grow(partitions int) {
	time.Sleep(time.Second) // the order of changes in different partitions is not defined
	if err := kafkatest.Admin(o.k.brokers).AddPartitions(o.t.Context(), "orders", partitions); err != nil {
		o.t.Fatal(err)
	}
	o.producer = kafkatest.NewProducer(o.t, o.k.brokers)
	for key := range o.last {
		o.strays[key] = true
	}
}

func (o *orders) createAgain(configs map[string]string) {
	if err := kafkatest.Admin(o.k.brokers).DeleteTopic(o.t.Context(), "orders"); err != nil {
		o.t.Fatal(err)
	}
	o.k.create(o.t, "orders", 2, configs)
	o.producer = kafkatest.NewProducer(o.t, o.k.brokers) // the old one would write to the old topic
	clear(o.state)
	clear(o.last)
}

// compareChanges checks that clients got each change since the last call, once and in order.
func (o *orders) compareChanges(clients ...*stateClient) {
	for _, sc := range clients {
		o.compareChangesOf(sc)
	}
	o.changes = nil
}

func (o *orders) compareChangesOf(sc *stateClient) {
	want, got, missing := map[string][]string{}, map[string][]string{}, 0
	for _, c := range o.changes {
		if sc.wants(c.subject) {
			want[c.subject], missing = append(want[c.subject], c.value), missing+1
		}
	}
	for end := time.Now().Add(waitTime); missing > 0 && time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		for _, c := range sc.takeChanges() {
			got[c.subject], missing = append(got[c.subject], c.value), missing-1
		}
	}
	for _, subject := range slices.Concat(slices.Collect(maps.Keys(want)), slices.Collect(maps.Keys(got))) {
		if !slices.Equal(got[subject], want[subject]) {
			o.t.Fatalf("the changes of %s were\n%q, want\n%q", subject, got[subject], want[subject])
		}
	}
}
