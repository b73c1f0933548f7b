package registrytest

import (
	"encoding/json"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// Java writes the records of testJava without a registry. Clients get the same JSON, and Java reads what they publish.
func TestSchemaFilesWithJava(t *testing.T) {
	installed(t)
	kafka := kafkatest.Shared(t, "4")
	folder, err := filepath.Abs(filepath.Dir(runner))
	if err != nil {
		t.Fatal(err)
	}
	descriptors := filepath.Join(t.TempDir(), "shop.binpb")
	if out, err := exec.CommandContext(t.Context(), runner, "describe", descriptors).CombinedOutput(); err != nil {
		t.Fatalf("protoc: %v: %s", err, out)
	}
	for _, avro := range []string{"avro", "avro-single-object"} {
		t.Run(avro, func(t *testing.T) {
			orders, payments := kafkatest.Topic(t), kafkatest.Topic(t)
			kafka.CreateTopic(orders, 1, nil)
			kafka.CreateTopic(payments, 1, nil)
			start := func(files, formats string, topics ...string) *watcher {
				nodes := nodetest.Start(t, 1, kafka.Brokers(), strings.Join(topics, ","), "TIDEWIRE_GROUPS=1", "TIDEWIRE_SCHEMA_FILES="+files, "TIDEWIRE_KAFKA_FORMATS="+formats)
				return watch(t, nodetest.Addresses(nodes), topics...)
			}
			ofPayments := payments + "=protobuf:shop.Payment"
			w := start(folder, ofPayments+","+payments+"/key="+avro+":id.avsc,"+orders+"="+avro+":shop.Order", orders, payments)
			described := start(descriptors, ofPayments, payments)

			company(t, "write", avro, kafka, orders, payments)
			wantSeen(t, []*watcher{w}, orders, wantOrders)
			wantSeen(t, []*watcher{w}, payments, wantPayments[:2])
			eventually(t, "the node with the descriptor set has the records", func() bool { return len(described.of(payments, 0)) == 2 })
			for i, got := range described.of(payments, 0) {
				if want := w.of(payments, 0)[i].value; got.value != want {
					t.Errorf("with a descriptor set: %s, want %s", got.value, want)
				}
			}

			for subject, value := range map[string]string{
				"/" + orders + "/o5":  publishedOrder,
				"/" + payments + "/5": `{"id":"9007199254740993","amount":{"currency":"CHF","cents":-5},"at":"1970-01-01T00:00:01Z"}`,
			} {
				if _, err := w.client.Publish(t.Context(), subject, tidewire.Message{Value: tidewire.JSON(json.RawMessage(value))}); err != nil {
					t.Fatalf("publish to %s: %v", subject, err)
				}
			}
			read := company(t, "read", avro, kafka, orders, payments)
			if want := []string{publishedOrderInJava, `5 id: 9007199254740993 amount { currency: "CHF" cents: -5 } at { seconds: 1 }`}; !slices.Equal(read, want) {
				t.Errorf("Java reads\n%q, want\n%q", read, want)
			}
		})
	}
}
