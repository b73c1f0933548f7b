package registrytest

import (
	"encoding/json"
	"os/exec"
	"strings"
	"testing"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// company runs Company.java, and returns the lines that it printed.
func company(t *testing.T, does, registry string, kafka *kafkatest.Cluster, orders, payments string) []string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), runner, does, registry, strings.Join(kafka.Brokers(), ","), orders, payments)
	var errs strings.Builder
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", does, err, errs.String())
	}
	return strings.Split(strings.TrimSpace(string(out)), "\n")
}

// What clients get of the records that Company.java writes.
var (
	wantOrders = []string{
		`o1 {"id":1,"customer":{"number":9007199254740993,"name":"Ann \"A\" Müller","card":null},"total":"1234567890.10","state":"NEW","due":null,` +
			`"at":"2023-11-14T22:13:20.007Z","lines":[],"source":null}`,
		`o2 {"id":2,"customer":{"number":-1,"name":"","card":"123e4567-e89b-12d3-a456-426614174000"},"total":"-0.05","state":"PAID","due":"2024-02-29",` +
			`"at":"1969-12-31T23:59:59.999Z","lines":[{"sku":"a","count":1},{"sku":"b","count":7}],` +
			`"source":{"number":9007199254740993,"name":"Ann \"A\" Müller","card":null}}`,
		`o3 {"id":3,"currency":"EUR","customer":{"number":-1,"name":"","card":"123e4567-e89b-12d3-a456-426614174000"},"total":"0.00","state":"NEW",` +
			`"at":"2023-11-14T22:13:20.007Z","lines":[]}`,
		`o4 {"id":4,"customer":{"number":-1,"name":"","card":"123e4567-e89b-12d3-a456-426614174000"},"total":"9.99","state":"NEW","due":null,` +
			`"at":"2023-11-14T22:13:20.007Z","lines":[],"source":42}`,
		`o1 null`,
	}
	wantPayments = []string{
		`1 {"id":"1","amount":{"currency":"EUR","cents":"9007199254740993"},"method":"CARD","customer":"Ann","at":"2023-11-14T22:13:20.007Z",` +
			`"tags":{"a":"b"},"refunds":[{"payment":"1"}]}`,
		`2 {"id":"0","method":"UNKNOWN","companyNumber":"0","tags":{},"note":"","refunds":[]}`,
		`1 {"payment":"1","amount":{"currency":"EUR","cents":"9007199254740993"}}`,
	}
)

const (
	publishedOrder       = `{"id":5,"customer":{"number":9007199254740993,"name":"Zoë"},"total":"12.50","at":"2024-01-01T00:00:00.001Z","lines":[{"sku":"c"}]}`
	publishedOrderInJava = `o5 {"id": 5, "currency": "EUR", "customer": {"number": 9007199254740993, "name": "Zoë", "card": null}, "total": 12.50, "state": "NEW", "at": "2024-01-01T00:00:00.001Z", "lines": [{"sku": "c", "count": 1}]}`
)

// Values that Java's libraries have encoded reach the clients of all nodes as the same JSON. Java
// can decode what a client publishes.
func testJava(t *testing.T, r *aRegistry, kafka *kafkatest.Cluster, nodes []string, orders, payments string) {
	var watchers []*watcher
	for _, n := range nodes {
		watchers = append(watchers, watch(t, []string{n}, orders, payments))
	}
	company(t, "write", r.prefetch(t, kafka), kafka, orders, payments)
	wantSeen(t, watchers, orders, wantOrders)
	wantSeen(t, watchers, payments, wantPayments)

	publish := func(subject, value string) error {
		_, err := watchers[2].client.Publish(t.Context(), subject, tidewire.Message{Value: tidewire.JSON(json.RawMessage(value))})
		return err
	}
	for subject, value := range map[string]string{
		"/" + orders + "/o5":  publishedOrder,
		"/" + payments + "/5": `{"payment":"9007199254740993","amount":{"currency":"CHF","cents":-5}}`,
	} {
		if err := publish(subject, value); err != nil {
			t.Fatalf("publish to %s: %v", subject, err)
		}
	}
	if err := publish("/"+orders+"/o6", `{"id":6,"customer":{"number":1,"name":"x"},"total":"1.005","at":"2024-01-01T00:00:00Z"}`); err == nil || !strings.Contains(err.Error(), "total") {
		t.Errorf("an amount with three digits after the point: %v", err)
	}
	wantSeen(t, watchers, orders, append(wantOrders[:len(wantOrders):len(wantOrders)],
		`o5 {"id":5,"currency":"EUR","customer":{"number":9007199254740993,"name":"Zoë","card":null},"total":"12.50","state":"NEW","at":"2024-01-01T00:00:00.001Z","lines":[{"sku":"c","count":1}]}`))
	read := strings.Join(company(t, "read", r.url, kafka, orders, payments), "\n")
	for _, want := range []string{
		publishedOrderInJava,
		`5 payment: 9007199254740993 amount { currency: "CHF" cents: -5 }`,
	} {
		if !strings.Contains(read, want) {
			t.Errorf("Java reads\n%s\nwant\n%s", read, want)
		}
	}
}

func wantSeen(t *testing.T, watchers []*watcher, topic string, want []string) {
	t.Helper()
	for i, w := range watchers {
		eventually(t, "all records are there", func() bool { return len(w.of(topic, 0)) >= len(want) })
		for k, s := range w.of(topic, 0) {
			if got := s.key + " " + s.value; k >= len(want) || got != want[k] {
				t.Errorf("node %d, record %d:\n%s, want\n%s", i+1, k, got, want[min(k, len(want)-1)])
			}
		}
	}
}
