package tabletest

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// longColumns have a long value that gives a subject, by a name in a mapping.
var longColumns = []struct{ kind, value, name string }{
	{"text", "repeat('a', 3000)", "m"},
	{"bytea", "repeat('a', 3000)", "m"},
	{"jsonb", "jsonb_build_object('a', 7, 'b', repeat('b', 3000))", "m.a"},
	{"hstore", "'a=>7,b=>' || repeat('b', 3000)", "m.a"},
	{"text[]", "array_fill(7, '{3000}')", "m[*]"},
	{"int[]", "array_fill(7, '{3000}')", "m[*]"},
	{"bigint[]", "array_fill(7, '{3000}')", "m[*]"},
	{"date[]", "array_fill(current_date, '{3000}')", "m[*]"},
	{"uuid[]", "array_fill(gen_random_uuid(), '{3000}')", "m[*]"},
	{"smallint[]", "array_fill(7, '{3000}')", "m[*]"},
	{"numeric(5)[]", "array_fill(7, '{3000}')", "m[*]"},
}

// otherSettings is a PostgreSQL with connectors that differ from the recipe.
type otherSettings struct {
	brokers []string
	worker  connect
	db      *postgres
}

func TestOtherSettings(t *testing.T) {
	installed(t)
	t.Parallel()
	brokers := kafkatest.Shared(t, "4").Brokers()
	s := otherSettings{brokers, startConnect(t, brokers), startPostgres(t)}
	s.db.run(t, "CREATE EXTENSION hstore; CREATE PUBLICATION dbz_publication FOR ALL TABLES")
	t.Run("placeholders", s.placeholders)
	t.Run("isostring", s.isostring)
	t.Run("infinite decimals", s.infiniteDecimals)
	t.Run("outbox", s.outbox)
	t.Run("flattened", s.flattened)
}

// connect starts a connector for the tables whose names begin with its own. It returns the topic of a table
// with just that name.
func (s otherSettings) connect(t *testing.T, name string, changed map[string]string) string {
	settings, prefix := readRecipe(t, products[0].heading).connector, kafkatest.Topic(t)
	maps.Copy(settings, s.db.address([]*table{{name: name + ".*"}}))
	maps.Copy(settings, map[string]string{"database.user": "postgres", "topic.prefix": prefix, "slot.name": name})
	maps.Copy(settings, changed)
	s.worker.must(t, "PUT", "/connectors/"+name+"/config", settings)
	return prefix + ".public." + name
}

func (s otherSettings) startNode(t *testing.T, topics []string, mappings ...string) *nodetest.Node {
	for _, topic := range topics {
		awaitTopic(t, s.brokers, topic)
	}
	return nodetest.Start(t, 1, s.brokers, strings.Join(topics, ","), "TIDEWIRE_GROUPS=1", "TIDEWIRE_KAFKA_GROUP_ID="+kafkatest.Topic(t),
		"TIDEWIRE_KAFKA_FORMATS="+strings.Join(topics, "=debezium,")+"=debezium", "TIDEWIRE_SUBJECTS="+strings.Join(mappings, ","))[0]
}

// awaitKeys waits until the sorted keys of a list are right.
func awaitKeys(t *testing.T, node *nodetest.Node, topic, filter string, right func(keys []string) bool) {
	t.Helper()
	defer func() {
		if t.Failed() {
			all, err := stateOf(node.Client, topic, "")
			t.Logf("%s has %.300s, %v", topic, all, err)
		}
	}()
	eventually(t, "the list "+topic+" "+filter, func() bool {
		values, err := stateOf(node.Client, topic, filter)
		return err == nil && right(slices.Sorted(maps.Keys(values)))
	})
}

// Without REPLICA IDENTITY FULL, an update takes a row out of all lists, and the node says why.
func (s otherSettings) placeholders(t *testing.T) {
	for i, c := range longColumns {
		s.db.run(t, fmt.Sprintf(`CREATE TABLE chats%d (id int PRIMARY KEY, title text, m %s); ALTER TABLE chats%[1]d ALTER m SET STORAGE EXTERNAL;
			INSERT INTO chats%[1]d VALUES (1, 'private', (%[3]s)::%[2]s)`, i, c.kind, c.value))
	}
	chats := s.connect(t, "chats", map[string]string{"binary.handling.mode": "bytes"})
	var topics, mappings []string
	for i, c := range longColumns {
		topics = append(topics, fmt.Sprint(chats, i))
		mappings = append(mappings, fmt.Sprintf("my%d+state=%s:${%s}/${key}", i, topics[i], c.name))
	}
	node := s.startNode(t, topics, mappings...)
	for i := range longColumns {
		awaitKeys(t, node, fmt.Sprint("my", i), "", func(keys []string) bool { return len(keys) == 1 })
		s.db.run(t, fmt.Sprintf("UPDATE chats%d SET title = 'renamed'", i))
	}
	for i, c := range longColumns {
		awaitKeys(t, node, fmt.Sprint("my", i), "", func(keys []string) bool { return len(keys) == 0 })
		if c.kind == "smallint[]" || c.kind == "numeric(5)[]" {
			// Debezium has no placeholder for these. If it gets one, nodes must learn it.
			if row, err := stateOf(node.Client, topics[i], ""); !strings.Contains(string(row["1"]), `"m":null`) {
				t.Errorf("%s: want null: %.200s, %v", c.kind, row, err)
			}
			continue
		}
		eventually(t, "a warning about "+c.kind, func() bool {
			return strings.Contains(fmt.Sprint(node.Status().Warnings), topics[i]+" have __debezium_unavailable_value")
		})
	}
}

