package main

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// Each user lacks one thing, and check --kafka names that alone.
func TestCheckKafka(t *testing.T) {
	allow := func(kind kmsg.ACLResourceType, name string, op kmsg.ACLOperation) kfake.ACL {
		return kfake.ACL{Resource: kind, Name: name, Pattern: kmsg.ACLResourcePatternTypeLiteral, Operation: op, Allow: true}
	}
	const topic = kmsg.ACLResourceTypeTopic
	needed := map[string]kfake.ACL{
		"read": allow(topic, "orders", kmsg.ACLOperationRead), "settings": allow(topic, "orders", kmsg.ACLOperationDescribeConfigs),
		"write": allow(topic, "chat", kmsg.ACLOperationWrite), "group": allow(kmsg.ACLResourceTypeGroup, "tidewire", kmsg.ACLOperationRead),
	}
	opts := []kfake.Opt{kfake.NumBrokers(2), kfake.SeedTopics(2, "orders", "chat", "hidden"), kfake.EnableSASL(), kfake.EnableACLs()}
	for _, lacks := range []string{"nothing", "read", "settings", "write", "group"} {
		acls := []kfake.ACL{allow(topic, "orders", kmsg.ACLOperationDescribe), allow(topic, "chat", kmsg.ACLOperationDescribe), allow(topic, "ordres", kmsg.ACLOperationDescribe)}
		for name, acl := range needed {
			if name != lacks {
				acls = append(acls, acl)
			}
		}
		opts = append(opts, kfake.User("PLAIN", "lacks-"+lacks, "planted", acls...))
	}
	kafka := kafkatest.Fake(t, opts...)
	type set = map[string]string
	for name, tc := range map[string]struct {
		set  set
		code int
		want string
	}{
		"all is well":    {nil, exitOK, "Topics found: 2"},
		"wrong password": {set{"KAFKA_SASL_PASSWORD": "planted2"}, exitFailure, "MISSING login"},
		"no login":       {set{"KAFKA_SASL_MECHANISM": "", "KAFKA_SASL_USERNAME": "", "KAFKA_SASL_PASSWORD": ""}, exitFailure, "TIDEWIRE_KAFKA_SASL_MECHANISM"},
		"no Kafka":       {set{"KAFKA_BROKERS": kafkatest.Address(t)}, exitFailure, "MISSING login cannot connect"},
		"misspelt topic": {set{"KAFKA_TOPICS": "ordres"}, exitFailure, "Kafka has no topic ordres"},
		"hidden topic":   {set{"KAFKA_TOPICS": "hidden"}, exitFailure, "may not see a topic hidden"},
		"no Read":        {set{"KAFKA_SASL_USERNAME": "lacks-read"}, exitFailure, "topic orders give the Kafka user the permission Read"},
		"no Write":       {set{"KAFKA_SASL_USERNAME": "lacks-write"}, exitFailure, "topic chat give the Kafka user the permission Write"},
		"no group":       {set{"KAFKA_SASL_USERNAME": "lacks-group"}, exitFailure, "group tidewire give the Kafka user the permission Read"},
		"no settings":    {set{"KAFKA_SASL_USERNAME": "lacks-settings"}, exitFaults, "WARNING topic orders clients get no state"},
		"no audit topic": {set{"AUDIT": "topic:hidden"}, exitFaults, "WARNING topic hidden Kafka does not list the topic of TIDEWIRE_AUDIT"},
		"state by name":  {set{"KAFKA_SASL_USERNAME": "lacks-settings", "STATE": "orders"}, exitOK, "Topics found: 2"},
	} {
		t.Run(name, func(t *testing.T) {
			for _, v := range config.Variables() {
				t.Setenv(v.Name, "")
			}
			all := set{"LISTEN": "127.0.0.1:0", "KAFKA_BROKERS": kafka.Brokers()[0], "KAFKA_TOPICS": "orders", "KAFKA_PUBLISH_TOPICS": "chat",
				"KAFKA_SASL_MECHANISM": "PLAIN", "KAFKA_SASL_USERNAME": "lacks-nothing", "KAFKA_SASL_PASSWORD": "planted"}
			maps.Copy(all, tc.set)
			for k, v := range all {
				t.Setenv("TIDEWIRE_"+k, v)
			}
			var out strings.Builder
			code := run([]string{"check", "--kafka", "--strict"}, &out, &out)
			text := strings.Join(strings.Fields(out.String()), " ")
			findings := strings.Count(text, "MISSING") + strings.Count(text, "WARNING")
			if code != tc.code || !strings.Contains(text, tc.want) || findings != min(tc.code, 1) || strings.Contains(text, "planted") {
				t.Errorf("exit code %d, want %d and %q in\n%s", code, tc.code, tc.want, &out)
			}
		})
	}
}

