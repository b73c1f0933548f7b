package tabletest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// documented returns a block of docs/debezium.md in a language: the first is number 0.
func documented(t *testing.T, language string, number int) string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/debezium.md")
	if err != nil {
		t.Fatal(err)
	}
	blocks := regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllSubmatch(page, -1)
	if len(blocks) <= number {
		t.Fatalf("docs/debezium.md has %d blocks of %s", len(blocks), language)
	}
	return string(blocks[number][1])
}

// A setup is a connector: that of the docs with other settings.
type setup struct {
	name     string
	settings map[string]string
	typed    bool // its records say which columns are dates and times
}

var setups = []setup{
	// Keys have their schema, so that with bigint they go to other partitions.
	{name: "docs", typed: true},
	// No tombstone follows a delete event.
	{name: "keys", typed: true, settings: map[string]string{"tombstones.on.delete": "false"}},
	{name: "rewrite", typed: true, settings: map[string]string{
		"transforms": "row", "transforms.row.type": "io.debezium.transforms.ExtractNewRecordState",
		"transforms.row.delete.tombstone.handling.mode": "rewrite", "transforms.row.replace.null.with.default": "false",
		"value.converter.decimal.format": "NUMERIC", "key.converter.schemas.enable": "false",
	}},
	{name: "bare", settings: map[string]string{
		"key.converter.schemas.enable":   "false",
		"value.converter.schemas.enable": "false", "decimal.handling.mode": "string", "time.precision.mode": "isostring",
	}},
	{name: "barerow", settings: map[string]string{
		"key.converter.schemas.enable":   "false",
		"value.converter.schemas.enable": "false", "decimal.handling.mode": "string", "time.precision.mode": "isostring",
		"transforms": "row", "transforms.row.type": "io.debezium.transforms.ExtractNewRecordState", "transforms.row.replace.null.with.default": "false",
	}},
}

const ordersTable = `CREATE TABLE orders (
	id int PRIMARY KEY, customer int NOT NULL, state text DEFAULT 'open', total numeric(10,2), rate numeric, paid boolean, letter text,
	due date, opens time, placed timestamp, changed timestamptz);
ALTER TABLE orders ALTER letter SET STORAGE EXTERNAL;
INSERT INTO orders VALUES
	(1, 42, 'open', 250, 0.0725, true, repeat('long ', 1000), '2023-11-14', '22:13:20.5', '2023-11-14 22:13:20.123456', '2023-11-14 23:13:20.5+01'),
	(2, 7, 'Grüße "x"', -0.05, 12345678901234567890.5, false, NULL, '1969-12-31', '00:00', '1901-01-01 00:00', '1969-12-31 23:59:59.999999Z');`

// ordersAsJSON lets PostgreSQL write the rows in the forms of docs/formats.md.
const ordersAsJSON = `SELECT to_jsonb(o) || jsonb_build_object('total', total::text, 'rate', rate::text,
	'opens', to_char(opens, 'HH24:MI:SS.US'), 'placed', coalesce(to_char(placed, 'YYYY-MM-DD"T"HH24:MI:SS.US'), placed::text),
	'changed', coalesce(to_char(changed, 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"'), changed::text)) FROM orders o`

func columnsOf(value []byte) (row map[string]any) {
	d := json.NewDecoder(bytes.NewReader(value))
	d.UseNumber()
	_ = d.Decode(&row) // what is not a row has no columns
	return row
}

// shape sorts a row's columns. It leaves out those that are null, because a new one is not in
// older records.
func (s setup) shape(value []byte) string {
	row := columnsOf(value)
	maps.DeleteFunc(row, func(name string, v any) bool {
		return v == nil || !s.typed && (name == "opens" || name == "placed" || name == "changed")
	})
	if due, ok := row["due"].(string); ok && !s.typed {
		row["due"] = strings.TrimSuffix(due, "Z") // of isostring
	}
	text, _ := json.Marshal(row)
	return strings.ReplaceAll(string(text), strings.Repeat("long ", 1000), "…")
}

// onlyOf returns what is wrong with a record for a customer's app.
func onlyOf(customer string) func(*tidewire.Record) string {
	return func(r *tidewire.Record) string {
		switch row := columnsOf(r.Data); {
		case len(r.Headers) > 0:
			return "it has headers"
		case !r.Null && (fmt.Sprint(row["customer"]) != customer || bytes.Count(r.Frame, []byte(`"customer"`)) != 1):
			return "it has more than the customer's row"
		}
		return ""
	}
}

