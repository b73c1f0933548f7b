package rowfile

import (
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/tidewire/tidewire/bridge/port"
)

// debeziumRow returns a change event as Debezium writes it, including the table's schema. It also returns the JSON of
// the table row alone.
func debeziumRow(table string, at port.Offset) (_ port.Record, row string) {
	r := rand.New(rand.NewPCG(uint64(at), 9))
	uuid := func() string {
		return fmt.Sprintf("%08x-%04x-%04x-%04x-%012x", r.Uint32(), r.IntN(1<<16), r.IntN(1<<16), r.IntN(1<<16), r.Int64N(1<<48))
	}
	fields := func(names string) string {
		var all []string
		for i, name := range strings.Fields(names) {
			all = append(all, fmt.Sprintf(`{"type":%q,"optional":%t,"field":%q}`, []string{"string", "int64", "int32"}[i%3], i%2 == 0, name))
		}
		return strings.Join(all, ",")
	}
	columns := fields("id customer state total currency city street zip created note " + table)
	schema := fmt.Sprintf(`{"type":"struct","fields":[{"type":"struct","fields":[%s],"name":"shop.%s.Value","field":"before"},`+
		`{"type":"struct","fields":[%[1]s],"name":"shop.%[2]s.Value","field":"after"},{"type":"struct","fields":[%s],"field":"source"},%s]}`,
		columns, table, fields("version connector name ts_ms snapshot db sequence ts_us ts_ns schema table txId lsn xmin"), fields("op ts_ms ts_us ts_ns"))
	id, now := uuid(), 1_700_000_000_000+int64(at)*977
	row = fmt.Sprintf(`{"id":%q,"customer":%q,"state":"paid","total":%d,"currency":"EUR","city":"Town %d","street":"Long Road %d","zip":"%05d","created":%d,"note":""}`,
		id, uuid(), r.IntN(1e5), r.IntN(100), r.IntN(500), r.IntN(1e5), now)
	value := fmt.Sprintf(`{"schema":%s,"payload":{"before":null,"after":%s,"source":{"version":"3.2.0.Final","connector":"postgresql","name":"shop",`+
		`"ts_ms":%d,"snapshot":"false","db":"shop","ts_us":%[3]d123,"ts_ns":%[3]d123000,"schema":"public","table":%q,"txId":%d,"lsn":%d,"xmin":null},`+
		`"op":"c","ts_ms":%[7]d,"ts_us":%[7]d456,"ts_ns":%[7]d456789}}`, schema, row, now, table, 700+at, 24_000_000+at*312, now+r.Int64N(500))
	return port.Record{Offset: at, Timestamp: now, Key: fmt.Appendf(nil, `{"id":%q}`, id), Value: []byte(value)}, row
}

// debeziumBatch returns change events for the offsets [from, next) of partition 0.
func debeziumBatch(table string, from, next port.Offset) Batch {
	batch := Batch{From: from, To: Checkpoint{Next: next}}
	for at := from; at < next; at++ {
		r, _ := debeziumRow(table, at)
		batch.Records = append(batch.Records, r)
	}
	return batch
}
