package bench

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"
)

// changes makes the records of the scenario peer-table: updates of orders as Debezium writes them with the
// manual's recipe for PostgreSQL. Key and value are JSON with a schema, and the value has the old row too.
// Each key of the feed is a customer with ordersEach rows.
type changes struct {
	customers int
	keyStart  string // all before the row's id
	start     string // all of a value before the old row
}

// tableSettings returns the variables with which nodes give each customer their rows, without some columns.
func tableSettings(topic string) []string {
	return []string{
		"TIDEWIRE_KAFKA_FORMATS=" + topic + "=debezium",
		"TIDEWIRE_SUBJECTS=" + mappedTopic + "+state=" + topic + ":${value.customer}/${key}",
		"TIDEWIRE_FIELDS=" + mappedTopic + "=t|n|id|customer|state|total|created",
	}
}

// A column is a field in a schema of Kafka Connect.
type column struct {
	Type     string   `json:"type"`
	Fields   []column `json:"fields,omitempty"`
	Optional bool     `json:"optional"`
	Name     string   `json:"name,omitempty"`
	Field    string   `json:"field,omitempty"`
}

// columnsOf parses "field:type" or "field:type:name", separated by spaces.
func columnsOf(list string) (all []column) {
	for c := range strings.FieldsSeq(list) {
		parts := strings.Split(c+":", ":")
		all = append(all, column{Field: parts[0], Type: parts[1], Name: parts[2], Optional: true})
	}
	return all
}

func newChanges(customers int) *changes {
	id := columnsOf("id:string:io.debezium.data.Uuid")
	row := columnsOf("t:int64 n:string id:string:io.debezium.data.Uuid customer:string state:string total:int64 currency:string " +
		"street:string city:string note:string created:int64:io.debezium.time.MicroTimestamp")
	source := columnsOf("version:string connector:string name:string ts_ms:int64 snapshot:string:io.debezium.data.Enum db:string " +
		"sequence:string ts_us:int64 ts_ns:int64 schema:string table:string txId:int64 lsn:int64 xmin:int64")
	envelope := append([]column{
		{"struct", row, true, "shop.public.orders.Value", "before"},
		{"struct", row, true, "shop.public.orders.Value", "after"},
		{"struct", source, false, "io.debezium.connector.postgresql.Source", "source"},
		{"struct", columnsOf("id:string total_order:int64 data_collection_order:int64"), true, "event.block", "transaction"},
	}, columnsOf("op:string ts_ms:int64 ts_us:int64 ts_ns:int64")...)
	start := func(name string, fields []column) string {
		schema, _ := json.Marshal(column{Type: "struct", Fields: fields, Name: name}) // cannot fail
		return `{"schema":` + string(schema) + `,"payload":`
	}
	return &changes{customers, start("shop.public.orders.Key", id) + `{"id":"`, start("shop.public.orders.Envelope", envelope) + `{"before":`}
}

// record returns a customer's change with the number count. Both rows begin as appendValue's values do.
func (c *changes) record(customer int, count uint64, now int64) (key, value []byte) {
	id := appendUUID(nil, 2, int(count%ordersEach)*c.customers+customer)
	key = append(append([]byte(c.keyStart), id...), `"}}`...)
	row := appendValue(make([]byte, 0, 300), now, count, MinSize)
	row = fmt.Appendf(row[:len(row)-len(`"p":""}`)], `"id":"%s","customer":"%s","state":"paid","total":%d,"currency":"EUR",`+
		`"street":"Long Road %d","city":"Town","note":null,"created":1700000000000000}`, id, keyName(customer), count*7%10000, customer)
	value = append(append(make([]byte, 0, len(c.start)+1200), c.start...), row...)
	value = append(append(value, `,"after":`...), row...)
	ms, us := now/int64(time.Millisecond), now/int64(time.Microsecond)
	return key, fmt.Appendf(value, `,"source":{"version":"3.3.0.Final","connector":"postgresql","name":"shop","ts_ms":%[1]d,"snapshot":"false","db":"shop",`+
		`"sequence":"[\"%[4]d\",\"%[4]d\"]","ts_us":%[2]d,"ts_ns":%[3]d,"schema":"public","table":"orders","txId":%[4]d,"lsn":%[4]d,"xmin":null},`+
		`"transaction":null,"op":"u","ts_ms":%[1]d,"ts_us":%[2]d,"ts_ns":%[3]d}}`, ms, us, now, us%1e9)
}