// Filters agree with the database if times are Debezium's own texts, without a schema.
func (s otherSettings) isostring(t *testing.T) {
	const insert = `INSERT INTO times SELECT %d + n, v::date, v::timestamp, v::timestamptz, make_time(5 * n::int, 0, 0)
		FROM unnest('{infinity,-infinity,2026-03-05,12026-03-05}'::text[]) WITH ORDINALITY AS x(v, n)`
	s.db.run(t, "CREATE TABLE times (id int PRIMARY KEY, due date, placed timestamp, changed timestamptz, opens time);"+fmt.Sprintf(insert, 0))
	topic := s.connect(t, "times", map[string]string{"time.precision.mode": "isostring", "value.converter.schemas.enable": "false"})
	node := s.startNode(t, []string{topic})
	s.db.run(t, fmt.Sprintf(insert, 4))
	dates := []string{"2026-03-05", "infinity", "-infinity"}
	for column, operands := range map[string][]string{"due": dates, "placed": dates, "changed": dates, "opens": {"10:00"}} {
		for _, operand := range operands {
			for _, sign := range []string{"<", "=", ">"} {
				want := strings.Fields(string(s.db.run(t, "SELECT id FROM times WHERE "+column+sign+quotedSQL(operand)+" ORDER BY id")))
				awaitKeys(t, node, topic, column+sign+operand, func(keys []string) bool { return slices.Equal(keys, want) })
			}
		}
	}
}

// A decimal in bytes cannot be infinite, so Debezium writes null. As a text it is ordered as in the database.
func (s otherSettings) infiniteDecimals(t *testing.T) {
	const insert = `INSERT INTO %s SELECT %d + n, v FROM unnest('{Infinity,-Infinity,250}'::numeric[]) WITH ORDINALITY AS x(v, n);`
	for _, name := range []string{"spelled", "packed"} {
		s.db.run(t, "CREATE TABLE "+name+" (id int PRIMARY KEY, credit numeric);"+fmt.Sprintf(insert, name, 0))
	}
	spelled := s.connect(t, "spelled", map[string]string{"decimal.handling.mode": "string"})
	packed := s.connect(t, "packed", nil)
	node := s.startNode(t, []string{spelled, packed})
	s.db.run(t, fmt.Sprintf(insert, "spelled", 3)+fmt.Sprintf(insert, "packed", 3))
	for _, filter := range []string{"credit>100", "credit<100"} {
		want := strings.Fields(string(s.db.run(t, "SELECT id FROM spelled WHERE "+filter+" ORDER BY id")))
		awaitKeys(t, node, spelled, filter, func(keys []string) bool { return slices.Equal(keys, want) })
	}
	awaitKeys(t, node, packed, "!credit", func(keys []string) bool { return slices.Equal(keys, []string{"1", "2", "4", "5"}) })
}

// Mappings and filters name the fields of an event of the outbox router.
func (s otherSettings) outbox(t *testing.T) {
	s.db.run(t, `CREATE TABLE outbox (id int PRIMARY KEY, aggregatetype text, aggregateid text, payload jsonb);
		INSERT INTO outbox VALUES (1, 'order', '17', '{"customer": 42, "total": 9}'), (2, 'order', '18', '{"customer": 42, "total": 1}')`)
	topic := kafkatest.Topic(t)
	s.connect(t, "outbox", map[string]string{
		"transforms": "outbox", "transforms.outbox.type": "io.debezium.transforms.outbox.EventRouter", "transforms.outbox.route.topic.replacement": topic,
	})
	node := s.startNode(t, []string{topic}, "my+state="+topic+":${customer}/${key}")
	for filter, want := range map[string]string{"total>5": "42/17", "total<5": "42/18"} {
		awaitKeys(t, node, "my", filter, func(keys []string) bool { return slices.Equal(keys, []string{want}) })
	}
}

// After Kafka Connect's Flatten, the new customer of a row saw the old row, and deleted rows stayed.
func (s otherSettings) flattened(t *testing.T) {
	s.db.run(t, `CREATE TABLE flat (id int PRIMARY KEY, customer text); ALTER TABLE flat REPLICA IDENTITY FULL;
		INSERT INTO flat VALUES (1, 'former owner'), (2, 'ben')`)
	topic := s.connect(t, "flat", map[string]string{
		"transforms": "flat", "transforms.flat.type": "org.apache.kafka.connect.transforms.Flatten$Value", "transforms.flat.delimiter": "_",
		"tombstones.on.delete": "false",
	})
	node := s.startNode(t, []string{topic}, "my+state="+topic+":${after_customer}/${key}")
	s.db.run(t, "UPDATE flat SET customer = 'ben'; DELETE FROM flat WHERE id = 2")
	awaitKeys(t, node, "my", "", func(keys []string) bool { return slices.Equal(keys, []string{"ben/1"}) })
	awaitKeys(t, node, topic, "", func(keys []string) bool { return slices.Equal(keys, []string{"1"}) })
	if rows, err := stateOf(node.Client, "my", ""); err != nil || strings.Contains(string(rows["ben/1"]), "former owner") {
		t.Errorf("the new customer gets %s, %v", rows, err)
	}
}