func TestDebezium(t *testing.T) {
	installed(t)
	t.Parallel()
	kafka, unique := kafkatest.Shared(t, "4"), kafkatest.Topic(t)
	worker, db := startConnect(t, kafka.Brokers()), startPostgres(t)
	db.run(t, ordersTable+documented(t, "sql", 0)+documented(t, "sql", 1))

	topicOf := func(s setup) string { return unique + "-" + s.name + ".public.orders" }
	env, views := map[string][]string{}, []view(nil)
	for _, s := range setups {
		for line := range strings.Lines(documented(t, "sh", 0)) {
			name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
			env[name] = append(env[name], strings.NewReplacer("'", "", "shop.public.orders", topicOf(s), "my-orders", s.name).Replace(value))
		}
		views = append(views, view{"/" + topicOf(s) + "/*", s.shape, nil},
			view{"/" + s.name + "/42/*", s.shape, onlyOf("42")}, view{"/" + s.name + "/7/*", s.shape, onlyOf("7")})

		var settings map[string]string
		if err := json.Unmarshal([]byte(documented(t, "json", 0)), &settings); err != nil {
			t.Fatal(err)
		}
		// Addresses and names, then what the setup is about.
		maps.Copy(settings, map[string]string{"database.hostname": "127.0.0.1", "database.port": db.port, "topic.prefix": unique + "-" + s.name, "slot.name": s.name})
		maps.Copy(settings, s.settings)
		worker.must(t, "PUT", "/connectors/"+s.name+"/config", settings)
	}
	variables := []string{"TIDEWIRE_GROUPS=1"}
	for name, values := range env {
		variables = append(variables, name+"="+strings.Join(values, ","))
	}
	for _, s := range setups {
		awaitTopic(t, kafka.Brokers(), topicOf(s))
	}
	node := nodetest.Start(t, 1, kafka.Brokers(), strings.Join(env["TIDEWIRE_KAFKA_TOPICS"], ","), variables...)[0]

	table := func() rows {
		all := rows{}
		for line := range bytes.Lines(db.run(t, ordersAsJSON)) {
			row := columnsOf(line)
			for _, s := range setups {
				all[fmt.Sprintf("/%s/%s", topicOf(s), row["id"])] = s.shape(line)
				all[fmt.Sprintf("/%s/%s/%s", s.name, row["customer"], row["id"])] = s.shape(line)
			}
		}
		return all
	}
	apps := openApps(t, node.Client, views, table())
	change := func(what, sql string) {
		t.Helper()
		apps.after(t, what, func() rows { db.run(t, sql); return table() })
	}
	change("insert", `INSERT INTO orders (id, customer, total, placed) VALUES (3, 42, 0, 'infinity'), (4, 42, 99999999.99, '-infinity'), (5, 7, 1, NULL), (6, 42, 2, NULL)`)
	change("update", `UPDATE orders SET state = NULL, total = 40.58 WHERE id = 1`) // the letter is not written again
	change("move to another customer", `UPDATE orders SET customer = 49 - customer WHERE id IN (2, 3)`)
	change("delete", `DELETE FROM orders WHERE id = 4`)
	change("a changed primary key", `UPDATE orders SET id = 50, customer = 42 WHERE id = 5`)
	if warnings := node.Status().Warnings; len(warnings) > 0 {
		t.Errorf("the node warns: %v", warnings)
	}
	change("int to bigint", `ALTER TABLE orders ALTER id TYPE bigint; INSERT INTO orders (id, customer) VALUES (9007199254740993, 42);
		UPDATE orders SET customer = 7 WHERE id = 1; UPDATE orders SET paid = true WHERE id IN (2, 50); DELETE FROM orders WHERE id IN (3, 6)`)
	eventually(t, "a warning for each topic whose keys have a schema", func() bool { return len(node.Status().Warnings) >= 2 })
	change("a new column", `ALTER TABLE orders ADD note text; UPDATE orders SET note = 'fragile' WHERE id = 2`)
	apps.after(t, "a second snapshot", func() rows {
		for _, s := range setups {
			worker.must(t, "PUT", "/connectors/"+s.name+"/stop", nil)
		}
		db.run(t, `ALTER TABLE orders ADD shop text DEFAULT 'north'`) // only a snapshot shows this
		for _, s := range setups {
			worker.must(t, "DELETE", "/connectors/"+s.name+"/offsets", nil)
			worker.resume(t, s.name)
		}
		return table()
	})
	apps.after(t, "a change while the node restarts", func() rows {
		node.End(syscall.SIGTERM)
		db.run(t, `DELETE FROM orders WHERE id = 2`)
		node.Start(t)
		return table()
	})
	change("TRUNCATE with the trigger of the docs", `TRUNCATE orders`)
	for _, warning := range node.Status().Warnings {
		if !regexp.MustCompile(`the schema in the keys of topic \S+-(docs|keys)\.`).MatchString(warning.Message) {
			t.Errorf("the node warns: %v", warning)
		}
	}
}