func TestCheckShowsWhatAppsGet(t *testing.T) {
	kafka := kafkatest.Fake(t, kfake.SeedTopics(3, "avro", "long", "empty", "ids", "few"))
	if err := kafkatest.Admin(kafka.Brokers()).CreateTopic(t.Context(), "orders", 3, 1, map[string]string{"cleanup.policy": "compact"}); err != nil {
		t.Fatal(err)
	}
	var records []*kafkatest.Record
	write := func(topic, key, value string) {
		records = append(records, &kafkatest.Record{Topic: topic, Partition: 1, Key: []byte(key), Value: []byte(value)})
	}
	write("orders", `{"id":17}`, `{"op":"c","before":null,"after":{"id":17,"customer":null,"team":[]}}`)
	write("orders", `{"id":18}`, `{"op":"c","before":null,"after":{"id":18,"customer":42,"team":[7],"\u001b":"planted"}}`)
	write("orders", `{"id":19}`, `{"op":"d","before":{"id":19},"after":null}`)
	write("avro", "1", "\x00\x00\x00\x00\x07\x54")
	write("ids", "\x00\x00\x00\x00\x08\x02\x2a", `{}`)
	write("few", "\x00\x00\x00\x00\x08\x2a", `{}`)
	write("long", "first", `{"old":1}`)
	for range 1500 {
		write("long", "middle", `{}`)
	}
	write("long", "last", `{"new":1}`)
	kafkatest.NewManualProducer(t, kafka.Brokers()).Produce(records...)
	registry := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/schemas/ids/7":
			fmt.Fprintf(w, `{"schema":%q}`, `{"type":"record","name":"O","fields":[{"name":"customer","type":"int"}]}`)
		case r.URL.Path == "/schemas/ids/8":
			fmt.Fprintf(w, `{"schema":%q}`, `{"type":"bytes","logicalType":"decimal","precision":10}`)
		case r.URL.Path == "/associated/associations/resources/kfake/empty":
			fmt.Fprint(w, `[{"subject":":.own:rows"}]`)
		case r.URL.Path == "/associated/subjects/:.own:rows/versions/latest":
			fmt.Fprint(w, `{"id":1,"schema":"\"int\"","ruleSet":{"domainRules":[{"name":"positive","kind":"CONDITION","mode":"WRITE"}]}}`)
		case strings.HasPrefix(r.URL.Path, "/secretive/associations/"):
			w.WriteHeader(http.StatusForbidden)
		case strings.HasPrefix(r.URL.Path, "/locked/"):
			w.WriteHeader(http.StatusUnauthorized)
		case strings.HasPrefix(r.URL.Path, "/elsewhere/"):
			http.NotFound(w, r)
		default:
			http.Error(w, `{"error_code":40403,"message":"Schema not found"}`, http.StatusNotFound)
		}
	}))
	defer registry.Close()

	type set = map[string]string
	table := func(mapping, fields string) set {
		return set{"KAFKA_TOPICS": "orders", "KAFKA_FORMATS": "orders=debezium", "SUBJECTS": "mine+state=orders:" + mapping, "FIELDS": fields}
	}
	optional := func(mapping string) set {
		return set{"KAFKA_TOPICS": "orders", "KAFKA_FORMATS": "orders=debezium", "SUBJECTS": "mine+optional=orders:" + mapping}
	}
	avro := func(topic, path string) set {
		return set{"KAFKA_TOPICS": topic, "KAFKA_FORMATS": topic + "=schema", "SUBJECTS": "mine=" + topic + ":${customer}", "SCHEMA_REGISTRY": registry.URL + path}
	}
	published := func(more string) set {
		return set{
			"KAFKA_TOPICS": "long", "KAFKA_PUBLISH_TOPICS": "empty", "KAFKA_FORMATS": "empty=schema" + more,
			"SCHEMA_REGISTRY": registry.URL + "/associated",
		}
	}
	decimals := func(topic, more string) set {
		return set{"KAFKA_TOPICS": topic, "KAFKA_FORMATS": topic + "=connect" + more, "SCHEMA_REGISTRY": registry.URL}
	}
	for name, tc := range map[string]struct {
		set  set
		code int
		want string
	}{
		"an ambiguous decimal":  {decimals("ids", ""), exitFaults, "ids/decimal=with-length for Apicurio's"},
		"none is ambiguous yet": {decimals("few", ""), exitFaults, "few/decimal=without-length for Confluent's"},
		"with a length":         {decimals("ids", ",ids/decimal=with-length"), exitOK, "a subject: /ids/42"},
		"without a length":      {decimals("ids", ",ids/decimal=without-length"), exitOK, "a subject: /ids/554"},
		"a table":               {table("${team[*]}/${key}", "orders=id|team"), exitOK, "mapping mine rows: 2, unmapped: 1, tombstones: 1 a subject: /mine/7/18 fields: id, team 1 of 2"},
		"a null":                {table("${customer}/${key}", ""), exitFaults, "1 of 2 rows, the last at offset 0 of partition 1: value.customer is null"},
		"a null that is meant":  {optional("${customer}"), exitOK, "value.customer is null"},
		"optional, misspelt":    {optional("${client}"), exitFaults, "they lack value.client"},
		"a misspelt mapping":    {table("${client}/${key}", ""), exitFaults, "2 of 2 rows, the last at offset 1 of partition 1: they lack value.client"},
		"a sorted list":         {table("${customer[desc]}/${key}", ""), exitOK, "rows: 2, unmapped: 0"},
		"a misspelt sort field": {table("${client[desc]}/${key}", ""), exitFaults, "sorts mine by client, but no record of orders has had a value"},
		"a misspelt field":      {table("${key}", "orders=id|taem"), exitFaults, "taem: check the names"},
		"no format":             {set{"KAFKA_TOPICS": "orders"}, exitFaults, "add orders=debezium"},
		"envelopes on purpose":  {set{"KAFKA_TOPICS": "orders", "KAFKA_FORMATS": "orders=json"}, exitOK, "fields: op, before, after"},
		"a wrong format":        {set{"KAFKA_TOPICS": "avro", "KAFKA_FORMATS": "avro=debezium"}, exitFaults, "nothing of its content: the value: "},
		"both ends":             {set{"KAFKA_TOPICS": "long"}, exitOK, "rows: 1000, unmapped: 0, tombstones: 0 a subject: /long/last fields: old, new"},
		"a schema":              {avro("avro", ""), exitOK, "/mine/42 fields: customer"},
		"another registry":      {avro("avro", "/other"), exitFaults, "their values cannot be read"},
		"no registry":           {avro("empty", "/elsewhere"), exitFailure, "no schema registry answers"},
		"no login":              {avro("empty", "/locked"), exitFailure, "refuses the login"},

		"no associations for it": {avro("empty", "/secretive"), exitFailure, "pass GET /associations/resources/"},
		"a condition":            {published(""), exitFaults, `nothing can be published to this topic: the schema of :.own:rows has the rule "positive"`},
		"a waived condition":     {published(",empty/conditions=waive"), exitOK, "its values have the associated subject :.own:rows"},
	} {
		t.Run(name, func(t *testing.T) {
			for _, v := range config.Variables() {
				t.Setenv(v.Name, "")
			}
			t.Setenv("TIDEWIRE_LISTEN", "127.0.0.1:0")
			t.Setenv("TIDEWIRE_KAFKA_BROKERS", kafka.Brokers()[0])
			for k, v := range tc.set {
				t.Setenv("TIDEWIRE_"+k, v)
			}
			var out strings.Builder
			code := run([]string{"check", "--kafka", "--strict"}, &out, &out)
			text := strings.Join(strings.Fields(out.String()), " ")
			if code != tc.code || !strings.Contains(text, tc.want) || strings.Contains(text, "planted") || strings.Contains(text, "\x1b") {
				t.Errorf("exit code %d, want %d and %q in\n%s", code, tc.code, tc.want, &out)
			}
		})
	}
}
