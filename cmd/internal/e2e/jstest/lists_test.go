package jstest

import (
	"encoding/json"
	"testing"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// Lists with pages, filters and a store are what was published, on whichever node they continue. A
// second start loads only what has changed.
func TestListsOnRealNodes(t *testing.T) {
	dir := install(t)
	kafka := kafkatest.Fake(t)
	if err := kafkatest.Admin(kafka.Brokers()).CreateTopic(t.Context(), "orders", 3, 1, map[string]string{"cleanup.policy": "compact"}); err != nil {
		t.Fatal(err)
	}
	nodes, err := json.Marshal(startNodes(t, kafka.Brokers(), "orders", "orders"))
	if err != nil {
		t.Fatal(err)
	}
	var bytes struct{ First, Second int }
	if err := json.NewDecoder(start(t, dir, "lists.js", string(nodes)).out).Decode(&bytes); err != nil {
		t.Fatal(err)
	}
	if t.Logf("1,000 rows: %d bytes at the first start, %d after 10 changes", bytes.First, bytes.Second); bytes.Second*20 > bytes.First {
		t.Error("the second start must load only the changes")
	}
}
