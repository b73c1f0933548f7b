package tabletest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// A recipe is the first three blocks of a section of docs/debezium.md. They are about the table orders.
type recipe struct {
	statements []string
	connector  map[string]string
	variables  map[string]string
}

func readRecipe(t *testing.T, heading string) recipe {
	t.Helper()
	page, err := os.ReadFile("../../../docs/debezium.md")
	_, section, _ := strings.Cut(string(page), "\n## "+heading)
	blocks := regexp.MustCompile("(?s)```\\w+\n(.*?)\n```").FindAllStringSubmatch(section, 3)
	if len(blocks) < 3 {
		t.Fatalf("docs/debezium.md has no recipe under %q: %v", heading, err)
	}
	r := recipe{statements: strings.Split(blocks[0][1], "\n"), variables: map[string]string{}}
	if err := json.Unmarshal([]byte(blocks[1][1]), &r.connector); err != nil {
		t.Fatal(err)
	}
	for line := range strings.SplitSeq(blocks[2][1], "\n") {
		name, value, _ := strings.Cut(line, "=")
		r.variables[name] = strings.Trim(value, "'")
	}
	return r
}

// forEach repeats a text about orders for each table. Any other text is there once.
func forEach(tables []*table, text string) (all []string) {
	for _, tb := range tables {
		all = append(all, strings.ReplaceAll(text, "orders", tb.name))
	}
	return slices.Compact(all)
}

func listOf(tables []*table, text string) string { return strings.Join(forEach(tables, text), ",") }

// A product is a kind of database.
type product struct {
	name, heading, key string
	types              []*columnType
	start              func(t *testing.T) database
	recorded           bool // CI does not run it, and replays its events
}

var products = []product{
	{"postgres", "From a PostgreSQL table", "id", postgresTypes, func(t *testing.T) database { return startPostgres(t) }, false},
	{"mysql", "From a MySQL table", "id", mysqlTypes, startMySQL, true},
	{"mongodb", "From a MongoDB collection", "_id", mongoTypes, startMongoDB, true},
}

// Lists through the real Debezium have the rows that the same queries give in the database.
func TestDatabases(t *testing.T) {
	installed(t)
	t.Parallel()
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv("TIDEWIRE_TEST_TABLES_SEED"), "1"), 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	for name := range strings.FieldsSeq(cmp.Or(os.Getenv("TIDEWIRE_TEST_DATABASES"), "postgres")) {
		i := slices.IndexFunc(products, func(p product) bool { return p.name == name })
		if i < 0 {
			t.Fatalf("TIDEWIRE_TEST_DATABASES has %s: want postgres, mysql or mongodb", name)
		}
		t.Run(name, func(t *testing.T) { products[i].judge(t, seed) })
	}
}

func (p product) judge(t *testing.T, seed uint64) {
	brokers, prefix := kafkatest.Shared(t, "4").Brokers(), kafkatest.Topic(t)
	worker, db := startConnect(t, brokers), p.start(t)
	random, recipe := rand.New(rand.NewPCG(seed, 0)), readRecipe(t, p.heading)
	tables := generate(random, p.types, p.key)
	changes := history(random, db, tables)
	var ranked *ranking // the last table, of which no questions are asked
	if p.name == "postgres" {
		ranked = newRanking(random)
		tables = append(tables, ranked.table)
		changes[0].statements = append(changes[0].statements, ranked.fill(db)...)
	}
	db.prepare(t, tables, recipe)
	db.execute(t, changes[0].statements)

	// Only addresses and names differ from the recipe.
	settings := maps.Clone(recipe.connector)
	maps.Copy(settings, db.address(tables))
	settings["topic.prefix"] = prefix
	if settings["schema.history.internal.kafka.topic"] != "" {
		settings["schema.history.internal.kafka.topic"] = prefix + "-history"
		settings["schema.history.internal.kafka.bootstrap.servers"] = strings.Join(brokers, ",")
	}
	worker.must(t, "PUT", "/connectors/tables/config", settings)

	run := recording{Connector: recipe.connector, Variables: map[string]string{}}
	for name, value := range recipe.variables {
		run.Variables[name] = listOf(tables, strings.ReplaceAll(value, recipe.connector["topic.prefix"]+".", prefix+"."))
	}
	var questions []question
	for i, topic := range run.topics() {
		awaitTopic(t, brokers, topic)
		if ranked != nil && tables[i] == ranked.table {
			run.Variables["TIDEWIRE_SUBJECTS"] += ranked.mappings(topic)
			continue
		}
		for _, q := range questionsFor(db, tables[i], topic) {
			questions = append(questions, q)
			if q.field != "" {
				run.Variables["TIDEWIRE_SUBJECTS"] += fmt.Sprintf(",%s+state=%s:${%s}/${key}", q.topic, topic, q.field)
			}
		}
	}
	node := run.startNode(t, brokers)
	for i, c := range changes {
		if i > 0 {
			db.execute(t, c.statements)
		}
		verdict := ask(t, db, questions)
		verdict.await(t, c.what, node.Client)
		if *update && p.recorded {
			run.addStep(t, brokers, c.what, verdict)
		}
	}
	if ranked != nil {
		ranked.judge(t, db, node.Client)
	}
	wantNoFaultOfConnector(t, node)
	if *update && p.recorded && !t.Failed() {
		run.save(t, p.name)
	}
	t.Logf("seed %d: %d types in %d tables; %d lists after each of %d changes", seed, len(p.types), len(tables), len(questions), len(changes))
}

// awaitTopic waits until a connector has created a topic.
func awaitTopic(t *testing.T, brokers []string, topic string) {
	t.Helper()
	eventually(t, "the topic "+topic, func() bool {
		ends, err := kafkatest.Admin(brokers).End(t.Context(), topic)
		return err == nil && len(ends) > 1
	})
}

// wantNoFaultOfConnector allows other warnings, because mapped columns have nulls.
func wantNoFaultOfConnector(t *testing.T, node *nodetest.Node) {
	t.Helper()
	for _, warning := range node.Status().Warnings {
		if strings.Contains(warning.Message, "connector") {
			t.Errorf("the node warns: %s", warning.Message)
		}
	}
}
