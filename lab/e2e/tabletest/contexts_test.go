package tabletest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"syscall"
	"testing"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// The id 7 means four schemas: one in each context of the registry. Nodes used to ask without the
// subject, and decoded all topics with the schema of the default context.
func TestRegistryWithContexts(t *testing.T) {
	s := newShop(t)
	record := func(name, field string) string {
		return fmt.Sprintf(`{"type":"record","name":%q,"fields":[{"name":%q,"type":"int"}]}`, name, field)
	}
	registry := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		schema, ok := map[string]string{
			"":             record("Sensor", "degrees"),
			"orders-key":   `{"type":"record","name":"Key","fields":[{"name":"day","type":{"type":"int","connect.name":"io.debezium.time.Date"}}]}`,
			"orders-value": record("Order", "total"),
			"events-value": "[" + record("Paid", "id") + "," + record("Cancelled", "id") + "]",
		}[q.URL.Query().Get("subject")]
		if !ok || q.URL.Path != "/schemas/ids/7" { // as for sensors, whose subject has another name
			http.Error(w, `{"error_code":40403,"message":"Schema not found"}`, http.StatusNotFound)
			return
		}
		_ = json.NewEncoder(w).Encode(map[string]string{"schema": schema})
	}))
	defer registry.Close()
	for _, topic := range []string{"events", "sensors"} {
		if err := kafkatest.Admin(s.brokers).CreateTopic(t.Context(), topic, 1, 1, compacted); err != nil {
			t.Fatal(err)
		}
	}
	want, event := rows{}, `{"id":%d}`
	write := func(n byte) rows {
		const id = "\x00\x00\x00\x00\x07"
		key := []byte{'0' + n}
		s.producer.Produce(&kafkatest.Record{Topic: "orders", Key: append([]byte(id), 2*n), Value: append([]byte(id), 2*n)},
			&kafkatest.Record{Topic: "events", Key: key, Value: append([]byte(id), 2, 2*n)},
			&kafkatest.Record{Topic: "sensors", Key: key, Value: append([]byte(id), 2*n)})
		for n := range n + 1 {
			want[fmt.Sprint("/orders/1970-01-0", n+1)] = fmt.Sprintf(`{"total":%d}`, n)
			want[fmt.Sprint("/events/", n)], want[fmt.Sprint("/sensors/", n)] = fmt.Sprintf(event, n), fmt.Sprintf(`{"degrees":%d}`, n)
		}
		return want
	}
	write(0)
	node := nodetest.Start(t, 1, s.brokers, "orders,events,sensors", "TIDEWIRE_GROUPS=1",
		"TIDEWIRE_KAFKA_FORMATS=orders=debezium,events=schema,sensors=schema", "TIDEWIRE_SCHEMA_REGISTRY="+registry.URL)[0]
	apps := openApps(t, node.Client, []view{{subject: "/orders/*"}, {subject: "/events/*"}, {subject: "/sensors/*"}}, want)
	apps.after(t, "new records", func() rows { return write(1) })
	apps.after(t, "a restart with named unions, and without the registry", func() rows {
		node.End(syscall.SIGTERM)
		registry.Close()
		node.Env, event = append(node.Env, "TIDEWIRE_SCHEMA_UNIONS=named"), `{"@type":"Cancelled","id":%d}`
		node.Start(t)
		return write(2)
	})
}
