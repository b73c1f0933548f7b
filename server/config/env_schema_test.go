package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestSettingsOfTheRegistry(t *testing.T) {
	type set = map[string]string
	const formats, registry = "TIDEWIRE_KAFKA_FORMATS", "TIDEWIRE_SCHEMA_REGISTRY"
	allRefused(t, "", "", []refused{
		{set{formats: "orders=schema"}, []string{registry, "address"}},
		{set{formats: "orders/key=schema"}, []string{registry, "address"}},
		{set{formats: "orders/key=json"}, []string{formats, "topic/key=schema"}},
		{set{formats: "orders=schema:x"}, []string{formats, "schema:17"}},
		{set{formats: "orders=text:17"}, []string{formats, "schema:17"}},
		{set{formats: "/key=schema"}, []string{formats, "topic/key=schema"}},
		{set{"TIDEWIRE_SUBJECTS": "mine=prices:${key}", formats: "mine/key=schema", registry: "http://r"}, []string{formats, "prices/key=schema"}},
		{set{registry: "http://registry:8081"}, []string{registry, formats + "=orders=schema"}},
		{set{formats: "orders=schema", registry: "registry:8081"}, []string{registry, "https://"}},
		{set{formats: "orders=schema", registry: "http://key:s3cret@registry:8081"}, []string{registry, registry + "_USERNAME"}},
		{set{formats: "orders=schema", registry: "http://r", registry + "_USERNAME": "key"}, []string{registry + "_USERNAME", registry + "_PASSWORD"}},
		{set{formats: "orders=schema", registry: "http://r", registry + "_TOKEN": "t", registry + "_USERNAME": "key", registry + "_PASSWORD": "s"}, []string{registry + "_TOKEN", "one of them"}},
		{set{"TIDEWIRE_SUBJECTS": "mine=orders"}, []string{"TIDEWIRE_SUBJECTS", "${value.customerId}"}},
		{set{"TIDEWIRE_SUBJECTS": "mine+state=prices:${value.a}"}, []string{"TIDEWIRE_SUBJECTS", "ends in /${key}"}},
		{set{"TIDEWIRE_SUBJECTS": "mine+state=prices:${value.a}/${key}", "TIDEWIRE_STATE": "off"}, []string{"TIDEWIRE_SUBJECTS", "TIDEWIRE_STATE is off"}},
		{set{"TIDEWIRE_STATE": "orders,"}, []string{"TIDEWIRE_STATE", "last comma"}},
		{set{"TIDEWIRE_SUBJECTS": "mine=orders:${key}"}, []string{"TIDEWIRE_SUBJECTS", "add orders to TIDEWIRE_KAFKA_TOPICS"}},
		{set{"TIDEWIRE_SUBJECTS": "mine=prices:${key},mine=prices:${value.a}"}, []string{"TIDEWIRE_SUBJECTS", "twice"}},
		{set{"TIDEWIRE_SUBJECTS": "mine=prices:${key},yours=mine:${value.a}"}, []string{"TIDEWIRE_SUBJECTS", "use the source topic"}},
		{set{"TIDEWIRE_SUBJECTS": "yours=mine:${value.a},mine=prices:${key}", "TIDEWIRE_KAFKA_TOPICS": "/.*/"}, []string{"TIDEWIRE_SUBJECTS", "use the source topic"}},
		{set{"TIDEWIRE_SUBJECTS": "mine=prices:${key}", formats: "mine=schema", registry: "http://r"}, []string{formats, "prices=schema"}},
		{set{registry + "_USERNAME": "key"}, []string{registry + "_USERNAME", "without"}},
	})
	setEnv(t, set{"TIDEWIRE_NODE_ID": "n1", "TIDEWIRE_KAFKA_BROKERS": "k:9092", "TIDEWIRE_KAFKA_TOPICS": "orders", formats: "orders=schema: 17, orders/key=schema:4", registry: "http://r.example:8081/, https://other.example",
		registry + "_USERNAME": "key", registry + "_PASSWORD": "s3cret"})
	c, err := FromEnv()
	if err != nil || len(c.Registry.URLs) != 2 || c.Registry.URLs[0] != "http://r.example:8081" || !c.SchemaTopics()["orders"] || !c.SchemaKeys["orders"] || c.Registry.Pinned["orders-value"] != 17 || c.Registry.Pinned["orders-key"] != 4 {
		t.Fatalf("%+v %v", c.Registry, err)
	}
	if !strings.Contains(fmt.Sprint(c.Exposures()), "schema registry at http://r.example:8081") {
		t.Error("no warning says that the password is sent unencrypted")
	}
}
