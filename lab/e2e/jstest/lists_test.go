package jstest

import (
	"encoding/json"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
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

// A row that moves in a sorted mapping is a null and a record. Snapshots that fell between the two lacked it,
// and a page that overtook the null had it twice.
func TestMovingRowsAreInEachSnapshotOnce(t *testing.T) {
	dir := install(t)
	link(t, dir, "@tanstack")
	kafka := kafkatest.Fake(t)
	if err := kafkatest.Admin(kafka.Brokers()).CreateTopic(t.Context(), "tickets", 3, 1, map[string]string{"cleanup.policy": "compact"}); err != nil {
		t.Fatal(err)
	}
	queue, err := bridge.ParseMapping("queue+state=tickets:${teams[*]}/${priority[desc]}/${key}")
	if err != nil {
		t.Fatal(err)
	}
	node := nodetest.Serve(t, 1, kafka.Brokers(), "tickets", func(c *config.Config) {
		c.PublishTopics = nodetest.Selectors(t, "tickets")
		c.Mappings = []*bridge.Mapping{queue}
	})[0]
	var snapshots int
	if err := json.NewDecoder(start(t, dir, "moves.js", node.Addr()).out).Decode(&snapshots); err != nil {
		t.Fatal(err)
	}
	t.Logf("%d snapshots", snapshots)
}
