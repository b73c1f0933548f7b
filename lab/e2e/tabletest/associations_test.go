package tabletest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// Two Kafka clusters have a topic orders, each with the schema id 1 in its own context. The embedded one is kfake.
func TestRegistryWithAssociations(t *testing.T) {
	s := newShop(t)
	registry := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		if cluster, ok := strings.CutPrefix(q.URL.Path, "/associations/resources/"); ok {
			part := q.URL.Query().Get("associationType")
			if cluster != "kfake/orders" {
				fmt.Fprintf(w, `[{"subject":":.another:orders-%s"},`, part)
			} else {
				fmt.Fprint(w, "[")
			}
			fmt.Fprintf(w, `{"subject":":.kfake:orders-%s"}]`, part)
			return
		}
		const record = `{"type":"record","name":"Order","fields":[{"name":%q,"type":"int"},{"name":%q,"type":"int"}]}`
		schema := fmt.Sprintf(record, "total", "customer")
		switch q.URL.Query().Get("subject") {
		case ":.kfake:orders-value":
			schema = fmt.Sprintf(record, "customer", "total")
		case ":.kfake:orders-key":
			schema = `"int"`
		}
		_ = json.NewEncoder(w).Encode(map[string]string{"schema": schema})
	}))
	defer registry.Close()
	want := rows{}
	write := func(id byte) rows {
		s.producer.Produce(&kafkatest.Record{Topic: "orders", Key: []byte{0, 0, 0, 0, 1, 2 * id}, Value: []byte{0, 0, 0, 0, 1, 2 * 42, 2 * 5}})
		want[fmt.Sprint("/mine/42/", id)] = `{"customer":42,"total":5}`
		return want
	}
	write(1)
	node := nodetest.Start(t, 1, s.brokers, "orders", "TIDEWIRE_GROUPS=1", "TIDEWIRE_SCHEMA_REGISTRY="+registry.URL,
		"TIDEWIRE_KAFKA_FORMATS=orders=schema,orders/key=schema", "TIDEWIRE_SUBJECTS=mine+state=orders:${value.customer}/${key}")[0]
	apps := openApps(t, node.Client, []view{{subject: "/mine/42/*"}, {subject: "/mine/5/*"}}, want)
	apps.after(t, "a new record", func() rows { return write(2) })
}
