package tabletest

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// mongoDB is the address of a replica set with one server, which ends with the test. It checks
// permissions, so that the recipe's role must suffice.
type mongoDB string

func startMongoDB(t *testing.T) database {
	port, keyFile := freePort(t), filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(keyFile, []byte("onlyforthistest"), 0o600); err != nil {
		t.Fatal(err)
	}
	nodetest.Program(t, "MongoDB", exec.Command(filepath.Join(programsOf(t, "mongodb"), "mongod"), "--dbpath", t.TempDir(), "--quiet",
		"--bind_ip", "127.0.0.1", "--port", port, "--nounixsocket", "--replSet", "rs0", "--keyFile", keyFile, "--wiredTigerCacheSizeGB", "0.25"))
	m := mongoDB("127.0.0.1:" + port)
	for _, command := range []string{
		fmt.Sprintf(`{"replSetInitiate": {"_id": "rs0", "members": [{"_id": 0, "host": %q}]}}`, m),
		`{"createUser": "test", "pwd": "test", "roles": ["root"]}`,
	} {
		eventually(t, command, func() bool {
			client := m.client("", "admin")
			client.Stdin = strings.NewReader(command)
			return client.Run() == nil
		})
	}
	return m
}

func (m mongoDB) client(login, database string) *exec.Cmd {
	return exec.Command(runner, "mongo", "mongodb://"+login+string(m)+"/?directConnection=true", database)
}

func (m mongoDB) execute(t *testing.T, statements []string) []byte {
	return feed(t, m.client("test:test@", "shop"), statements)
}

func (m mongoDB) prepare(t *testing.T, tables []*table, recipe recipe) {
	commands := forEach(tables, `{"create": "orders"}`)
	for _, command := range recipe.statements {
		commands = append(commands, forEach(tables, command)...)
	}
	m.execute(t, commands)
}

func (m mongoDB) address(tables []*table) map[string]string {
	return map[string]string{"mongodb.connection.string": "mongodb://" + string(m) + "/?replicaSet=rs0", "collection.include.list": listOf(tables, "shop.orders")}
}

func document(row cells) string { return "{" + joinCells(row, "%q: %s") + "}" }

func (mongoDB) insert(tb *table, row cells) string {
	return fmt.Sprintf(`{"insert": %q, "documents": [%s]}`, tb.name, document(row))
}

func (mongoDB) update(tb *table, n int, set cells) string {
	return fmt.Sprintf(`{"update": %q, "updates": [{"q": {"n": %d}, "u": {"$set": %s}}]}`, tb.name, n, document(set))
}

func (mongoDB) remove(tb *table, n int) string {
	return fmt.Sprintf(`{"delete": %q, "deletes": [{"q": {"n": %d}, "limit": 1}]}`, tb.name, n)
}

func (m mongoDB) rekey(tb *table, n int, row cells) []string {
	return []string{m.remove(tb, n), m.insert(tb, row)}
}

func (mongoDB) query(tb *table, expressions cells, where string) string {
	all := cells{"n": "1", "customer": "1"}
	maps.Copy(all, expressions)
	return fmt.Sprintf(`{"aggregate": %q, "cursor": {}, "pipeline": [{"$match": %s}, {"$project": %s}]}`, tb.name, cmp.Or(where, "{}"), document(all))
}

func (mongoDB) shown(c *column) string { return c.in(`"$@"`) }

func (mongoDB) compare(c *column, sign, literal string) string {
	operator := map[string]string{"!": "$eq", "=": "$eq", ">": "$gt", "<=": "$lte"}[sign]
	return fmt.Sprintf(`{%q: {%q: %s}}`, c.field, operator, cmp.Or(literal, "null"))
}

func (mongoDB) not(condition string) string { return `{"$nor": [` + condition + `]}` }

const (
	mongoText  = `{"$toString": "$@"}`
	mongoTexts = `{"$map": {"input": "$@", "in": {"$toString": "$$this"}}}`
	objectID   = "65f000000000000000000001"
)

var mongoTypes = withLiteral(asItIs, []*columnType{
	{name: "int", can: beAnything, values: ints, random: someNumber},
	{name: "long", can: beAnything, values: longs, random: someNumber, literal: written(`{"$numberLong": %q}`)},
	{name: "decimal", can: beAnything, values: amounts, random: someAmount, literal: written(`{"$numberDecimal": %q}`), shown: mongoText},
	{
		name: "double", can: beEqual | beOrdered, values: append([]string{"Infinity", "-Infinity"}, doubles...), operands: doubles,
		literal: written(`{"$numberDouble": %q}`), shown: `{"$cond": [{"$gt": [{"$abs": "$@"}, 1e308]}, ` + mongoText + `, "$@"]}`,
	},
	{name: "bool", can: beMapped | beEqual, values: []string{"true", "false"}},
	{name: "string", can: beText, values: append([]string{longText}, texts...), random: someHex, literal: quotedJSON},
	{
		name: "objectId", can: beText, values: []string{objectID}, random: func(r *rand.Rand) string { return someHex(r)[:24] },
		literal: written(`{"$oid": %q}`), shown: mongoText,
	},
	{name: "UUID", can: beText, values: uuids, random: someUUID, literal: written(`{"$uuid": %q}`), shown: mongoText},
	{
		name: "binData", can: beText, values: []string{"00", "ffff"}, random: someHex, literal: written(`HexData(0, %q)`),
		shown: `{"$cond": ["$@", {"$toLower": {"$convert": {"input": "$@", "to": "string", "format": "hex"}}}, null]}`,
	},
	{
		name: "date", can: beAnything, values: []string{"0001-01-01T00:00:00Z", "1969-12-31T23:59:59.999Z", "2026-03-05T00:30:00+01:00", "9999-12-31T23:59:59Z"},
		random: someTime("2006-01-02T15:04:05.000Z"), literal: written(`{"$date": %q}`), shown: mongoText,
	},
	{
		name: "object", can: beMapped | beEqual, operands: []string{"7", "42"},
		values: []string{`{}`, `{"owner": {"id": 7}}`, `{"owner": {"id": {"$numberLong": "7"}}, "before": {}, "after": {}}`},
		inner:  &inner{".owner.id", `{"$ifNull": ["$@.owner.id", null]}`, `{"@.owner.id": ?}`},
	},
	{name: "array of numbers", can: beMapped | beEqual, values: members, operands: []string{"7", "9007199254740993"}, inner: &inner{"[*]", `"$@"`, `{"@": ?}`}},
	{
		name: "array of objectIds", can: beMapped | beEqual, values: []string{`[]`, `[{"$oid": "` + objectID + `"}]`}, operands: []string{objectID},
		shown: mongoTexts, inner: &inner{"[*]", mongoTexts, `{"@": {"$oid": "?"}}`},
	},
})
